// The student's work in the browser's storage, and its download and upload.
import { toBase64 } from "./link.js";
import { python } from "./python.js";
import { namesAtRisk, onSaved, recall, remember } from "./storage.js";
import { notify } from "./widgets.js";
import { zipOf } from "./zip.js";

const MAX_UPLOAD_BYTES = 5_000_000;
const MAX_PROBLEMS = 5; // that a notice lists

// A download ends with a comment that has each answer's twist, by the exercise's number.
const TWISTS = /raftkv twists: (\{"\d+":"[\w-]*"(,"\d+":"[\w-]*")*\})$/;

// Return an exercise's `source`, `twist`, number of `hints` shown, and whether it has `passed`.
export function workOn(exercise) {
  const work = { source: exercise.stub, twist: "", hints: 0, passed: false, ...recall(exercise.file) };
  return Object.hasOwn(exercise.tasks, work.twist) ? work : { ...work, twist: "" };
}

export const save = (exercise, changes) => remember(exercise.file, { ...workOn(exercise), ...changes });

export const isStarted = (exercise) => workOn(exercise).source !== exercise.stub;

// Return whether this is the exercise's answer as it is saved now.
export function isSaved(exercise, { source, twist }) {
  const work = workOn(exercise);
  return work.source === source && work.twist === twist;
}

// Return the reader's programs that the browser has refused to store, as files.
function unsavedPrograms() {
  const names = namesAtRisk().filter((name) => name.startsWith("repair "));
  return names.map((name) => [`${name.replace(/[ /]/g, "-")}.py`, recall(name)]);
}

// Warn for as long as the browser has refused to store some typed work, and ask before the tab is closed.
export function guardWork(exercises) {
  const isAtRisk = (exercise) => namesAtRisk().includes(exercise.file) && isStarted(exercise);
  const hasUnsavedWork = () => exercises.some(isAtRisk) || unsavedPrograms().length > 0;
  onSaved(() => {
    at("unsaved").hidden = !hasUnsavedWork();
  });
  for (const name of namesAtRisk()) remember(name, recall(name)); // there may be room now
  at("rescue").addEventListener("click", () => download(exercises, unsavedPrograms()));
  window.addEventListener("beforeunload", (event) => {
    if (hasUnsavedWork()) event.preventDefault();
  });
}

export function download(exercises, otherFiles = []) {
  const started = exercises.filter(isStarted);
  const files = [...started.map((exercise) => [exercise.file, workOn(exercise).source]), ...otherFiles];
  if (files.length === 0) return notify("There is nothing to download: you have not changed any file.");
  const twists = Object.fromEntries(started.map((exercise) => [exercise.number, workOn(exercise).twist]));
  Object.assign(make("a", ""), {
    href: URL.createObjectURL(zipOf(files, `raftkv twists: ${JSON.stringify(twists)}`)),
    download: "raftkv-answers.zip",
  }).click();
}

async function twistsIn(file) {
  return JSON.parse(TWISTS.exec(await file.text())?.[1] ?? "{}");
}

// Replace answers with those in the files, after asking if that would overwrite other work. Resolves to
// the exercises that the files answer, if they were loaded.
export async function upload(exercises, files) {
  const size = files.reduce((sum, file) => sum + file.size, 0);
  if (size > MAX_UPLOAD_BYTES) return notify("These files have more than 5 MB, so they are not answers.");
  const encoded = await Promise.all(
    files.map(async (file) => [file.name, toBase64(await file.arrayBuffer())]),
  );
  const twists = Object.assign({}, ...(await Promise.all(files.map(twistsIn))));
  notify("Reading your files\u2026");
  const { answers, problems } = await python("unpack", encoded);
  const answerTo = (exercise) => ({
    source: answers[exercise.number],
    twist: twists[exercise.number] ?? workOn(exercise).twist,
  });

  const names = (list) => list.map((exercise) => exercise.file).join(", ");
  const found = exercises.filter((exercise) => exercise.number in answers);
  const changed = found.filter((exercise) => !isSaved(exercise, answerTo(exercise)));
  const replaced = changed.filter(isStarted);
  if (replaced.length && !confirm(`Replace your work on ${names(replaced)}?`)) {
    return notify("Nothing was loaded.");
  }
  for (const exercise of changed) save(exercise, { ...answerTo(exercise), passed: false });

  const absent = Object.keys(answers).filter(
    (number) => !found.some((exercise) => String(exercise.number) === number),
  );
  notify(
    [
      found.length
        ? `Loaded ${names(found)}. Each is checked again, unless it has passed here.`
        : "Nothing was loaded.",
      ...absent.map((number) => `Exercise ${number} is not on this site.`),
      ...problems.slice(0, MAX_PROBLEMS),
    ].join(" "),
  );
  return found;
}
