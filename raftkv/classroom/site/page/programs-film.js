// The picture of programs and their store, with the methods of `Film`. The frames come from programs/frames.py.
// Code, keys and values may be a reader's, so they are inserted only as text.
import { coloured } from "./code.js";
import { prefersStill } from "./film.js";
import { button } from "./widgets.js";

const FRAME_MILLISECONDS = 1100;
const PHONE_LINES = 15; // more lines of code fit on a phone only in smaller type

export const captionOf = (film, position) => [
  make("span", "counter", `${position}/${film.lastPosition}`),
  make("span", "", film.frames[position].caption),
];

// A line may wrap after an opening bracket or between two calls, so that a narrow screen need not break a name.
function withBreaks(part) {
  if (typeof part !== "string") return [part];
  return part
    .split(/(?<=[([{])(?![)\]}])|(?<=\))(?=\.)/)
    .flatMap((piece, place) => (place ? [make("wbr"), piece] : [piece]));
}

function highlighted(line) {
  const code = make("code", "", ...coloured(line || " ").flatMap(withBreaks));
  code.style.setProperty("--indent", `${line.search(/\S|$/) + 2}ch`); // of a line that wraps
  return code;
}

// Each program has a colour, by its position on the screen.
export const colourOf = (frame, name) => `colour-${frame.programs.findIndex((one) => one.name === name) % 4}`;

function listing(frame, lines, programs) {
  const items = lines.map(([sign, text], index) => {
    const here = programs.filter((program) => program.line === index + 1);
    const arrows = here.map(({ name }) =>
      Object.assign(make("b", colourOf(frame, name), `${name[0]}\u25b8`), { title: `${name} is here` }),
    );
    const gutter = make("span", "gutter", ...(here.length ? arrows : [sign.trim()]));
    const kind = { "+": "added", "-": "removed" }[sign] ?? "";
    return make("li", `${kind} ${here.length ? "current" : ""}`, gutter, highlighted(text));
  });
  return make("ol", "listing", ...items);
}

function card(frame, { name, state, status, variables, output }) {
  const found = make(
    "div",
    `program ${colourOf(frame, name)} ${frame.actor === name ? "actor" : ""}`,
    make("p", "", make("b", "", name), " ", make("span", "state", status)),
    ...variables.map(([variable, value]) => make("p", "variable", make("i", "", `${variable} = `), value)),
    ...output.map((line) => make("p", "variable output", make("i", "", "\u00bb "), line)),
  );
  Object.assign(found.dataset, { program: name, state });
  return found;
}

const row = (title, kind, items) => [make("h3", "", title), make("ul", kind, ...items)];

function keyItems(frame, earlier, hasRevisions) {
  if (frame.keys.length === 0) return [make("li", "none", "none")];
  return frame.keys.map(({ key, value, revision, lease }) => {
    const notes = [hasRevisions && `rev ${revision}`, lease && `lease ${lease}`].filter(Boolean);
    const text = make("code", "", key, value ? " = " : "", make("b", "", value));
    return make("li", revision > earlier.revision ? "new" : "", text, make("small", "", notes.join(", ")));
  });
}

function leaseItems(frame) {
  return frame.leases.map(({ id, ttl, left, renewer }) => {
    const bar = Object.assign(make("progress"), {
      max: ttl,
      value: left,
      ariaLabel: `Time left of lease ${id}`,
    });
    const note = make("small", "", renewer ? `renewed by ${renewer}` : "not renewed");
    return make("li", renewer ? "" : "running-out", `lease ${id}`, bar, `${left} s`, note);
  });
}

function historyItems(frame, earlier) {
  const revisions = [...frame.history, { revision: frame.revision + 1, changes: [] }];
  const first = revisions[0].revision;
  return revisions.map(({ revision, changes }) => {
    const isCompacted = revision < frame.compacted;
    const lines = changes.map(({ key, value }) => {
      if (value === null) return make("span", "", `delete ${key}`);
      return make("span", "", value ? `${key} = ${value}` : `put ${key}`);
    });
    const watches = frame.watches
      .filter(({ next }) => clamp(next, first, frame.revision + 1) === revision)
      .map(({ name, isCut }) =>
        make("span", `watch ${colourOf(frame, name)}`, `\u25b2 ${name}${isCut ? " (cut off)" : ""}`),
      );
    let kind = revision > earlier.revision ? "new" : "";
    if (isCompacted) kind = "compacted";
    if (revision > frame.revision) kind = "future";
    const content = { compacted: ["compacted"], future: ["not yet"] }[kind] ?? lines;
    return make("li", kind, make("div", "", make("b", "", revision), ...content), ...watches);
  });
}

