// The student's work in the browser's storage, and its download and upload.
import { fromBase64, toBase64 } from "./link.js";
import { python } from "./python.js";
import { isAtRisk, recall, remember } from "./storage.js";
import { notify } from "./widgets.js";

const MAX_UPLOAD_BYTES = 5_000_000;
const MAX_PROBLEMS = 5; // that a notice lists

let guarded = [];

// Return an exercise's `source`, `twist`, number of `hints` shown, and whether it has `passed`.
export function workOn(exercise) {
  const work = { source: exercise.stub, twist: "", hints: 0, passed: false, ...recall(exercise.file) };
  return Object.hasOwn(exercise.tasks, work.twist) ? work : { ...work, twist: "" };
}

export function save(exercise, changes) {
  remember(exercise.file, { ...workOn(exercise), ...changes });
  showRisk();
}

export const isStarted = (exercise) => workOn(exercise).source !== exercise.stub;

const hasUnsavedWork = () => guarded.some((exercise) => isAtRisk(exercise.file) && isStarted(exercise));

function showRisk() {
  at("unsaved").hidden = !hasUnsavedWork();
}

// Warn for as long as the browser has refused to store some work, and ask before the tab is closed.
export function guardWork(exercises) {
  guarded = exercises;
  for (const exercise of exercises.filter((one) => isAtRisk(one.file))) save(exercise, {}); // there may be room now
  at("rescue").addEventListener("click", () => download(exercises));
  window.addEventListener("beforeunload", (event) => {
    if (hasUnsavedWork()) event.preventDefault();
  });
}

export async function download(exercises) {
  const started = exercises.filter(isStarted);
  if (started.length === 0) return notify("There is nothing to download: you have not changed any file.");
  const files = Object.fromEntries(started.map((exercise) => [exercise.file, workOn(exercise).source]));
  const archive = new Blob([fromBase64(await python("pack", files))], { type: "application/zip" });
  Object.assign(make("a", ""), {
    href: URL.createObjectURL(archive),
    download: "raftkv-answers.zip",
  }).click();
}

// Replace answers with those in the files, after asking if that would overwrite other work.
export async function upload(exercises, files) {
  const size = files.reduce((sum, file) => sum + file.size, 0);
  if (size > MAX_UPLOAD_BYTES) return notify("These files have more than 5 MB, so they are not answers.");
  const encoded = await Promise.all(
    files.map(async (file) => [file.name, toBase64(await file.arrayBuffer())]),
  );
  const { answers, problems } = await python("unpack", encoded);

  const names = (list) => list.map((exercise) => exercise.file).join(", ");
  const found = exercises.filter((exercise) => exercise.number in answers);
  const changed = found.filter((exercise) => workOn(exercise).source !== answers[exercise.number]);
  const replaced = changed.filter(isStarted);
  if (replaced.length && !confirm(`Replace your work on ${names(replaced)}?`)) return;
  for (const exercise of changed) save(exercise, { source: answers[exercise.number], passed: false });

  const absent = Object.keys(answers).filter(
    (number) => !found.some((exercise) => String(exercise.number) === number),
  );
  notify(
    [
      found.length ? `Loaded ${names(found)}.` : "Nothing was loaded.",
      ...absent.map((number) => `Exercise ${number} is not on this site.`),
      ...problems.slice(0, MAX_PROBLEMS),
    ].join(" "),
  );
}
