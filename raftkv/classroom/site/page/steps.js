// A screen with recorded steps, which may wait until the reader has answered a question.
// In a self-test, each answer has a `run` of its own: the film and the steps that play it out.
import { notePlace, noteWork, workOn } from "./progress.js";
import { button, markup, withNamesMarked } from "./widgets.js";

const versionOf = (screen) => screen.choices.map((choice) => choice.text);

const REVEALED = -1; // in place of a self-test's first answer, if the right one was shown before the reader chose

// Return the position of the reader's first answer, if any. Releases before 0.6.0 saved only the last one.
function firstAnswer(screen) {
  const { first, answer } = workOn(screen, versionOf(screen));
  return first ?? answer;
}

export const firstChoice = (screen) => screen.choices[firstAnswer(screen)];

export const wasRevealed = (screen) => firstAnswer(screen) === REVEALED;

const savedChoice = (screen) => screen.choices[workOn(screen, versionOf(screen)).answer];

export const forgetAnswer = (screen) => noteWork(screen, versionOf(screen), {});

export class Steps {
  #screen;
  #film;
  #onChange;
  #count = 0; // the steps that have been played
  #answer; // the reader's answer, as it is saved
  #chosen; // that answer, or the one that is revealed
  #isRevealed = false; // whether the right answer was shown before the reader chose one

  constructor(screen, film, onChange) {
    this.#screen = screen;
    this.#film = film;
    this.#onChange = onChange;
  }

  get #run() {
    return this.#chosen?.run ?? this.#screen;
  }

  get #needsAnswer() {
    return this.#screen.choices.length > 0 && !this.#chosen && this.#count === 0;
  }

  // The state of the Next button.
  get next() {
    if (this.#count === this.#run.steps.length) return { label: "Next", isDisabled: this.#needsAnswer };
    return { label: this.#count === 0 ? "See what happens" : "Next step", isDisabled: this.#needsAnswer };
  }

  itemsFor() {
    return [];
  }

  begin(isAtEnd) {
    this.#answer = this.#chosen = savedChoice(this.#screen);
    this.#isRevealed = wasRevealed(this.#screen);
    this.#film.markOf = (position) => this.#run.steps.find((step) => step.end === position)?.mark;
    this.#load(isAtEnd);
    this.#writeQuestion();
  }

  end() {}

  onSaved(isFromAnotherTab) {
    if (this.#answer === savedChoice(this.#screen)) return;
    this.#answer = savedChoice(this.#screen);
    if (!isFromAnotherTab) return; // the click goes on to show it
    this.begin(false);
  }

  #load(isAtEnd) {
    const { film: recording, steps } = this.#run;
    this.#count = isAtEnd ? steps.length : 0;
    this.#writeCaption();
    this.#film.load(recording, this.#screen.unknown, isAtEnd ? recording.frames.length - 1 : 0);
  }

  // Play the next step. Return false if there is none.
  forward() {
    const step = this.#run.steps[this.#count];
    if (!step) return false;
    this.#film.skip();
    this.#count++;
    this.#writeCaption();
    this.#film.playTo(step.end);
    at("learn-cluster").scrollIntoView({ block: "end" }); // on a narrow screen it is below the text
    return true;
  }

  present() {
    if (!this.#needsAnswer) return this.forward();
    this.#isRevealed = true;
    if (this.#screen.isTest) noteWork(this.#screen, versionOf(this.#screen), { first: REVEALED });
    this.#choose(this.#screen.choices.find((choice) => choice.isRight));
    return true;
  }

  backward() {
    if (this.#count === 0) return false;
    this.#count--;
    this.#writeCaption();
    this.#film.show(this.#run.steps[this.#count - 1]?.end ?? 0);
    return true;
  }

  #choose(choice) {
    this.#chosen = choice;
    if (choice.run) this.#load(false);
    this.#writeCaption();
    this.#writeAnswer();
    at("learn-activity").querySelector(".reply").scrollIntoView({ block: "nearest" });
  }

  #writeCaption() {
    const { steps } = this.#run;
    at("learn-cluster").dataset.mood = this.#count > 0 ? "watching" : "";
    if (this.#count > 0) {
      const counter = make("span", "counter", `${this.#count}/${steps.length}`);
      const sentence = markup("span", "", steps[this.#count - 1].caption);
      at("learn-caption").replaceChildren(counter, withNamesMarked(sentence));
    } else if (steps.length > 0 || this.#needsAnswer) {
      const prompt = this.#needsAnswer
        ? "First answer the question. A guess is fine."
        : "Press \u201cSee what happens\u201d, or the right arrow key.";
      at("learn-caption").replaceChildren(make("span", "prompt", prompt));
    }
    this.#onChange();
  }

  #writeQuestion() {
    const { question, choices } = this.#screen;
    if (choices.length === 0) return;
    const reply = Object.assign(make("p", "reply"), { role: "status", tabIndex: -1 });
    const buttons = choices.map((choice, answer) =>
      button(markup("span", "", choice.text), () => {
        const first = firstAnswer(this.#screen) ?? answer;
        noteWork(this.#screen, versionOf(this.#screen), { answer, first });
        notePlace(this.#screen.id);
        this.#choose(choice);
        reply.focus({ preventScroll: true }); // on the button, Space would only choose it again
      }),
    );
    at("learn-activity").replaceChildren(
      make("div", "box question", markup("p", "", question), ...buttons, reply),
    );
    if (this.#chosen) this.#writeAnswer();
  }

  #writeAnswer() {
    const { choices } = this.#screen;
    const chosen = this.#chosen;
    const buttons = at("learn-activity").querySelectorAll(".question button");
    choices.forEach((choice, position) => {
      buttons[position].className = choice.isRight ? "right" : "";
      buttons[position].setAttribute("aria-pressed", choice === chosen);
    });
    const reply = at("learn-activity").querySelector(".reply");
    const praise = this.#isRevealed ? "" : "Right. ";
    reply.replaceChildren(
      make("strong", "", chosen.isRight ? praise : "Not quite. "),
      markup("span", "", chosen.reply),
    );
    if (!chosen.isRight) {
      const right = choices.find((choice) => choice.isRight);
      reply.append(markup("span", "correction", `<strong>\u2713 ${right.text}.</strong> ${right.reply}`));
    }
  }
}
