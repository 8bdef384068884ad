// The front page: the path of chapters, beside a run that was recorded when the site was built.
import { Film, prefersStill } from "./film.js";
import { progress } from "./progress.js";
import { link, markup } from "./widgets.js";

// The addresses that open the sheet on installing. Chapters link to them.
const SHEET = ["#install", "#drills", "#recipes"];

// Fill in the sheet on installing. Only the browser knows the site's address.
function writeInstall(wheel, manualPages) {
  const { origin, pathname } = new URL(wheel, import.meta.url);
  const path = pathname.replace(/[^\w./%~-]/g, (special) => `%${special.charCodeAt(0).toString(16)}`); // for a shell
  for (const place of at("install").querySelectorAll(".wheel")) place.textContent = origin + path;
  at("install-link").hidden = at("with-wheel").hidden = !wheel;
  at("without-wheel").hidden = Boolean(wheel);
  for (const [name, address] of Object.entries(manualPages)) if (address) at(name).href = address;
}

export function frontView({ chapters, demonstration, wheel, drills, recipes }) {
  const manualPages = { drills, recipes }; // their addresses, if the site has the manual
  const film = new Film(at("front-cluster"));
  let isOpen = false;
  let isPaused = prefersStill();

  async function run() {
    at("front-pause").textContent = isPaused ? "Run" : "Pause";
    film.show(film.position);
    while (isOpen && !isPaused) {
      if (film.position === film.lastPosition) film.show(0);
      if (prefersStill()) await film.step();
      else if (!(await film.playTo(film.lastPosition))) return;
    }
  }

  function writePath() {
    const { place, done } = progress();
    const current = chapters.findIndex((chapter) => place.startsWith(`${chapter.name}/`));
    at("path").replaceChildren(
      ...chapters.map((chapter, position) => {
        const isDone = done.includes(chapter.name);
        const number = make("span", "number", isDone ? "\u2713" : position + 1);
        const minutes = make(
          "span",
          "small",
          [isDone && "done", chapter.minutes && `${chapter.minutes} min`].filter(Boolean).join(", "),
        );
        const entry = link(
          `#learn/${chapter.name}`,
          number,
          make("strong", "", chapter.title),
          minutes,
          markup("span", "summary", chapter.summary),
        );
        if (position === current) entry.setAttribute("aria-current", "step");
        return make("li", isDone ? "done" : "", entry);
      }),
    );
    const partTwo = chapters.findIndex((chapter) => chapter.screens.some(({ kind }) => kind === "programs"));
    at("part-two").hidden = partTwo < 1;
    at("part-two").href = `#learn/${chapters[partTwo]?.name}`;
    at("begin").textContent = current < 0 ? "Start with chapter 1" : `Continue chapter ${current + 1}`;
    at("begin").href = current < 0 ? `#learn/${chapters[0].name}` : `#learn/${place}`;
  }

  at("front-pause").addEventListener("click", () => {
    isPaused = !isPaused;
    run();
  });
  writeInstall(wheel, manualPages);
  at("install").addEventListener("close", () => {
    if (SHEET.includes(location.hash) && !at("install").open) history.replaceState(null, "", "#");
  });
  film.load(demonstration.film, demonstration.unknown, isPaused ? demonstration.film.frames.length - 1 : 0);
  return {
    open() {
      isOpen = true;
      writePath();
      run();
      if (!SHEET.includes(location.hash)) return;
      const address = manualPages[location.hash.slice(1)];
      if (address) location.replace(address);
      else at("install").showModal();
    },
    close() {
      isOpen = false;
      film.stop();
    },
  };
}
