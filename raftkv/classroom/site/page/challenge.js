// A screen with a challenge. The saved moves are the reader's attempt, and the picture follows them. Python makes
// the moves, offers the next ones, and judges the goal (`Attempt.result` in challenge.py). The solution was recorded,
// so it needs no Python. Neither do the likely `attempts` on the course's first screen.
import { actions, box, captionAt, guidance, solutionClicks, tool, writeParts } from "./challenge-panel.js";
import { notePlace, noteWork, workOn } from "./progress.js";
import { isPythonReady, python } from "./python.js";
import { button, notify } from "./widgets.js";

const PAUSE_MILLISECONDS = 1300; // between two moves of the solution

const areSame = (moves, others) => moves.join() === others.join();

export class Challenge {
  #screen;
  #task;
  #film;
  #onChange;
  #own; // the reader's attempt, as far as Python has made it
  #showsSolution = false; // in place of that attempt; it is never saved
  #shown; // what the film has: one of those two, or its repetition
  #painted; // the saved work that the screen shows, or is about to
  #turn = 0; // the moves of the solution that have been shown
  #phase = "playing"; // or "showing" the solution, "won", "repeating", "saved" (paused there), or "repeated"
  #isBusy = false; // waiting for Python
  #generation = 0; // counts the reader's actions, so that a result is shown only for the latest

  constructor(screen, film, onChange) {
    this.#screen = screen;
    this.#task = screen.task;
    this.#film = film;
    this.#onChange = onChange;
    this.#own = screen.task.start;
  }

