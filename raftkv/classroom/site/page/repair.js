// The editor of a challenge with programs. Python searches for a schedule that breaks the reader's version, and the
// film plays it. A verdict is the result of `judge` in programs/attempts.py.
import { box } from "./challenge-panel.js";
import { editorLoader } from "./editor-loader.js";
import { captionOf } from "./programs-film.js";
import { notePlace } from "./progress.js";
import { isPythonReady } from "./python.js";
import { recall, remember } from "./storage.js";
import { button } from "./widgets.js";

const FAULTS = {
  lose: "lose an answer",
  delay: "delay a request",
  cut: "cut the connection",
  pause: "pause a program",
  crash: "crash it",
  restart: "restart it",
  compact: "compact",
  wait: "let time pass",
};

const TITLES = {
  holds: ["saved", "No schedule broke it."],
  broken: ["harm", "This schedule breaks it."],
  error: ["harm", "It stops with an error."],
  invalid: ["miss", "It cannot be run."],
  unfinished: ["miss", "No verdict."],
};

// Each entry has the word of the chapters from which on it is shown.
const CALLS = [
  ["", 'kv = await client.get("k")', "None, or kv.key, kv.value, kv.mod_revision"],
  ["", 'found = await client.get_prefix("p/")', "found.kvs, found.revision"],
  [
    "",
    'await client.put("k", "v")\nawait client.delete("k")',
    "Text goes in as str or bytes, and comes out as bytes.",
  ],
  [
    "",
    "done = await (client.txn().when(condition)\n  .then(op).otherwise(op).commit())",
    "One step. Each part takes several arguments, or can be left out. done.succeeded, done.results",
  ],
  [
    "",
    'compare.missing("k")   compare.exists("k")\ncompare.value("k").equals("v")\ncompare.mod_revision("k").equals(5)',
    "Conditions, for when()",
  ],
  ["", 'ops.put("k", "v")   ops.delete("k")   ops.get("k")', "Operations, for then() and otherwise()"],
  [
    "watch",
    'watch = client.watch("p/", prefix=True,\n  start_revision=5)\nevent = await anext(watch)',
    "It starts at its first read, or in async with. event.key, event.value, event.is_delete, event.revision",
  ],
  [
    "lease",
    'lease = await client.lease(10)\nawait client.put("k", "v", lease=lease)\nawait lease.lost.wait()',
    "A put with an expired lease raises LeaseNotFound.",
  ],
  [
    "lock",
    'async with client.lock("name") as held:',
    "held.is_held() is a condition. held.lost, held.revision",
  ],
  [
    "",
    "await asyncio.sleep(1)   uuid4()\nwith suppress(SomeError):",
    "These and the client's errors need no import. You can print, and import modules such as logging. A program cannot start other tasks.",
  ],
];

const root = Object.assign(make("div"), { id: "repair-editor", hidden: true });
let editor; // once it has loaded
let current = null; // the Repair that has the editor

const loadEditor = editorLoader(root, {
  onChange: (source) => current?.save(source),
  onCheck: () => current?.search(),
  onLoad(loaded) {
    editor = loaded;
    current?.openEditor();
  },
});

// After a click, the keys may be a clicker's, which must not type into the program.
function focusEditor() {
  if (isTabbing) root.querySelector(".cm-content")?.focus();
}

function reference(unknown) {
  const entries = CALLS.filter(([word]) => !unknown.includes(word)).flatMap(([, code, text]) => [
    make("dt", "", code),
    make("dd", "", text),
  ]);
  return make(
    "details",
    "calls",
    make("summary", "", "The calls that you can use"),
    make("dl", "", ...entries),
  );
}

export class Repair {
  next = { label: "Next", isPrimary: false };
  #screen;
  #film;
  #call;
  #onLeave;
  #reference;
  #judged = null; // the text of the last search
  #verdict = null; // on that text
  #isOld = false; // whether the program has changed since
  #isWatching = false; // the failing run, in place of the editor

  constructor(screen, film, call, onLeave) {
    this.#screen = screen;
    this.#film = film;
    this.#call = call;
    this.#onLeave = onLeave;
    this.#reference = Object.assign(reference(screen.unknown), { open: true });
  }

