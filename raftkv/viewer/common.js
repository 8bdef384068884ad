"use strict";
// DOM helpers for all scripts of the viewer. Strings reach the page only as text nodes, never as markup.
const at = (id) => document.getElementById(id);
const weight = (one) => one.weight ?? 1;
const termClass = (term) => `t${term % 8}`;
const clipped = (text, limit) =>
  text.length > limit ? `${text.slice(0, Math.max(0, limit - 1))}\u2026` : text;
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

function make(name, kind, ...children) {
  const element = document.createElement(name);
  if (kind) element.className = kind;
  element.append(...children);
  return element;
}

function draw(name, attributes, text, title) {
  const element = document.createElementNS(document.querySelector("svg").namespaceURI, name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  if (title !== undefined) element.append(draw("title", {}, title));
  return element;
}

const line = (x1, y1, x2, y2, kind) => draw("line", { x1, y1, x2, y2, class: kind });

const FIELDS = ":is(input:not([type=range], [type=checkbox]), textarea, [contenteditable=true], select:open)";
const SPACE_TAKERS =
  ":is(button, [role=button], [type=checkbox], summary, a):not([aria-keyshortcuts~=Space])";

// Whether the reader is going through the controls with Tab. The next click, or key of the page, ends that.
let isTabbing = false;
window.addEventListener("keydown", ({ key }) => (isTabbing ||= key === "Tab"), { capture: true });
window.addEventListener("pointerdown", () => (isTabbing = false), { capture: true });

// Return whether a key press is meant for the page. It is, wherever a click or a script has left the focus, except in
// a text field, an open list or a dialog. Only a control that the reader has reached with Tab keeps its usual keys.
// With `overDialogs`, that holds for a dialog too.
function isShortcut({ key, target, altKey, ctrlKey, metaKey }, { overDialogs = false } = {}) {
  if (altKey || ctrlKey || metaKey || target.closest(FIELDS)) return false;
  if (document.querySelector("dialog[open]")) return overDialogs && !isTabbing;
  if (key === "Enter") return !isTabbing;
  return !isTabbing || !target.matches(key === " " ? `select, ${SPACE_TAKERS}` : "select");
}

// Listen to the page's keys. `actionOf` returns what a key press does, if anything. No control gets such a key.
function onShortcut(actionOf, options) {
  const onKey = (event) => {
    const action = isShortcut(event, options) && actionOf(event);
    if (!action) return;
    isTabbing = false;
    event.preventDefault();
    event.stopPropagation();
    action();
  };
  document.addEventListener("keydown", onKey, { capture: true });
}

// Return a function that calls `write` only if its `key` has changed. A live run is repainted ten times a second.
function onlyIfNew(write) {
  let writtenKey;
  return (key, ...values) => {
    if (key === writtenKey) return;
    writtenKey = key;
    write(...values);
  };
}
