// The scenario view: the page of `learn show --scenario` in a frame, and the way from it into the playground.

export function watchView({ scenarios }) {
  const frame = at("scenario-frame");
  let shown;
  at("scenario").append(...Object.entries(scenarios).map(([name, { title, source }]) => new Option(`${title} (${source.split(",")[0]})`, name)));
  at("scenario").addEventListener("change", () => { location.hash = `watch/${at("scenario").value}`; });
  at("take-over").addEventListener("click", () => { location.hash = `play/scenario/${shown}/${frame.contentDocument.body.dataset.chapter ?? 1}`; });
  frame.addEventListener("load", () => document.activeElement !== at("scenario") && frame.focus());
  return {
    open(name) {
      const chosen = Object.hasOwn(scenarios, name) ? name : at("scenario").value;
      at("scenario").value = chosen;
      at("scenario-page").href = new URL(`scenarios/${chosen}.html`, import.meta.url);
      if (chosen === shown) frame.focus(); else frame.contentWindow.location.replace(at("scenario-page").href);
      shown = chosen;
    },
  };
}
