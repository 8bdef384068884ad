// Calls Python in the Web Worker, one call at a time. A worker that hangs or crashes is replaced.
import { addressOf, fetchData, loadingCourse, reloadIfOutdated } from "./course.js";

const SILENT_SECONDS = 10; // without a pulse, after which a call is given up; see worker.js
const SLOW_SECONDS = 2; // after which a run of the playground can be stopped
const DOWNLOAD_SHARE = 0.85; // of the progress bar; the rest is Python's start
const PREPARE_SHARE = 0.95; // of the progress bar, while Python imports what the page will call

const INTERRUPTIONS = {
  stopped: "You have stopped it.",
  crash: "Python failed, and was restarted. Try again.",
  silent:
    `Python was silent for ${SILENT_SECONDS} seconds, and was restarted. The computer may be busy, so try again. ` +
    "If it happens again on your own code, look for a function such as sum that is given an endless sequence.",
  endless:
    "A call used up its budget of steps and went on, so Python was restarted. " +
    "Look for a loop that catches every exception.",
};

// The call did not return, for a `reason` of INTERRUPTIONS. Only "endless" is a fact about the reader's code.
class Interrupted extends Error {
  constructor(reason, detail) {
    super(detail ? `${INTERRUPTIONS[reason]} (${detail})` : INTERRUPTIONS[reason]);
    this.reason = reason;
    this.detail = detail;
  }
}

let downloads; // the runtime's files by name, each with its `url` and `size`
let worker = null;
let loaded; // resolves when the worker can take calls
let queue = Promise.resolve(); // resolves when the last call has ended
let pending = null; // the running call
let silentSeconds = 0;
let stops = 0; // how often the user has stopped the checks

export const isPythonReady = () => document.body.dataset.python === "ready";

function showState(text, share) {
  at("python-text").textContent = text;
  Object.assign(at("python-progress"), { hidden: share === undefined, value: share ?? 0 });
  document.body.dataset.python = text ? "loading" : "ready";
}

function send(name, values) {
  return new Promise((resolve, reject) => {
    pending = { name, resolve, reject, seconds: 0 };
    silentSeconds = 0;
    if (name === "prepare") showState("Starting Python", PREPARE_SHARE);
    worker.postMessage({ name, values });
  });
}

function onMessage({ data }) {
  silentSeconds = 0;
  if (data.pulse) return;
  if (data.progress) {
    return showState(
      data.progress < 1 ? "Loading Python" : "Starting Python",
      data.progress * DOWNLOAD_SHARE,
    );
  }
  if (data.isEndless) return interrupt("endless");
  if (data.crash) return interrupt("crash", data.crash);
  const { name, resolve, reject } = pending;
  if (name === "prepare") showState("");
  pending = null;
  at("slow-run").hidden = true;
  if (data.error) reject(new Error(data.error));
  else resolve(data.result);
}

function start() {
  // A worker made from a blob inherits the page's content security policy.
  const source = `import ${JSON.stringify(addressOf("worker.js"))};`;
  worker = new Worker(URL.createObjectURL(new Blob([source], { type: "text/javascript" })), {
    type: "module",
  });
  worker.onmessage = onMessage;
  worker.onerror = (event) => interrupt("crash", event.message ?? "the worker did not start");
  showState("Loading Python", 0);
  loaded = send("load", [downloads]).then(
    () => showState(""),
    (error) => {
      showState(`Python did not load: ${clipped(error.detail ?? error.message, 60)}`);
      document.body.dataset.python = "failed";
      reloadIfOutdated(); // a new build removes the files of the old one
      throw new Error(
        `Python did not load (${error.detail ?? error.message}). Check the connection and try again.`,
      );
    },
  );
  loaded.catch(() => {}); // the next call reports it
}

// End the running call and its worker.
function interrupt(reason, detail) {
  if (!pending) return;
  const { name, reject } = pending;
  // A worker can still report an error while it is being ended. That must not be taken for the next one's.
  worker.onmessage = null;
  worker.onerror = (event) => event.preventDefault();
  worker.terminate();
  worker = null;
  pending = null;
  at("slow-run").hidden = true;
  reject(new Interrupted(reason, detail));
  if (name !== "load") start();
}

// Call a function of calls.py. Rejects with its error for bad input, or with Interrupted.
export function python(name, ...values) {
  const stopsBefore = stops;
  const result = queue.then(async () => {
    if (!worker) start();
    await loaded;
    if (name === "check" && stops !== stopsBefore) throw new Interrupted("stopped");
    const reply = await send(name, values);
    if (!reply?.lacks_decoder) return reply;
    await send("install", [await fetchData((await loadingCourse).decoder)]);
    return send(name, values);
  });
  queue = result.catch(() => {});
  return result;
}

// Give up the checks that are running or waiting.
export function stopChecks() {
  stops++;
  if (pending?.name === "check") interrupt("stopped");
}

export function startPython(files) {
  downloads = {};
  for (const [name, { path, size }] of Object.entries(files)) {
    downloads[name] = { url: new URL(path, import.meta.url).href, size };
  }
  start();
  at("stop-run").addEventListener("click", () => {
    if (pending?.name === "play") interrupt("stopped");
  });
  // Seconds are counted and not read from a clock, so that a call outlasts a laptop's sleep.
  setInterval(() => {
    if (!pending || pending.name === "load") return;
    pending.seconds++;
    silentSeconds++;
    at("slow-run").hidden = pending.name !== "play" || pending.seconds < SLOW_SECONDS;
    if (silentSeconds > SILENT_SECONDS) interrupt("silent");
  }, 1000);
}