  get next() {
    const labels = {
      won: this.#isBusy ? "One moment" : `Repeat ${this.whose} moves with the rule`,
      repeating: "Jump to the rule",
      saved: "Play the rest",
      repeated: "Next",
    };
    const label = labels[this.#phase];
    return { label: label ?? "Skip", isPrimary: Boolean(label) };
  }

  get phase() {
    return this.#phase;
  }

  // The attempt on the flawed core that the screen is about.
  get attempt() {
    return this.#showsSolution ? this.#task.solution : this.#own;
  }

  get whose() {
    return this.#showsSolution ? "these" : "my";
  }

  get cheer() {
    return this.#showsSolution ? "That breaks it." : "You broke it!";
  }

  // Call a function of calls.py.
  call(name, challenge, moves) {
    return python(name, challenge, moves);
  }

  get canCut() {
    return this.#task.challenge.allowed.includes("cut");
  }

  forward() {
    if (this.#phase === "saved") this.#playRest();
    else if (this.#phase === "repeating") this.#film.skip();
    else if (this.#phase !== "won") return false;
    else if (!this.#isBusy) this.#repeat();
    return true;
  }

  // Show the solution move by move. The reader's own moves stay saved.
  present() {
    if (this.#phase === "playing" && !this.#film.isPlaying) this.#beginSolution();
    if (this.#film.isPlaying) {
      this.#film.skip();
    } else if (this.#phase === "showing") {
      this.#generation++; // the keys take over from the timer
      this.#showMove();
    } else {
      return this.forward();
    }
    return true;
  }

  backward() {
    if (this.#shown.turningPoint) this.#jumpToEnd();
    else if (this.#showsSolution && this.#turn > 1) this.#takeBackShownMove();
    else if (this.#showsSolution) this.#showOwn();
    else return false;
    return true;
  }

  begin() {
    this.#painted = this.#saved;
    this.#jumpToEnd();
    if (this.#painted.moves.length > 0) this.#showOwn();
  }

  end() {
    this.#generation++;
  }

  onSaved() {
    const before = this.#painted;
    const { moves, hints } = (this.#painted = this.#saved);
    if (!areSame(moves, before.moves) && !this.#showsSolution) this.#showOwn();
    else if (hints !== before.hints) this.#write();
  }

  get #version() {
    return { ...this.#task.challenge, unknown: null };
  }

  get #saved() {
    const { moves = [], hints = 0 } = workOn(this.#screen, this.#version);
    return { moves, hints };
  }

  // Save the reader's own `moves`, or the number of `hints`. The caller paints them.
  #save(work) {
    this.#painted = { ...this.#saved, ...work };
    noteWork(this.#screen, this.#version, this.#painted);
    notePlace(this.#screen.id);
  }

  get #canMove() {
    return this.#phase === "playing" && !this.#isBusy;
  }

  // Return the menu items of a server, a link or a message, or with "" those of the toolbar.
  itemsFor(target) {
    const source = this.#phase === "playing" || target ? this.attempt : this.#task.start;
    return source.offers
      .filter((offer) => offer.target === target)
      .map((offer) => ({
        label: offer.label,
        disabled: !this.#canMove || !offer.is_possible,
        action: () => this.#move(source, offer.move),
      }));
  }

  // ---------------------------------------------------------------- actions

  #load(attempt, position) {
    this.#shown = attempt;
    this.#film.markOf = (shown) => {
      if (attempt.harm && shown === attempt.ends.at(-1)) return attempt.harm;
      return shown === attempt.turningPoint?.position ? { ...attempt.turningPoint, sign: "\u2713" } : null;
    };
    this.#film.load(attempt.film, this.#screen.unknown, position);
    this.onFrame(position);
  }

  #enter(phase) {
    this.#phase = phase;
    this.#write();
  }

  #jumpToEnd() {
    const { attempt } = this;
    this.#generation++;
    this.#isBusy = false;
    this.#phase = attempt.harm ? "won" : "playing";
    this.#load(attempt, attempt.ends.at(-1));
    this.#write();
  }

  // Call Python with these moves. Resolves to null if the reader has done something else meanwhile, or if the call
  // fails, after `onError`.
  async #ask(name, moves, onError = () => {}) {
    const generation = ++this.#generation;
    const recorded = name === "attempt" && this.#task.attempts?.[moves.join()];
    this.#isBusy = !recorded;
    if (recorded) return recorded;
    this.#write();
    if (!isPythonReady()) {
      at("learn-caption").replaceChildren(
        make("span", "prompt", "One moment: your moves need Python, which is still loading."),
      );
    }
    const result = await this.call(name, this.#task.challenge, moves).catch((error) => ({ error }));
    if (generation !== this.#generation) return null;
    this.#isBusy = false;
    if (!result.error) return result;
    notify(`The cluster cannot continue: ${result.error.message}`);
    onError();
    this.onFrame(this.#film.position);
    this.#write();
    return null;
  }

  // Show where the saved moves have led.
  async #showOwn() {
    const { moves } = this.#saved;
    if (moves.length === 0) this.#own = this.#task.start;
    if (this.#showsSolution || areSame(moves, this.#own.moves)) {
      this.#showsSolution = false;
      this.#jumpToEnd();
    }
    if (areSame(moves, this.#own.moves)) return;
    const attempt = await this.#ask("attempt", moves);
    if (!attempt) return;
    this.#own = attempt;
    this.#jumpToEnd();
  }

  // Make a move that `offered`, an attempt, has offered. It is saved at once, so it outlasts leaving the screen.
  async #move(offered, move) {
    if (!this.#canMove || !areSame(offered.moves, this.#saved.moves)) {
      notify("That move was not made, because the picture did not show your earlier moves yet.");
      if (this.#canMove) this.#showOwn();
      return;
    }
    notify("");
    this.#film.skip();
    const moves = [...offered.moves, move];
    this.#save({ moves });
    const attempt = await this.#ask("attempt", moves, () => this.#save({ moves: offered.moves }));
    if (!attempt) return;
    this.#own = attempt;
    this.#load(attempt, attempt.ends.at(-2));
    this.#write();
    const hasPlayed = await this.#film.playTo(attempt.ends.at(-1));
    if (hasPlayed && attempt.harm) this.#enter("won");
    else if (hasPlayed) this.#scrollToPicture(); // the caption and the picture may have grown
  }

  // Take back the reader's last move, or leave the solution.
  #undo() {
    if (!this.#showsSolution) this.#save({ moves: this.#saved.moves.slice(0, -1) });
    this.#showOwn();
  }

  #startOver() {
    this.#save({ moves: [] });
    this.#showOwn();
  }

  #beginSolution() {
    this.#generation++;
    this.#isBusy = false;
    this.#showsSolution = true;
    this.#turn = 0;
    this.#load(this.attempt, 0);
    this.#enter("showing");
  }

  async #showMove() {
    const { ends } = this.#task.solution;
    this.#turn++;
    this.#write();
    const hasPlayed = await this.#film.playTo(ends[this.#turn]);
    if (hasPlayed && this.#turn === ends.length - 1) this.#enter("won");
  }

  #takeBackShownMove() {
    this.#generation++; // the timer must not show it again
    this.#turn--;
    this.#film.show(this.#task.solution.ends[this.#turn]);
    this.#enter("showing");
  }

  async #showSolution() {
    this.#beginSolution();
    const generation = this.#generation;
    while (this.#phase === "showing") {
      await new Promise((resolve) => {
        setTimeout(resolve, PAUSE_MILLISECONDS);
      });
      if (generation !== this.#generation) return;
      if (!at("menu").open) await this.#showMove();
    }
  }

  // Make the same moves on the correct core, and stop where its rule acts.
  async #repeat() {
    if (this.#isBusy) return;
    const { moves } = this.attempt;
    const isRecorded = areSame(moves, this.#task.solution.moves);
    const repetition = isRecorded ? this.#task.repetition : await this.#ask("repeat", moves);
    if (!repetition) return;
    this.#load(repetition, 0);
    this.#enter("repeating");
    if (!(await this.#film.playTo(repetition.turningPoint.position))) return;
    const isOver = repetition.turningPoint.position === this.#film.lastPosition;
    this.#enter(isOver ? "repeated" : "saved");
  }

  async #playRest() {
    this.#enter("repeated");
    await this.#film.playTo(this.#film.lastPosition);
  }

  #nextHint() {
    this.#save({ hints: this.#saved.hints + 1 });
    this.#write();
    at("learn-activity").lastChild.scrollIntoView({ block: "nearest" });
    // If the buttons and the new hint do not both fit, as on a phone, the hint matters more.
    [...at("learn-activity").querySelectorAll(".hint")].at(-1)?.scrollIntoView({ block: "nearest" });
  }

  // ---------------------------------------------------------------- text and buttons

  onFrame(position) {
    if (!this.#shown || this.#film.frames[0] !== this.#shown.film.frames[0]) return;
    at("learn-caption").replaceChildren(...captionAt(this.#shown, position, this.#task.challenge.allowed));
  }

  #write() {
    const isRepetition = this.#shown.turningPoint !== undefined;
    at("screen-text").hidden = this.#phase !== "playing";
    at("learn-cluster").dataset.mood = this.#phase;
    at("learn-cluster").setAttribute("aria-busy", this.#isBusy);
    at("flaw").textContent = isRepetition
      ? "With the rule"
      : this.#screen.flaw && `Flaw: ${this.#screen.flaw}`;
    writeParts(this.panel(), this.#toolbar());
    this.#onChange();
    if (this.#phase === "won") at("learn-next").focus({ preventScroll: true });
    this.#scrollToPicture();
  }

  // On a narrow screen the picture is below the text. Only the reason for a near miss comes between them.
  #scrollToPicture() {
    const top = at("learn-activity").querySelector(".miss") ?? at("learn-cluster");
    if (this.attempt.moves.length > 0) top.scrollIntoView();
  }

  #toolbar() {
    const hasMoves = this.#showsSolution || this.#saved.moves.length > 0;
    return [
      ...(this.#phase === "won" ? [make("strong", "cheer", `\u2605 ${this.cheer}`)] : []),
      ...this.itemsFor("").map(({ label, action, disabled }) => tool(label, action, disabled, "move")),
      make("span", "grow"),
      tool("Undo", () => this.#undo(), !hasMoves || this.#isBusy),
      tool("Start over", () => this.#startOver(), !hasMoves),
    ];
  }

  panel() {
    const task = this.#task;
    const rule = box("rule", "The missing rule:", this.#screen.rule);
    switch (this.#phase) {
      case "playing": {
        const { hints } = this.#saved;
        const hint = hints < task.hints.length ? [button("Hint", () => this.#nextHint())] : [];
        const showMe = button("Show me", () => this.#showSolution());
        return [...guidance(task, this.#own, hints), actions(...hint, showMe)];
      }
      case "showing":
        return [box("goal", "Your goal:", task.goal), solutionClicks(task.solution, this.#turn)];
      case "won":
        return [box("won", this.cheer, task.won), rule];
      case "repeating":
        return [rule, make("p", "", "The same moves again, with the rule in place\u2026")];
      default: {
        const stillBroken = box("harm", "These moves reach the goal even with the rule.", "");
        if (this.#shown.harm) return [stillBroken, rule];
        const moment = box(
          "saved",
          "Here the rule steps in.",
          task.saved.replaceAll("{server}", this.#shown.turningPoint.server || "the server"),
        );
        if (this.#phase === "saved") return [moment, rule];
        return [
          moment,
          rule,
          make("p", "", "With the rule, the same moves do not reach the goal."),
          actions(button("Watch again", () => this.#repeat())),
        ];
      }
    }
  }
}
