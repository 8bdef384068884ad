// The front page: a cluster in which a click crashes a server, and the chapters. Each click is played on the real
// core, by front.py. The build has recorded the first ones, so that they need no Python.
import { Film } from "./film.js";
import { progress } from "./progress.js";
import { isPythonReady, python } from "./python.js";
import { createQueue } from "./queue.js";
import { onSaved } from "./storage.js";
import { link, markup, notify } from "./widgets.js";

const MAX_CLICKS = 16; // Python replays them all for each new one, so the next click gets a new cluster
const SPEED = 1.7; // compared with a chapter

// By the number of servers that are down.
const INVITATIONS = [
  "Click a server to crash it.",
  "Now crash a second one.",
  "Raft would rather wait than lose a write. Click a crashed server to restart it.",
  "Click a server to restart it.",
];
const ONWARD = "How does Raft do that? Find out in chapter 1, or crash another server.";

function frontCluster({ film: opening, unknown, clicks: recorded }) {
  const root = at("front-cluster");
  const film = new Film(root, { onMember: click });
  const inTurn = createQueue();
  let clicked; // the servers, in order
  let resets = 0; // a click that still waits at Start over was meant for the old cluster

  function say(mood, sentence, prompt = "") {
    root.dataset.mood = mood;
    at("front-caption").replaceChildren(make("strong", "", sentence), " ", make("span", "", prompt));
    at("front-reset").hidden = mood === "untouched";
  }

  function reset() {
    clicked = [];
    say("untouched", INVITATIONS[0], "These three keep copies of what the client writes.");
    film.load(opening, unknown);
    film.playTo(film.lastPosition, SPEED);
  }

  function startOver() {
    resets++;
    reset();
  }

  async function resultOf(servers) {
    if (recorded[servers.join()]) return recorded[servers.join()];
    film.show(film.lastPosition);
    say("", "One moment.", isPythonReady() ? "" : "Further clicks need Python, which is still loading.");
    return python("click", servers, unknown);
  }

  function click(server) {
    const resetsBefore = resets;
    inTurn(async () => {
      if (resets !== resetsBefore) return;
      if (clicked.length === MAX_CLICKS) reset();
      const servers = [...clicked, server];
      const result = await resultOf(servers);
      if (resets === resetsBefore) play(servers, result);
    }).catch((error) => {
      if (resets !== resetsBefore) return;
      say("", "That click had no effect.");
      notify(error.message);
    });
  }

  async function play(servers, result) {
    clicked = servers;
    film.show(film.lastPosition);
    film.extend(result.film);
    say("", result.event);
    if (!(await film.playTo(film.lastPosition, SPEED))) return;
    const down = film.members.filter((member) => member.state !== "up").length;
    const hasRecovered = result.isAnswered && new Set(servers).size < servers.length; // after a restart
    let prompt = hasRecovered ? ONWARD : INVITATIONS[down];
    if (servers.length === MAX_CLICKS) prompt = "Your next click gets a new cluster.";
    say(result.isAnswered ? "working" : "stopped", `${result.event} ${result.outcome}`, prompt);
  }

  at("front-reset").addEventListener("click", startOver);
  return { reset: startOver, stop: () => film.stop() };
}

// Part two begins with the first chapter that has programs.
function partsOf(chapters) {
  const second = chapters.findIndex((chapter) => chapter.screens.some(({ kind }) => kind === "programs"));
  if (second < 1) return [{ title: "The chapters", text: "", chapters }];
  return [
    {
      title: "Part one: break Raft",
      text: "Each cluster lacks one rule. Find out why it is needed.",
      chapters: chapters.slice(0, second),
    },
    {
      title: "Part two: break programs that use etcd",
      text: "Each program has one bug. You do not need part one.",
      chapters: chapters.slice(second),
    },
  ];
}

function writePath(chapters) {
  const { place, done } = progress();
  const current = chapters.find((chapter) => place.startsWith(`${chapter.name}/`));
  const numberOf = (chapter) => chapters.indexOf(chapter) + 1;
  const facts = (...items) => make("span", "small", items.filter(Boolean).join(", "));

  function chapterItem(chapter) {
    const isDone = done.includes(chapter.name);
    const entry = link(
      `#learn/${chapter.name}`,
      make("span", "number", isDone ? "\u2713" : numberOf(chapter)),
      make("strong", "", chapter.title),
      facts(isDone && "done", chapter.minutes && `${chapter.minutes} min`),
      markup("span", "summary", chapter.summary),
    );
    if (chapter === current) entry.setAttribute("aria-current", "step");
    return make("li", isDone ? "done" : "", entry);
  }

  function partItem({ title, text, chapters: own }) {
    const minutes = own.reduce((sum, chapter) => sum + chapter.minutes, 0);
    const size = facts(own.length > 1 && `${own.length} chapters`, minutes && `${minutes} min`);
    const heading = make("summary", "", make("strong", "", title), make("span", "", text), size);
    const part = make("details", "", heading, make("ol", "", ...own.map(chapterItem)));
    part.open = own === chapters || own.includes(current);
    return part;
  }

  at("path").replaceChildren(...partsOf(chapters).map(partItem));
  at("begin").textContent = current ? `Continue chapter ${numberOf(current)}` : "Start with chapter 1";
  at("begin").href = `#learn/${current ? place : chapters[0].name}`;
}

export function frontView({ chapters, demonstration }) {
  const cluster = frontCluster(demonstration);
  const writePathIfNew = onlyIfNew(writePath);
  const paint = () => writePathIfNew(JSON.stringify(progress()), chapters);
  onSaved(paint);
  return {
    open() {
      paint();
      cluster.reset();
    },
    close: cluster.stop,
  };
}
