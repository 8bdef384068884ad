// The reader's progress: the `place` of the last screen, the names of the chapters that are `done`, and what
// the reader has done on each screen.
import { recall, remember } from "./storage.js";

export function progress() {
  const { place, done } = recall("progress") ?? {};
  return { place: typeof place === "string" ? place : "", done: Array.isArray(done) ? done : [] };
}

export const notePlace = (place) => remember("progress", { ...progress(), place });

// Return what `noteWork` has saved for a screen, or {}. `version` is any value that changes when saved work no
// longer fits the screen, as after a teacher's edit.
export function workOn(screen, version) {
  const work = recall(`screen ${screen.id}`);
  return work?.version === JSON.stringify(version) ? work : {};
}

export const noteWork = (screen, version, work) =>
  remember(`screen ${screen.id}`, { ...work, version: JSON.stringify(version) });

// Return the places of the screens that have been shown, in any tab.
export function shownPlaces() {
  const places = recall("shown");
  return Array.isArray(places) ? places : [];
}

// Note that a screen is shown. Its chapter is done once all the `required` places have been.
export function noteShown(place, chapter, required) {
  const shown = new Set(shownPlaces()).add(place);
  remember("shown", [...shown]);
  const known = progress();
  if (known.done.includes(chapter.name) || !required.every((one) => shown.has(one))) return;
  remember("progress", { ...known, done: [...known.done, chapter.name] });
}
