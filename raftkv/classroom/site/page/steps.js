// A screen with recorded steps, which may wait until the reader has answered a question.
import { button, markup } from "./widgets.js";

const answers = new Map(); // screen -> the choice that the reader made

export class Steps {
  #screen;
  #film;
  #onChange;
  #count = 0; // the steps that have been played

  constructor(screen, film, onChange) {
    this.#screen = screen;
    this.#film = film;
    this.#onChange = onChange;
  }

  get #needsAnswer() {
    return this.#screen.choices.length > 0 && !answers.has(this.#screen) && this.#count === 0;
  }

  // The state of the Next button.
  get next() {
    if (this.#count === this.#screen.steps.length) return { label: "Next", isDisabled: this.#needsAnswer };
    return { label: this.#count === 0 ? "See what happens" : "Next step", isDisabled: this.#needsAnswer };
  }

  itemsFor() {
    return [];
  }

  begin(isAtEnd) {
    const { film: recording, unknown, steps } = this.#screen;
    this.#count = isAtEnd ? steps.length : 0;
    this.#film.markOf = () => null;
    this.#film.load(recording, unknown, isAtEnd ? recording.frames.length - 1 : 0);
    this.#writeQuestion();
    this.#writeCaption();
  }

  end() {}

  // Play the next step. Return false if there is none.
  forward() {
    const step = this.#screen.steps[this.#count];
    if (!step) return false;
    this.#film.skip();
    this.#count++;
    this.#writeCaption();
    this.#film.playTo(step.end);
    at("learn-cluster").scrollIntoView({ block: "nearest" }); // on a narrow screen it is below the text
    return true;
  }

  backward() {
    if (this.#count === 0) return false;
    this.#count--;
    this.#film.show(this.#screen.steps[this.#count - 1]?.end ?? 0);
    this.#writeCaption();
    return true;
  }

  #writeCaption() {
    const { steps } = this.#screen;
    if (this.#count > 0) {
      const counter = make("span", "counter", `${this.#count}/${steps.length}`);
      at("learn-caption").replaceChildren(counter, markup("span", "", steps[this.#count - 1].caption));
    } else if (steps.length > 0) {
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
    const reply = make("p", "reply");
    reply.setAttribute("role", "status");
    const buttons = choices.map((choice) =>
      button(markup("span", "", choice.text), () => {
        answers.set(this.#screen, choice);
        showAnswer();
        this.#writeCaption();
        reply.scrollIntoView({ block: "nearest" });
      }),
    );
    const showAnswer = () => {
      const chosen = answers.get(this.#screen);
      if (!chosen) return;
      choices.forEach((choice, position) => {
        buttons[position].className = choice.isRight ? "right" : "";
        buttons[position].setAttribute("aria-pressed", choice === chosen);
      });
      reply.replaceChildren(
        make("strong", "", chosen.isRight ? "Right. " : "Not quite. "),
        markup("span", "", chosen.reply),
      );
      if (!chosen.isRight) {
        const right = choices.find((choice) => choice.isRight);
        reply.append(markup("span", "correction", `<strong>\u2713 ${right.text}.</strong> ${right.reply}`));
      }
    };
    at("learn-activity").replaceChildren(
      make("div", "box question", markup("p", "", question), ...buttons, reply),
    );
    showAnswer();
  }
}