  get #original() {
    return this.#screen.task.challenge.setup.source;
  }

  get #source() {
    const saved = recall(`repair ${this.#screen.id}`);
    return typeof saved === "string" ? saved : this.#original;
  }

  get #isBusy() {
    return this.#judged !== null && !this.#verdict;
  }

  begin() {
    current = this;
    at("programs").after(root);
    this.#write();
    if (editor) this.openEditor();
    else loadEditor();
  }

  openEditor() {
    editor.open(this.#source);
    focusEditor();
  }

  end() {
    current = null;
    at("learn-cluster").setAttribute("aria-busy", false);
    root.remove();
    this.#film.root.hidden = false;
  }

  forward = () => false;

  // Show the next frame of the failing run, or the previous one. Return false if there is none.
  stepWithin = (direction) => {
    const position = this.#film.position + direction;
    if (!this.#isWatching || !this.#film.frames[position]) return false;
    this.#film.show(position);
    return true;
  };

  present = () => this.stepWithin(1);

  backward() {
    if (!this.#isWatching) this.#onLeave();
    else if (!this.stepWithin(-1)) this.#edit();
    return true;
  }

  save(source) {
    remember(`repair ${this.#screen.id}`, source);
    notePlace(this.#screen.id);
  }

  onSaved(isFromAnotherTab) {
    editor?.show(this.#source, !isFromAnotherTab);
    if (this.#judged === null || this.#isOld === (this.#source !== this.#judged)) return;
    this.#isOld = !this.#isOld;
    editor?.mark(null);
    this.#write();
  }

  onFrame(position) {
    const start = make("span", "prompt", "The programs start.");
    at("learn-caption").replaceChildren(...(position > 0 ? captionOf(this.#film, position) : [start]));
  }

  async search() {
    const source = this.#source;
    if (this.#isBusy && !this.#isOld) return;
    this.#judged = source;
    this.#isOld = false;
    this.#verdict = null;
    this.#write();
    const verdict = await this.#call("judge", this.#screen.task.challenge, source).catch((error) => ({
      verdict: "unfinished",
      text: error.message,
      line: 0,
      run: null,
    }));
    if (current !== this || source !== this.#judged) return;
    this.#verdict = verdict;
    editor?.mark(this.#isOld ? null : verdict.line);
    if (verdict.verdict === "broken" && !this.#isOld) this.#watch();
    else this.#write();
    at("learn-activity").querySelector("[role=status]").scrollIntoView({ block: "nearest" });
  }

  #reset() {
    if (!confirm("Replace your program with the starting one?")) return;
    this.#judged = this.#verdict = null;
    this.save(this.#original);
    editor?.mark(null);
    this.#write();
  }

  #watch() {
    this.#isWatching = true;
    this.#film.load(this.#verdict.run.film, this.#screen.unknown);
    this.#write();
    this.#film.playTo(this.#film.lastPosition);
  }

  #edit() {
    this.#film.stop();
    this.#isWatching = false;
    this.#write();
    focusEditor();
  }

  #write() {
    const hadFocus = document.activeElement.closest("#learn-moves");
    root.hidden = this.#isWatching;
    this.#film.root.hidden = !this.#isWatching;
    at("screen-text").hidden = true;
    at("learn-cluster").dataset.mood = "editing";
    at("learn-cluster").setAttribute("aria-busy", this.#isBusy);
    at("learn-activity").replaceChildren(
      box("goal", "What it must do:", this.#screen.task.must),
      this.#verdictBox(),
      this.#isWatching ? this.#film.log() : this.#reference,
    );
    at("learn-moves").replaceChildren(...this.#toolbar());
    if (hadFocus) at("learn-moves").firstChild.focus({ preventScroll: true });
    if (!this.#isWatching) at("learn-caption").replaceChildren(make("span", "prompt", this.#prompt()));
  }

  #prompt() {
    if (this.#isBusy) return isPythonReady() ? "Searching\u2026" : "One moment: Python is still loading.";
    const faults = this.#screen.task.challenge.setup.allowed.map((kind) => FAULTS[kind]);
    const more = faults.length ? ` It may also ${new Intl.ListFormat("en").format(faults)}.` : "";
    return `Change the program. A search then tries to break it, with many schedules (orders of the calls).${more}`;
  }

  #verdictBox() {
    const found = Object.assign(make("div"), { id: "repair-verdict", role: "status" });
    if (!this.#verdict) return found;
    if (this.#isOld) {
      found.append(make("p", "small", "You have changed the program since this search began."));
    }
    if (this.#isOld && this.#verdict.verdict === "holds") return found; // a failure stays in view during the repair
    const [kind, title] = TITLES[this.#verdict.verdict];
    found.dataset.verdict = this.#verdict.verdict;
    found.append(make("p", `box ${kind}`, make("strong", "", `${title} `), this.#verdict.text));
    return found;
  }

  #toolbar() {
    const leave = button("Back to the challenge", this.#onLeave);
    const watch = button("Play the schedule", () => this.#watch());
    const edit = button("Edit again", () => this.#edit(), "primary");
    if (this.#isWatching) return [edit, watch, make("span", "grow"), leave];
    const search = Object.assign(
      button("Try to break it", () => this.search(), "primary"),
      { title: "Ctrl-Enter" },
    );
    search.setAttribute("aria-disabled", this.#isBusy && !this.#isOld);
    const reset = button("Reset", () => this.#reset());
    return [search, ...(this.#verdict?.run ? [watch] : []), make("span", "grow"), reset, leave];
  }
}
