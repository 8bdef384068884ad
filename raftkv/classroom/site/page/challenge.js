// A screen with a challenge. Python makes the reader's moves, offers the next ones, and judges the goal; an
// "attempt" is its answer (`Attempt.result` in challenge.py). The solution was recorded, so it needs no Python.
// Neither do the likely `attempts` on the course's first screen.
import { noteWork, workOn } from "./progress.js";
import { isPythonReady, python } from "./python.js";
import { button, markup, notify, withNamesMarked } from "./widgets.js";

const PAUSE_MILLISECONDS = 1300; // between two moves of the solution

export class Challenge {
  #screen;
  #task;
  #film;
  #onChange;
  #attempt; // on the flawed core
  #shown; // the attempt that the film has: that one, or its repetition
  #hints = 0;
  #turn = 0; // the moves of the solution that have been shown
  #phase = "playing"; // or "showing" the solution, "won", "repeating", "saved" (paused there), or "repeated"
  #isBusy = false; // waiting for Python
  #generation = 0; // counts the reader's actions, so that a newer one cancels one that is still waiting

  constructor(screen, film, onChange) {
    this.#screen = screen;
    this.#task = screen.task;
    this.#film = film;
    this.#onChange = onChange;
  }

  get next() {
    const whose = this.#attempt === this.#task.solution ? "these" : "my";
    const labels = { won: `Repeat ${whose} moves with the rule`, saved: "Play the rest", repeated: "Next" };
    const label = labels[this.#phase];
    return { label: label ?? "Skip", isPrimary: Boolean(label) };
  }

  get phase() {
    return this.#phase;
  }

  get attempt() {
    return this.#attempt;
  }

  get cheer() {
    return this.#attempt === this.#task.solution ? "That breaks it." : "You broke it!";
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
    else if (this.#phase !== "won") return false;
    else if (!this.#isBusy) this.#repeat();
    return true;
  }

  // Show the solution move by move, unless the reader has begun an attempt.
  present() {
    if (this.#phase === "playing" && this.#attempt.moves.length === 0 && !this.#isBusy) this.#beginSolution();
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
    if (this.#shown.turningPoint) this.#jumpTo(this.#attempt);
    else if (this.#attempt === this.#task.solution) this.#jumpTo(this.#task.start);
    else return false;
    return true;
  }

  async begin() {
    const { moves = [], hints = 0 } = workOn(this.#screen, this.#version);
    this.#hints = hints;
    this.#jumpTo(this.#task.start);
    const attempt = moves.length > 0 && (await this.#ask("attempt", moves));
    if (attempt) this.#jumpTo(attempt);
  }

  end() {
    this.#generation++;
  }

  get #version() {
    return { ...this.#task.challenge, unknown: null };
  }

  // Save the reader's own `moves`, or the number of `hints`.
  #save(work) {
    noteWork(this.#screen, this.#version, { ...workOn(this.#screen, this.#version), ...work });
  }

  // Return the menu items of a server, a link or a message, or with "" those of the toolbar.
  itemsFor(target) {
    const canMove = this.#phase === "playing" && !this.#isBusy;
    const source = this.#phase === "playing" || target ? this.#attempt : this.#task.start;
    return source.offers
      .filter((offer) => offer.target === target)
      .map((offer) => ({
        label: offer.label,
        disabled: !canMove || !offer.is_possible,
        action: () => {
          if (canMove) this.#move(offer.move);
        },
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

  #jumpTo(attempt) {
    this.#generation++;
    this.#isBusy = false;
    this.#attempt = attempt;
    this.#phase = attempt.harm ? "won" : "playing";
    this.#load(attempt, attempt.ends.at(-1));
    this.#write();
  }

  // Call Python with these moves. Resolves to null if that fails, or if the reader has done something else meanwhile.
  async #ask(name, moves) {
    const generation = ++this.#generation;
    const recorded = name === "attempt" && this.#task.attempts?.[moves.join()];
    if (recorded) return recorded;
    this.#isBusy = true;
    this.#write();
    if (!isPythonReady()) {
      at("learn-caption").replaceChildren(
        make("span", "prompt", "One moment: your moves need Python, which is still loading."),
      );
    }
    let result = null;
    try {
      result = await this.call(name, this.#task.challenge, moves);
    } catch (error) {
      notify(`The cluster cannot continue: ${error.message}`);
    }
    if (generation !== this.#generation) return null;
    this.#isBusy = false;
    if (!result) this.#write();
    return result;
  }

  async #move(move) {
    this.#film.skip();
    const attempt = await this.#ask("attempt", [...this.#attempt.moves, move]);
    if (!attempt) return;
    this.#attempt = attempt;
    this.#save({ moves: attempt.moves });
    this.#load(attempt, attempt.ends.at(-2));
    this.#write();
    const hasPlayed = await this.#film.playTo(attempt.ends.at(-1));
    if (hasPlayed && attempt.harm) this.#enter("won");
    else if (hasPlayed) this.#scrollToPicture(); // the caption and the picture may have grown
  }

  async #undo() {
    const moves = this.#attempt.moves.slice(0, -1);
    const attempt = moves.length ? await this.#ask("attempt", moves) : this.#task.start;
    if (attempt) this.#takeBack(attempt);
  }

  #takeBack(attempt) {
    this.#save({ moves: attempt.moves });
    this.#jumpTo(attempt);
  }

  #beginSolution() {
    this.#generation++;
    this.#isBusy = false;
    this.#attempt = this.#task.solution;
    this.#turn = 0;
    this.#load(this.#attempt, 0);
    this.#enter("showing");
  }

  async #showMove() {
    const { ends } = this.#task.solution;
    this.#turn++;
    this.#write();
    const hasPlayed = await this.#film.playTo(ends[this.#turn]);
    if (hasPlayed && this.#turn === ends.length - 1) this.#enter("won");
  }

  async #showSolution() {
    this.#beginSolution();
    const generation = this.#generation;
    while (this.#phase === "showing") {
      await new Promise((resolve) => {
        setTimeout(resolve, PAUSE_MILLISECONDS);
      });
      if (generation !== this.#generation) return;
      await this.#showMove();
    }
  }

  // Make the same moves on the correct core, and stop where its rule acts.
  async #repeat() {
    const { moves } = this.#attempt;
    const isRecorded = moves.join() === this.#task.solution.moves.join();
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

  // ---------------------------------------------------------------- text and buttons

  // Say what the present move has done so far.
  onFrame(position) {
    if (!this.#shown || this.#film.frames[0] !== this.#shown.film.frames[0]) return;
    const {
      ends,
      film: { frames },
    } = this.#shown;
    const turn = ends.findIndex((end) => end >= position);
    if (turn <= 0) {
      const hasMessages = this.#task.challenge.allowed.includes("messages");
      const targets = ["a server", hasMessages && "a message", this.canCut && "a line"].filter(Boolean);
      const opening = hasMessages ? "" : "Your move. "; // the prompt must fit into one line of a phone
      const prompt = `${opening}Click ${targets.join(", ")} or a button.`;
      at("learn-caption").replaceChildren(make("span", "prompt", this.#shown.turningPoint ? "" : prompt));
      return;
    }
    let text = frames[position].caption;
    if (!text) {
      if (this.#shown.moves[turn - 1] === "wait") text = "Time passes.";
      else if (position === ends[turn]) text = "The messages arrive, and nothing changes.";
    }
    at("learn-caption").replaceChildren(
      make("span", "counter", `Move ${turn}`),
      withNamesMarked(make("span", "", text)),
    );
  }

  #write() {
    const hadFocus = document.activeElement.closest("#learn-activity, #learn-moves")?.id;
    const focusedLabel = document.activeElement.textContent.replace(/\d+$/, "");
    const isRepetition = this.#shown.turningPoint !== undefined;
    at("screen-text").hidden = this.#phase !== "playing";
    at("learn-cluster").dataset.mood = this.#phase;
    at("learn-cluster").setAttribute("aria-busy", this.#isBusy);
    at("flaw").textContent = isRepetition
      ? "With the rule"
      : this.#screen.flaw && `Flaw: ${this.#screen.flaw}`;
    at("learn-activity").replaceChildren(...this.panel());
    at("learn-moves").replaceChildren(...this.#toolbar());
    this.#onChange();

    // The buttons are new, so the keyboard's focus moves to the one that has taken the old one's place.
    const buttons = hadFocus ? [...at(hadFocus).querySelectorAll("button")] : [];
    const successor = buttons.find((one) => one.textContent.startsWith(focusedLabel));
    if (this.#phase === "won") at("learn-next").focus({ preventScroll: true });
    else successor?.focus({ preventScroll: true });
    this.#scrollToPicture();
  }

  // On a narrow screen the picture is below the text. Only the reason for a near miss comes between them.
  #scrollToPicture() {
    const top = at("learn-activity").querySelector(".miss") ?? at("learn-cluster");
    if (this.#attempt.moves.length > 0) top.scrollIntoView();
  }

  #toolbar() {
    // A disabled button cannot keep the focus, so these only say that they are.
    const tool = (label, action, disabled, kind) => {
      const onClick = () => {
        if (!disabled) action();
      };
      const found = button(label, onClick, kind);
      found.setAttribute("aria-disabled", disabled);
      return found;
    };
    const hasMoved = this.#attempt.moves.length > 0;
    return [
      ...(this.#phase === "won" ? [make("strong", "cheer", `\u2605 ${this.cheer}`)] : []),
      ...this.itemsFor("").map(({ label, action, disabled }) => tool(label, action, disabled, "move")),
      make("span", "grow"),
      tool("Undo", () => this.#undo(), !hasMoved || this.#isBusy),
      tool("Start over", () => this.#takeBack(this.#task.start), !hasMoved && !this.#isBusy),
    ];
  }

  panel() {
    const task = this.#task;
    const box = (kind, title, html) =>
      make("p", `box ${kind}`, make("strong", "", `${title} `), markup("span", "", html));
    const actions = (...buttons) => make("p", "actions", ...buttons);
    const goal = box("goal", "Your goal:", task.goal);
    const rule = box("rule", "The missing rule:", this.#screen.rule);
    switch (this.#phase) {
      case "playing":
        return [
          ...this.#nearMiss(),
          goal,
          ...task.hints
            .slice(0, this.#hints)
            .map((hint, position) => box("hint", `Hint ${position + 1}:`, hint)),
          ...this.#startOfHints(),
          ...this.#wayOut(),
          actions(...this.#helpButtons()),
        ];
      case "showing":
        return [goal, this.#clicks()];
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

  #nearMiss() {
    const { nearMiss, deadEnd } = this.#attempt;
    const miss = (title, text) => [make("p", "box miss", make("strong", "", `${title} `), text)];
    if (deadEnd) return miss("The goal is out of reach now.", `${deadEnd} Undo, or start over.`);
    return nearMiss ? miss("Not yet.", nearMiss) : [];
  }

  // The hints lead along the solution, and may not work once the reader has left it.
  #startOfHints() {
    const { moves } = this.#task.solution;
    if (this.#hints === 0 || this.#attempt.moves.every((move, turn) => move === moves[turn])) return [];
    const text = "The hints assume the opening position. Start over takes you back to it.";
    return [make("p", "prompt about-hints", text)];
  }

  // Some moves put the goal out of reach, and the picture does not show that.
  #wayOut() {
    const needed = this.#task.solution.moves.length;
    const { harm, deadEnd, moves } = this.#attempt;
    if (harm || deadEnd || moves.length <= needed) return [];
    const text = `Stuck? You can undo moves, or start over. From the start, ${needed} moves are enough.`;
    return [make("p", "prompt", text)];
  }

  #helpButtons() {
    const nextHint = () => {
      this.#save({ hints: ++this.#hints });
      this.#write();
      at("learn-activity").lastChild.scrollIntoView({ block: "nearest" });
      // If the buttons and the new hint do not both fit, as on a phone, the hint matters more.
      [...at("learn-activity").querySelectorAll(".hint")].at(-1)?.scrollIntoView({ block: "nearest" });
    };
    const hint = this.#hints < this.#task.hints.length ? [button("Hint", nextHint)] : [];
    return [...hint, button("Show me", () => this.#showSolution())];
  }

  // Return the solution as a list of clicks.
  #clicks() {
    const items = this.#task.solution.clicks.map(({ target, label }) => {
      const [, from, to] = /^(n\d)->(n\d)/.exec(target) ?? [];
      const where = from ? `The message from ${from} to ${to}` : target;
      return make("li", "", where ? `${where}: ${label}` : label);
    });
    items[this.#turn - 1]?.setAttribute("aria-current", "step");
    return Object.assign(make("ol", "", ...items), { id: "solution-clicks" });
  }
}
