// The course's data, and the check that it is from the same build as this page. This file imports nothing, so
// the check works even if the other scripts do not fit each other.

const VERSION = new URL(import.meta.url).searchParams.get("v");

// Return the address of a file of this build.
export const addressOf = (path) => new URL(`${path}?v=${VERSION}`, import.meta.url).href;

// Return a file of JSON. The build compresses it, because many file servers do not.
export async function fetchData(path, options) {
  const response = await fetch(new URL(path, import.meta.url), options);
  if (!response.ok) throw new Error(`${path}: ${response.status} ${response.statusText}`);
  return new Response(response.body.pipeThrough(new DecompressionStream("gzip"))).json();
}

// Fetch scripts before they are imported. A browser remembers a failed import until the page is reloaded, but not
// a failed fetch.
export async function fetchScripts(addresses) {
  const fetchOne = async (address) => {
    const response = await fetch(address);
    if (!response.ok) throw new Error(`${response.status} ${response.statusText}`);
    await response.arrayBuffer();
  };
  await Promise.all(addresses.map(fetchOne));
}

const fetchCourse = () => fetchData("course.bin", { cache: "no-cache" });

export const loadingCourse = fetchCourse().then((course) => {
  // If a reload has not helped, as while an upload is half done, another one would not either.
  const wasReloaded = performance.getEntriesByType("navigation")[0]?.type === "reload";
  if (course.version === VERSION || wasReloaded) return course;
  location.reload();
  return new Promise(() => {}); // this page does not start
});

// Reload the page if the site has been published again since it was opened.
export async function reloadIfOutdated() {
  const published = await fetchCourse().catch(() => null); // offline, the page keeps what it has
  if (published && published.version !== (await loadingCourse).version) location.reload();
}
