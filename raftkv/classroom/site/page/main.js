// Starts the site, and shows the view that the address names: `#VIEW/ARGUMENT/...`.
import { loadingCourse } from "./course.js";
import { frontView } from "./front.js";
import { installSheet } from "./install.js";
import { learnView } from "./learn.js";
import { playView } from "./play.js";
import { python, startPython } from "./python.js";
import { watchView } from "./watch.js";
import { notify } from "./widgets.js";
import { guardWork } from "./work.js";
import { writeView } from "./write.js";

const VIEWS = { front: frontView, learn: learnView, watch: watchView, play: playView, write: writeView };

window.addEventListener("unhandledrejection", ({ reason }) => notify(reason.message));

const course = await loadingCourse;
const openSheet = installSheet(course);
const views = {};
let current;
let areChallengesPrepared = false;

function route() {
  const [first, ...values] = location.hash.slice(1).split("/");
  const name = Object.hasOwn(VIEWS, first) ? first : "front";
  const tab = ["front", "learn"].includes(name) ? "" : `#${name}`;
  notify("");
  current?.close?.();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  for (const id of Object.keys(VIEWS)) at(`${id}-view`).hidden = id !== name;
  for (const link of at("bar").querySelectorAll("nav a[href^='#']")) {
    link.setAttribute("aria-current", link.hash === tab && "page");
  }
  views[name] ??= VIEWS[name](course);
  current = views[name];
  current.open(...values);
  openSheet(location.hash);
  // An exercise prepares itself, and its first check must not wait for the challenges.
  if (name !== "write" && !areChallengesPrepared) {
    areChallengesPrepared = true;
    python("prepare").catch(() => {}); // the first real call reports any problem
  }
}

at("starting").remove();
startPython(course.downloads);
guardWork(course.exercises);
window.addEventListener("hashchange", route);
route();
