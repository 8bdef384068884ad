// The playground's saved runs, newest first. Each has an `id`, a `core`, a `script`, the `position` that was shown,
// and whether it `isRunning`. An entry of the browser's history names its run by the id, so that a reload or Back
// returns to that run, also if another tab or a link has begun a newer one.
import { recall, remember } from "./storage.js";

const MAX_RUNS = 10; // an older one is forgotten

function savedRuns() {
  const runs = recall("playground");
  return Array.isArray(runs) ? runs.filter((run) => Array.isArray(run?.script) && run.core) : [];
}

export const newRunId = () => crypto.getRandomValues(new Uint32Array(2)).join("-");

export const savedRun = (id) => savedRuns().find((run) => run.id === id);

// Return a copy of the run that was saved last, if any. Another tab may go on with the original.
export function copyOfLastRun() {
  const [last] = savedRuns();
  return last && { ...last, id: newRunId() };
}

export function saveRun(run) {
  const others = savedRuns().filter(({ id }) => id !== run.id);
  remember("playground", [run, ...others].slice(0, MAX_RUNS));
}
