// The scenario view: the page of `learn show --scenario` in a frame, and the way from it into the playground.
import { addressOf } from "./course.js";
import { chapterLinks } from "./widgets.js";

export function watchView({ chapters, scenarios }) {
  const frame = at("scenario-frame");
  const choice = at("scenario");
  let shown;
  for (const [name, { title, source }] of Object.entries(scenarios)) {
    const [placeInPaper] = source.split(",");
    choice.append(new Option(`${title} (${placeInPaper})`, name));
  }
  choice.addEventListener("change", () => {
    location.hash = `watch/${choice.value}`;
  });
  at("take-over").addEventListener("click", () => {
    const { chapter = 1, step = "" } = frame.contentDocument.body.dataset;
    const showsEveryMessage = frame.contentDocument.getElementById("detail")?.checked;
    location.hash = `play/scenario/${shown}/${chapter}${showsEveryMessage ? `/${step}` : ""}`;
  });
  frame.addEventListener("load", () => {
    if (document.activeElement !== choice) frame.focus();
  });
  // The scenario's keys also work while the focus is outside its frame.
  document.addEventListener("keydown", (event) => {
    if (at("watch-view").hidden || !isShortcut(event)) return;
    const copy = new KeyboardEvent("keydown", { key: event.key, bubbles: true, cancelable: true });
    frame.contentDocument.body?.dispatchEvent(copy);
    if (copy.defaultPrevented) event.preventDefault();
  });
  return {
    open(name) {
      const chosen = Object.hasOwn(scenarios, name) ? name : choice.value;
      choice.value = chosen;
      at("scenario-page").href = addressOf(`scenarios/${chosen}.html`);
      at("scenario-chapters").replaceChildren(
        ...chapterLinks(chapters, (chapter) => chapter.scenarios.includes(chosen)),
      );
      if (chosen === shown) frame.focus();
      else frame.contentWindow.location.replace(at("scenario-page").href);
      shown = chosen;
    },
  };
}
