// A screen with programs. It plays steps or a challenge as part one does, in another picture, and a challenge can
// give way to the editor. Nothing here is loaded before such a screen is opened.
import { box } from "./challenge-panel.js";
import { Challenge } from "./challenge.js";
import { addressOf, fetchData } from "./course.js";
import { ProgramFilm, captionOf, colourOf } from "./programs-film.js";
import { python } from "./python.js";
import { Repair } from "./repair.js";
import { Steps } from "./steps.js";
import { recall, remember } from "./storage.js";
import { button } from "./widgets.js";

let sources; // the files of raftkv/classroom/site/programs/
let film;

// Call a function of programs/attempts.py.
const call = (name, ...values) => python("programs", sources, name, ...values);

function loadStyle() {
  const style = Object.assign(make("link"), { rel: "stylesheet" });
  style.href = addressOf("programs.css");
  document.head.append(style);
  return new Promise((resolve, reject) => {
    style.onload = resolve;
    style.onerror = () => reject(new Error("programs.css is missing"));
  });
}

// Complete the course's screens with their recordings, and return their activity.
export async function load({ chapters, programs }) {
  const [loaded] = await Promise.all([fetchData(programs), loadStyle()]);
  for (const screen of chapters.flatMap((chapter) => chapter.screens)) {
    Object.assign(screen, loaded.screens[screen.id]);
  }
  sources = loaded.sources;
  film ??= new ProgramFilm();
  call("prepare").catch(() => {}); // the first real call reports any problem
  return Programs;
}

// Saved moves name the challenge that they were made in, and are dropped if it has changed. But they still fit if only
// the repair or the check has.
function keepSavedMoves({ id, task: { challenge } }) {
  const work = recall(`screen ${id}`);
  const essence = ({ setup = {}, start }) =>
    JSON.stringify([setup.source, setup.others, setup.programs, setup.keys, setup.allowed, start]);
  if (!work?.version || essence(JSON.parse(work.version)) !== essence(challenge)) return;
  remember(`screen ${id}`, { ...work, version: JSON.stringify({ ...challenge, unknown: null }) });
}

// After the win, the phase "saved" shows the repair as a difference, and "repeated" the same moves on it.
class ProgramChallenge extends Challenge {
  #screen;
  #onRepair;

  constructor(screen, onChange, onRepair) {
    super(screen, film, onChange);
    this.#screen = screen;
    this.#onRepair = onRepair;
    keepSavedMoves(screen);
  }

  get next() {
    const label = { won: "Show the repair", saved: `Repeat ${this.whose} moves on it` }[this.phase];
    return label ? { ...super.next, label } : super.next;
  }

  call(name, challenge, moves) {
    return call(name, challenge, moves);
  }

  onFrame(position) {
    const prompts = {
      playing: "Your move. You decide what happens next.",
      saved: "The repair: it removes the red lines, and adds the green ones.",
    };
    const prompt = make("span", "prompt", prompts[film.hasDifference ? "saved" : "playing"]);
    at("learn-caption").replaceChildren(...(position > 0 ? captionOf(film, position) : [prompt]));
  }

  panel() {
    const { task, rule: ruleText } = this.#screen;
    const rule = box("rule", "The rule:", ruleText);
    const repair = (label) => make("p", "actions", button(label, this.#onRepair));
    switch (this.phase) {
      case "playing": {
        const panel = super.panel();
        panel.at(-1).append(button("Edit the program", this.#onRepair));
        return panel;
      }
      case "won":
        return [
          box("won", this.cheer, task.won),
          make("p", "", "How would you repair it? Try your own idea, or go on to see ours."),
          repair("Repair it yourself"),
          film.log(),
        ];
      case "repeating":
      case "saved":
        return [rule, repair("Repair it yourself")];
      case "repeated":
        if (film.frames.at(-1).harm) return [box("harm", "These moves break the repair too.", ""), rule];
        return [
          box("saved", "The same moves do no harm now.", task.saved),
          rule,
          repair("Repair it yourself"),
          film.log(),
        ];
      default:
        return super.panel();
    }
  }
}

class Programs {
  #screen;
  #onChange;
  #inner; // the activity that has the screen: Steps, a ProgramChallenge or a Repair

  constructor(screen, _, onChange) {
    this.#screen = screen;
    this.#onChange = onChange;
  }

  get next() {
    return this.#inner.next;
  }

  get stepWithin() {
    return this.#inner.stepWithin;
  }

  forward = () => this.#inner.forward();
  backward = () => this.#inner.backward();
  present = () => this.#inner.present();
  onSaved = (isFromAnotherTab) => this.#inner?.onSaved(isFromAnotherTab);

  begin(isAtEnd) {
    film.onFrame = (position) => this.#inner?.onFrame?.(position);
    if (this.#screen.task) this.#play();
    else this.#enter(new Steps(this.#screen, film, this.#onChange), isAtEnd);
  }

  end() {
    this.#inner?.end();
    this.#inner = null;
    film.stop();
    film.root.replaceChildren();
  }

  #enter(activity, isAtEnd) {
    this.end();
    this.#inner = activity;
    activity.begin(isAtEnd);
    this.#onChange();
  }

  #play() {
    const onChange = () => {
      this.#colourButtons();
      // On a phone, the outcome has just taken room from the picture, whose end names the harm.
      if (this.#inner.phase === "won") film.root.scrollTop = film.root.scrollHeight;
      this.#onChange();
    };
    this.#enter(new ProgramChallenge(this.#screen, onChange, () => this.#repair()));
  }

  // Give each button the colour of its program.
  #colourButtons() {
    const offers = this.#inner.attempt.offers;
    for (const found of at("learn-moves").querySelectorAll(".move")) {
      const name = offers.find((offer) => offer.label === found.textContent)?.move.split(" ")[1];
      if (name) found.classList.add(colourOf(film.frames[0], name));
    }
  }

  #repair() {
    this.#enter(new Repair(this.#screen, film, call, () => this.#play()));
  }
}
