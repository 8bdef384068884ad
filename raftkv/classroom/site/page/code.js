// Code on the page: colours for Python, and a button that copies a block.
import { button } from "./widgets.js";

const KEYWORDS = "and as async await break continue def elif else except finally for from if import in is";
const TOKEN = new RegExp(
  `(?<comment>#.*)|(?<string>\\b[bf]?"[^"]*"|"[^"]*"|'[^']*')|` +
    `(?<keyword>\\b(?:${`${KEYWORDS} not or pass raise return try while with`.replaceAll(" ", "|")})\\b)`,
  "g",
);

// Return Python code as text, with an element around each comment, string and keyword.
export function coloured(code) {
  const parts = [];
  let end = 0;
  for (const found of code.matchAll(TOKEN)) {
    const kind = Object.keys(found.groups).find((name) => found.groups[name]);
    parts.push(code.slice(end, found.index), make("span", `tok-${kind}`, found[0]));
    end = found.index + found[0].length;
  }
  return [...parts, code.slice(end)];
}

export function colourPython(root) {
  for (const code of root.querySelectorAll("code.language-python")) {
    code.replaceChildren(...coloured(code.textContent));
  }
}

// Return whether the block's text has reached the clipboard. If not, it is left selected.
async function copy(block) {
  try {
    await navigator.clipboard.writeText(block.textContent);
    return true;
  } catch {
    getSelection().selectAllChildren(block); // a site without HTTPS has no `navigator.clipboard`
    return document.execCommand("copy");
  }
}

export function addCopyButtons(root) {
  for (const block of root.querySelectorAll("pre")) {
    const copyButton = button("Copy", async () => {
      copyButton.textContent = (await copy(block)) ? "Copied" : "Press Ctrl-C";
    });
    copyButton.addEventListener("blur", () => copyButton.replaceChildren("Copy"));
    const frame = make("div", "copyable", copyButton);
    block.tabIndex = 0; // so that the keyboard can scroll a long line
    block.replaceWith(frame);
    frame.append(block);
  }
}
