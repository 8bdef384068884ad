"use strict";
// The live page: asks every member itself, and shows what each one says.
(() => {
const DRAW_MILLISECONDS = 100, FIRST_MILLISECONDS = 400, SILENT_SECONDS = 2.5, RETRY_MILLISECONDS = 1000;

const recording = new Recording();
const cluster = new Map(); // name -> { name, urls, about, seen, source }
const news = []; // what the next drawing takes in: between two of them the document stays as it is
let view, orders, store, drawing = 0, looksBack = false, rate = null;

const isReachable = (one) => one.about !== null && one.seen > now() - SILENT_SECONDS && one.source !== null;

const inOrder = (a, b) => a.localeCompare(b, "en", { numeric: true });

const members = {
  names: () => [...cluster.keys()],
  urlOf: (name) => cluster.get(name).urls[0],
  about: (name) => cluster.get(name)?.about,
  reachable: () => [...cluster.values()].filter(isReachable).map((one) => one.name),
};

// ---------------------------------------------------------------- asking

// The member that this page is of. By what it knows the page may ask others: raftkv/server/api/debug/live.py.
const home = { name: "", urls: [location.origin], about: null, seen: -Infinity, source: null };

// Opens a frame that may ask the members there are now. Older frames stay, for streams hang on them.
function openWindow(then) {
  const frame = make("iframe", "");
  frame.hidden = true;
  frame.src = "/raftkv/v1/window";
  frame.addEventListener("load", () => {
    if (frame.contentDocument) {
      asking = frame.contentWindow;
      return then();
    }
    frame.remove(); // that was the browser's own page, for the member did not answer
    setTimeout(() => openWindow(then), RETRY_MILLISECONDS);
  });
  document.body.append(frame);
}

// Listens to a member, which may not have a name yet, until it is gone; then tries again, at its next URL.
function listen(one) {
  const source = new asking.EventSource(`${one.urls[0]}/raftkv/v1/live`);
  source.onmessage = (event) => {
    one.source = source;
    hear(one, JSON.parse(event.data));
  };
  source.onerror = () => {
    source.close();
    one.source = null;
    one.urls.push(one.urls.shift());
    if (one.name) soon(() => recording.lost(one.name, "down", "does not answer this page"));
    setTimeout(() => listen(one), RETRY_MILLISECONDS);
  };
}

function hear(one, frame) {
  one.about = { ...one.about, ...frame.about };
  if (frame.about?.begun) one.about.upFrom = frame.t - frame.about.begun - now();
  one.seen = now();
  if (!one.name) {
    one.name = one.about.name;
    cluster.set(one.name, one);
  }
  recording.hear(one.name, frame.t);
  if (one === home && frame.about?.members) meet(frame.about.members);
  soon(() => recording.take(one.name, frame));
}

// Takes note of the members there are. Each keeps its row and its lane as long as the page is open.
function meet(known) {
  const fresh = known.filter(({ name }) => !cluster.has(name));
  const names = known.map(({ name }) => name).sort(inOrder);
  soon(() => names.forEach((name) => recording.lane(name)));
  const others = fresh.map(({ name, urls }) => ({ name, urls: [...urls], about: null, seen: -Infinity, source: null }));
  for (const one of others) cluster.set(one.name, one);
  const heard = others.filter((one) => one.urls.length);
  if (heard.length) openWindow(() => heard.forEach(listen));
  const sorted = [...cluster].sort(([a], [b]) => inOrder(a, b));
  cluster.clear();
  for (const [name, one] of sorted) cluster.set(name, one);
  writeAsked();
}

// A process that stands still keeps its connections, and says nothing.
function noticeSilence() {
  for (const one of cluster.values()) {
    if (one.source && !isReachable(one)) soon(() => recording.lost(one.name, "paused", "is silent"));
  }
}

// ---------------------------------------------------------------- drawing

function soon(take) {
  news.push(take);
  drawing ||= setTimeout(draw, recording.trace.steps.length ? DRAW_MILLISECONDS : FIRST_MILLISECONDS);
}

function draw() {
  drawing = 0;
  const { steps } = recording.trace, shown = steps[view.shown()];
  for (const take of news.splice(0)) take();
  recording.tick();
  view.refresh(recording.changed, steps.lastIndexOf(shown));
  if (recording.tidy(view.statesAfter)) view.refresh(0, steps.lastIndexOf(shown));
  recording.changed = Infinity;
}

const bytes = (count) => (count < 1e6 ? `${(count / 1e3).toFixed(0)} kB` : count < 1e9 ? `${(count / 1e6).toFixed(1)} MB` : `${(count / 1e9).toFixed(2)} GB`);

function time(seconds) {
  const [hours, minutes] = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60], rest = String(Math.floor(seconds % 60)).padStart(2, "0");
  return hours ? `${hours}h${String(minutes).padStart(2, "0")}` : `${minutes}m${rest}`;
}

// One row a member. Its buttons stay the same elements, so that a click is never lost.
function rowOf(name) {
  const found = at("rows").querySelector(`[data-member="${CSS.escape(name)}"]`);
  if (found) return found;
  const row = make("tr", "", make("th", "", name, make("div", "small")), ...Array.from({ length: 10 }, () => make("td", "")), make("td", "orders", ...orders(name)));
  row.firstChild.scope = "row";
  row.dataset.member = name;
  for (const place of [4, 5, 6, 7, 8, 9]) row.children[place].className = "number";
  return row;
}

function writeRow(name, state, furthest) {
  const one = cluster.get(name), row = rowOf(name), isHere = state?.state === "up";
  const said = isHere ? state.role : looksBack || !one.about ? "not reached" : `last seen ${time(now() - one.seen)} ago`;
  const about = looksBack ? null : one.about;
  const texts = state?.state ? [
    said, state.term, state.leader || "nobody", state.last, state.commit, state.applied, isHere ? furthest - state.applied : "",
    about ? bytes(about.disk) : "", isHere && about ? time(about.upFrom + now()) : "", isHere ? state.sees || "nobody" : "",
  ] : [said, ...Array(9).fill("")];
  texts.forEach((text, place) => { if (row.children[place + 1].textContent !== String(text)) row.children[place + 1].textContent = text; });
  row.firstChild.lastChild.textContent = one.about?.core ? `runs ${one.about.core}` : "";
  row.className = isHere ? "" : "gone";
  row.children[1].className = isHere ? `role-${state.role}` : "";
  row.lastChild.hidden = !isChaos();
  return row;
}

const isChaos = () => [...cluster.values()].some((one) => one.about?.chaos);

// Who is believed to lead, by whom: never more than what members say.
function opinionsOf(states) {
  const groups = new Map();
  recording.trace.lanes.forEach((name, lane) => {
    const state = states[lane];
    if (state?.state !== "up") return;
    const belief = state.leader ? `${state.leader} leads term ${state.term}` : `nobody leads term ${state.term}`;
    groups.set(belief, [...(groups.get(belief) ?? []), name]);
  });
  const sorted = [...groups].sort((a, b) => b[1].length - a[1].length);
  return sorted.map(([belief, names]) => `${names.join(", ")} ${names.length > 1 ? "say" : "says"}: ${belief}`).join(" \u00b7 ") || "no member answers";
}

function writeTable(states) {
  const { lanes } = recording.trace, furthest = Math.max(0, ...states.map((one) => one.commit));
  const rows = members.names().map((name) => writeRow(name, states[lanes.indexOf(name)], furthest));
  if (rows.some((row, place) => at("rows").children[place] !== row)) at("rows").replaceChildren(...rows);
  const opinions = opinionsOf(states);
  if (at("opinions").textContent !== opinions) at("opinions").textContent = opinions;
  at("faults").hidden = !isChaos();
  at("table").querySelector("th.orders").hidden = !isChaos();
}

function painted(states, step) {
  writeTable(states);
  if (!looksBack) return store.lookBack(null);
  at("note").textContent = `You look at ${step.t.toFixed(1)} s, ${time(now() - step.t)} ago. Space: back to now.`;
  store.lookBack(new Map(recording.trace.lanes.map((name, lane) => [name, states[lane].revision])));
}

function writeAsked() {
  const { value } = at("asked");
  at("asked").replaceChildren(...members.names().map((name) => make("option", "", name)));
  if (cluster.has(value)) at("asked").value = value;
}

// Writes a second, by the revisions that members tell.
function writeRate() {
  const revision = Math.max(0, ...[...cluster.values()].map((one) => one.about?.revision ?? 0)), t = now();
  if (rate) at("rate").textContent = `revision ${revision}, ${Math.round((revision - rate.revision) / (t - rate.t))} writes/s`;
  rate = { revision, t };
}

// ---------------------------------------------------------------- looking back, and keeping

function setLive(isLive) {
  looksBack = !isLive;
  at("live").textContent = isLive ? "live" : "stands still";
  at("live").setAttribute("aria-pressed", isLive);
  if (!isLive) return;
  at("note").textContent = "";
  view.follow();
}

function record() {
  recording.since = recording.since === null ? now() : null;
  recording.trace.notes = [];
  at("record").setAttribute("aria-pressed", recording.since !== null);
  at("record").textContent = recording.since === null ? "record" : "recording";
}

function save() {
  const facts = [["members", members.names().join(", ")], ["saved", new Date().toISOString()]];
  const found = recording.document("raftkv, as a page saw it", facts, view.statesAfter);
  const link = make("a", "");
  link.href = URL.createObjectURL(new Blob([pageOf(found)], { type: "text/html" }));
  link.download = `raftkv-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.html`;
  link.click();
  URL.revokeObjectURL(link.href);
}

// ---------------------------------------------------------------- light and dark, keys

const darkRules = [...document.styleSheets].flatMap((sheet) => [...sheet.cssRules]).filter((rule) => rule.media?.mediaText.includes("dark"));
let isDark = matchMedia("(prefers-color-scheme: dark)").matches;

function shade() {
  isDark = !isDark;
  for (const rule of darkRules) rule.media.mediaText = isDark ? "all" : "not all";
  document.documentElement.style.colorScheme = isDark ? "dark" : "light";
}

const KEYS = {
  " ": () => (looksBack ? setLive(true) : view.leave()), "?": () => at("help").showModal(), r: record, s: save, d: shade,
  "/": () => at("filter").focus(),
};

function listenToKeys() {
  document.addEventListener("keydown", (event) => {
    const isTaken = event.target.matches("input:not([type=range], [type=checkbox]), select, textarea, dialog *");
    const presses = event.key === " " && event.target.matches("button, input, summary, a");
    if (!KEYS[event.key] || isTaken || presses || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    KEYS[event.key]();
  });
  const buttons = { live: " ", record: "r", save: "s", shade: "d", "ask-help": "?" };
  for (const [id, key] of Object.entries(buttons)) at(id).addEventListener("click", KEYS[key]);
}

store = showStore(members, recording);
orders = showFaults(members);
view = drawRun(recording.trace, painted, () => setLive(false));
listenToKeys();
setLive(true);
listen(home);
setInterval(noticeSilence, 500);
setInterval(() => soon(() => {}), 1000); // "last seen" goes on
setInterval(writeRate, 1000);
})();
