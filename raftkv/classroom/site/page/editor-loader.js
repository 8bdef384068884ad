// Loads the editor when a view first needs it. Until it is there, its place says why not.
import { addressOf, fetchScripts } from "./course.js";
import { button } from "./widgets.js";

async function importEditor() {
  const { imports } = JSON.parse(document.querySelector("script[type=importmap]").textContent);
  const libraries = Object.keys(imports).filter((name) => !name.startsWith("./"));
  await fetchScripts([addressOf("editor.js"), ...libraries.map((name) => imports[name])]);
  return import("./editor.js");
}

// Return a function that loads the editor into `parent`, unless it is there or on its way. `onLoad` gets the editor.
export function editorLoader(parent, { onChange, onCheck, onLoad }) {
  let hasBegun = false;
  async function load() {
    if (hasBegun) return;
    hasBegun = true;
    parent.replaceChildren();
    try {
      const { createEditor } = await importEditor();
      onLoad(createEditor(parent, onChange, onCheck));
    } catch (error) {
      hasBegun = false;
      const text = `The editor did not load (${error.message}). Check the connection, or reload the page. `;
      parent.replaceChildren(make("p", "missing-editor", text, button("Try again", load)));
    }
  }
  window.addEventListener("online", load);
  return load;
}
