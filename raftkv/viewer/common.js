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

// After a click with the mouse, Space is the page's key again, and does not press this button once more.
function leaveSpaceToPage(button) {
  button.addEventListener("click", (event) => {
    if (event.detail > 0) button.blur();
  });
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
