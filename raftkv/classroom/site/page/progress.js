// The reader's progress: the `place` of the last screen, and the names of the chapters that are `done`.
import { recall, remember } from "./storage.js";

export function progress() {
  const { place, done } = recall("progress") ?? {};
  return { place: typeof place === "string" ? place : "", done: Array.isArray(done) ? done : [] };
}

export const notePlace = (place) => remember("progress", { ...progress(), place });

export function noteDone(chapter) {
  const known = progress();
  remember("progress", { ...known, done: [...new Set([...known.done, chapter.name])] });
}