export class ProgramFilm {
  frames = [];
  position = 0;
  onFrame = () => {};
  root = Object.assign(make("div"), {
    id: "programs",
    tabIndex: 0,
    role: "region",
    ariaLabel: "The programs",
  });
  #recording;
  #unknown;
  #target = null; // where `playTo` is going
  #wake = () => {}; // ends its pause

  constructor() {
    at("learn-console").after(this.root);
  }

  get lastPosition() {
    return this.frames.length - 1;
  }

  get isPlaying() {
    return this.#target !== null;
  }

  // Whether this is the run of a repair, whose first frame shows how it differs.
  get hasDifference() {
    return Boolean(this.#recording.difference);
  }

  load(recording, unknown, position = 0) {
    this.#recording = recording;
    this.#unknown = unknown;
    this.frames = recording.frames;
    this.show(position);
  }

  stop() {
    this.#target = null;
    this.#wake();
  }

  show(position) {
    this.stop();
    this.#draw(position);
  }

  // Jump to the end of what `playTo` is playing.
  skip() {
    if (!this.isPlaying) return;
    this.#draw(this.#target.position);
    this.#wake();
  }

  // Show the frames up to a position, one by one. Resolves to false if something else has taken over the film.
  async playTo(position) {
    this.stop();
    const target = { position };
    this.#target = target;
    while (this.#target === target && this.position < position) {
      this.#draw(prefersStill() ? position : this.position + 1);
      if (this.position === position) break;
      await new Promise((resolve) => {
        this.#wake = resolve;
        setTimeout(resolve, FRAME_MILLISECONDS);
      });
    }
    if (this.#target !== target) return false;
    this.#target = null;
    return true;
  }

  // Return the captions as a list, in which a click shows the frame.
  log() {
    const items = this.frames.slice(1).map(({ caption }, index) =>
      make(
        "li",
        "",
        button(caption, () => this.show(index + 1)),
      ),
    );
    items[this.position - 1]?.setAttribute("aria-current", "step");
    return Object.assign(make("ol", "", ...items), { id: "run-log", ariaLabel: "What happens" });
  }

  #draw(position) {
    this.position = position;
    const frame = this.frames[position];
    const { difference } = this.#recording;
    if (difference && position === 0) {
      this.root.replaceChildren(make("div", "difference", listing(frame, difference, [])));
    } else {
      const harm = frame.harm ? [make("p", "harm", frame.harm)] : [];
      this.root.replaceChildren(...this.#programs(frame), this.#store(frame), ...harm);
      this.root.querySelector(".history")?.scrollTo(this.root.scrollWidth * 10, 0);
      this.root.scrollTop = position > 0 ? this.root.scrollHeight : 0; // if it does not fit, show the keys
    }
    this.#markLog();
    this.onFrame(position);
  }

  #markLog() {
    const log = at("run-log");
    log?.querySelector("[aria-current]")?.removeAttribute("aria-current");
    const current = log?.children[this.position - 1];
    current?.setAttribute("aria-current", "step");
    if (current) log.scrollTop = current.offsetTop - log.clientHeight / 2;
  }

  #programs(frame) {
    const { listings, difference } = this.#recording;
    const lengths = Object.values(listings).flatMap((source) =>
      source.split("\n").map((line) => line.length),
    );
    this.root.style.setProperty("--columns", Math.max(...lengths) + 6);
    this.root.classList.toggle("long", lengths.filter(Boolean).length > PHONE_LINES);
    return Object.entries(listings).flatMap(([name, source]) => {
      const programs = frame.programs.filter((program) => program.listing === name);
      if (programs.length === 0) return [];
      const lines =
        difference && name === "program"
          ? difference.filter(([sign]) => sign !== "-")
          : source
              .trimEnd()
              .split("\n")
              .map((line) => [" ", line]);
      const cards = make("div", "cards", ...programs.map((program) => card(frame, program)));
      return [make("div", "code", listing(frame, lines, programs), cards)];
    });
  }

  #store(frame) {
    const earlier = this.frames[this.position - 1] ?? frame;
    const hasRevisions = !this.#unknown.includes("revision");
    return make(
      "div",
      "store",
      ...row("Keys in etcd", "keys", keyItems(frame, earlier, hasRevisions)),
      ...(frame.leases.length ? row("Leases", "leases", leaseItems(frame)) : []),
      ...(hasRevisions ? this.#history(frame, earlier) : []),
    );
  }

  #history(frame, earlier) {
    const [title, list] = row("History", "history", historyItems(frame, earlier));
    return [title, Object.assign(list, { tabIndex: 0, ariaLabel: "The revisions" })];
  }
}
