// Starts the site, and shows the view that the address names: `#VIEW/ARGUMENT/...`.
import { frontView } from "./front.js";
import { playView } from "./play.js";
import { python, startPython } from "./python.js";
import { watchView } from "./watch.js";
import { notify } from "./work.js";
import { writeView } from "./write.js";

const VIEWS = { front: frontView, watch: watchView, play: playView, write: writeView };

window.addEventListener("unhandledrejection", ({ reason }) => notify(reason.message));
at("dismiss").addEventListener("click", () => notify(""));

const course = await (await fetch(new URL("course.json", import.meta.url), { cache: "no-cache" })).json();
const views = {};
let current;

function route() {
  const [first, ...values] = location.hash.slice(1).split("/"), name = Object.hasOwn(VIEWS, first) ? first : "front";
  notify("");
  current?.close?.();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  for (const id of Object.keys(VIEWS)) at(`${id}-view`).hidden = id !== name;
  for (const link of at("bar").querySelectorAll("nav a")) link.setAttribute("aria-current", link.hash === `#${name}` && "page");
  current = views[name] ??= VIEWS[name](course);
  current.open(...values);
}

at("starting").remove();
startPython(course.downloads);
window.addEventListener("hashchange", route);
route();
python("prepare").catch(() => {}); // the first real call reports any problem
