// The student's work in the browser's storage, and its download and upload.
import { python } from "./python.js";

const MAX_UPLOAD_BYTES = 5_000_000;

// Sites on one host share the storage, so the keys have the site's path.
const keyOf = (exercise) => `raftkv ${new URL(".", location.href).pathname} ${exercise.file}`;
const unsaved = new Map(); // what the storage refused

export function notify(text) {
  at("notice").hidden = !text;
  at("notice-text").textContent = text;
}

// Return an exercise's `source`, `twist`, number of `hints` shown, and whether it has `passed`.
export function workOn(exercise) {
  let stored = unsaved.get(exercise);
  try {
    stored ??= JSON.parse(localStorage.getItem(keyOf(exercise)));
  } catch { /* the storage is blocked, which `save` reports */ }
  const work = { source: exercise.stub, twist: "", hints: 0, passed: false, ...stored };
  return Object.hasOwn(exercise.tasks, work.twist) ? work : { ...work, twist: "" };
}

export function save(exercise, changes) {
  const work = { ...workOn(exercise), ...changes };
  try {
    localStorage.setItem(keyOf(exercise), JSON.stringify(work));
    unsaved.delete(exercise);
  } catch {
    if (!unsaved.size) notify("This browser does not let the page save your work. Download it before you leave.");
    unsaved.set(exercise, work);
  }
}

export const isStarted = (exercise) => workOn(exercise).source !== exercise.stub;

export async function download(exercises) {
  const files = Object.fromEntries(exercises.filter(isStarted).map((one) => [one.file, workOn(one).source]));
  if (!Object.keys(files).length) return notify("There is nothing to download: you have not changed any file.");
  const bytes = Uint8Array.from(atob(await python("pack", files)), (one) => one.charCodeAt(0)), link = make("a", "");
  link.href = URL.createObjectURL(new Blob([bytes], { type: "application/zip" }));
  link.download = "raftkv-answers.zip";
  link.click();
}

// Replace answers with those in the files, after asking if that would overwrite other work.
export async function upload(exercises, files) {
  if (files.reduce((sum, one) => sum + one.size, 0) > MAX_UPLOAD_BYTES) return notify("These files have more than 5 MB, so they are not answers.");
  const encoded = async (file) => [file.name, btoa(Array.from(new Uint8Array(await file.arrayBuffer()), (one) => String.fromCharCode(one)).join(""))];
  const { answers, problems } = await python("unpack", await Promise.all(files.map(encoded)));
  const found = exercises.filter((one) => one.number in answers), changed = found.filter((one) => workOn(one).source !== answers[one.number]);
  const names = (list) => list.map((one) => one.file).join(", "), replaced = changed.filter(isStarted);
  if (replaced.length && !confirm(`Replace your work on ${names(replaced)}?`)) return;
  for (const one of changed) save(one, { source: answers[one.number], passed: false });
  const others = Object.keys(answers).filter((number) => !found.some((one) => String(one.number) === number));
  notify([found.length ? `Loaded ${names(found)}.` : "Nothing was loaded.", ...others.map((number) => `Exercise ${number} is not on this site.`), ...problems.slice(0, 5)].join(" "));
}
