// The playground's runs. Each has an `id`, a `core`, a `script`, the `position` that was shown, and whether it
// `isRunning`.
//
// A tab keeps the runs that it has shown. An entry of its history names one by the id, so that a reload or Back
// returns to that run. A run that `isOwn`, because the reader has made a move in it, is also saved for all tabs, with
// the `time` of its last new step. There, only a run that has all of its steps takes its place.
import { recall, recallInTab, remember, rememberInTab } from "./storage.js";
import { notify } from "./widgets.js";

const NAME = "playground";
const MAX_TAB_RUNS = 20; // an older one is forgotten, unless it is saved
const MAX_SAVED_CHARACTERS = 1_000_000; // a fifth of the storage, which the answers need too; the oldest runs give way

const runsIn = (list) =>
  Array.isArray(list) ? list.filter((run) => Array.isArray(run?.script) && run.core) : [];

export const newRunId = () => crypto.getRandomValues(new Uint32Array(2)).join("-");

// Return the saved runs, the one that was shown last first.
export const savedRuns = () => runsIn(recall(NAME)).map((run) => ({ ...run, isOwn: true }));

export const runWithId = (id) => [...runsIn(recallInTab(NAME)), ...savedRuns()].find((run) => run.id === id);

// An edited answer counts as the same core.
const coreKey = ({ core }) => (typeof core === "string" ? core : `${core.number} ${core.twist}`);

const continues = (run, earlier) =>
  coreKey(run) === coreKey(earlier) && earlier.script.every((move, step) => move === run.script[step]);

function save({ id, core, script, position, isRunning }) {
  const run = { id, core, script, position, isRunning, time: Date.now() };
  const saved = runsIn(recall(NAME));
  const same = saved.find((one) => continues(one, run));
  if (same) Object.assign(run, { script: same.script, time: same.time });
  const runs = [run, ...saved.filter((one) => !continues(run, one))];
  while (runs.length > 1 && JSON.stringify(runs).length > MAX_SAVED_CHARACTERS) {
    runs.pop();
    notify("The saved runs have filled their space, so the one that you used least recently was deleted.");
  }
  remember(NAME, runs);
}

export function keepRun(run) {
  const others = runsIn(recallInTab(NAME)).filter(({ id }) => id !== run.id);
  rememberInTab(NAME, [run, ...others].slice(0, MAX_TAB_RUNS));
  if (run.isOwn) save(run);
}
