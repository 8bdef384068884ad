// Small parts that all views use: the notice, buttons, links, and the menu of a server or a message.

const DOUBLE_CLICK_PIXELS = 16; // two quick taps that are further apart are meant for two buttons

export function notify(text, kind = "") {
  at("notice").dataset.kind = kind;
  at("notice").hidden = !text;
  at("notice-text").textContent = text;
}

export function button(label, action, kind = "") {
  const found = make("button", kind, label);
  found.addEventListener("click", action);
  return found;
}

export const link = (address, ...children) => Object.assign(make("a", "", ...children), { href: address });

// Return an element with HTML in it. Only the build's own texts may be passed here.
export const markup = (name, kind, html) => Object.assign(make(name, kind), { innerHTML: html });

// Mark the servers and writes that a caption names, and return it. The picture highlights them in the same colour.
export function withNamesMarked(caption, marked = new Set()) {
  const markOnce = (name) => {
    if (marked.has(name)) return name;
    marked.add(name);
    return make("mark", "", name);
  };
  for (const child of [...caption.childNodes]) {
    if (child instanceof Text) {
      const pieces = child.data.split(/\b(n\d|[a-z]=\d+)\b/); // every second one is a name
      child.replaceWith(...pieces.map((piece, position) => (position % 2 ? markOnce(piece) : piece)));
    } else {
      withNamesMarked(child, marked);
    }
  }
  return caption;
}

// Return a sentence with links to the chapters that `isWanted` accepts, or nothing if there is none. If it accepts
// screens of a chapter too, the links open those, with their notes.
export function chapterLinks(chapters, isWanted) {
  const links = chapters.filter(isWanted).flatMap((chapter) => {
    const [first, ...others] = chapter.screens.filter((one) => isWanted({ scenarios: [], ...one }));
    const text = `chapter ${chapters.indexOf(chapter) + 1}, ${chapter.title}`;
    return [
      link(first ? `#learn/${first.id}/notes` : `#learn/${chapter.name}`, text),
      ...others.map((screen) => link(`#learn/${screen.id}/notes`, `\u201c${screen.title}\u201d`)),
    ];
  });
  return links.flatMap((one, position) => [position === 0 ? "Explained in " : " and ", one]);
}

// Open the menu beside `anchor`. `facts` are pairs of a name and a value. Each item has a `label` and an `action`,
// and may be `disabled`.
export function showMenu(anchor, { title, text = "", facts = [], items = [] }) {
  const { right, top } = anchor.getBoundingClientRect();
  const menu = at("menu");
  at("menu-title").textContent = title;
  at("menu-text").textContent = text;
  at("menu-facts").replaceChildren(
    ...facts.flatMap(([name, value]) => [make("dt", "", name), make("dd", "", value)]),
  );
  at("menu-items").replaceChildren(
    ...items.map(({ label, action, disabled = false }) => {
      const choose = () => {
        action();
        menu.close();
      };
      return Object.assign(button(label, choose), { disabled });
    }),
  );
  menu.showModal();
  at("menu-items").querySelector("button:enabled")?.focus();
  menu.style.left = `${clamp(right + 6, 0, innerWidth - menu.offsetWidth - 6)}px`;
  menu.style.top = `${clamp(top, 0, innerHeight - menu.offsetHeight - 6)}px`;
}

// A click can scroll the page, open a menu, or turn Next into Skip. The rest of a double click counts only if the
// control under the pointer still says the same, apart from its numbers.
let firstClick;
function dropStrayClick(event) {
  const label = event.target.closest("button, a")?.textContent.replaceAll(/\d+/g, "");
  if (event.detail <= 1 || !firstClick) {
    firstClick = { label, x: event.clientX, y: event.clientY };
    return;
  }
  const distance = Math.hypot(event.clientX - firstClick.x, event.clientY - firstClick.y);
  if (label === firstClick.label || distance >= DOUBLE_CLICK_PIXELS) return;
  event.preventDefault();
  event.stopPropagation();
}

document.addEventListener("click", dropStrayClick, { capture: true });
at("dismiss").addEventListener("click", () => notify(""));
at("menu-close").addEventListener("click", () => at("menu").close());
at("menu").addEventListener("pointerdown", (event) => {
  if (event.target === at("menu")) at("menu").close();
});
