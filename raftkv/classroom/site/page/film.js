// The frames of a run, and the animation from one to the next.
import { Picture, REST } from "./picture.js";

const MILLISECONDS = { delivery: 620, tick: 240, other: 240 };
const CHAPTER_MILLISECONDS = { delivery: 620, tick: 70, other: 420, client: 1 };
const CALL_MILLISECONDS = 600; // for the client's arrow, after the rest of its frame
const ARRIVAL = 0.7; // the share of a delivery's animation after which the messages have arrived

export const prefersStill = () => matchMedia("(prefers-reduced-motion: reduce)").matches;

function kindOf(move) {
  if (move === "client") return "client";
  if (/^(deliver|stabilize)/.test(move)) return "delivery";
  return move.startsWith("tick") ? "tick" : "other";
}

export const isSameMessage = (one, other) =>
  ["from", "to", "kind", "text"].every((key) => one[key] === other[key]);

const isIn = (flights, flight) => flights.some((other) => isSameMessage(flight, other));

export class Film {
  frames = [];
  position = 0; // of the frame that is drawn, also during an animation
  picture;
  markOf = () => null; // returns what to mark in the frame at a position; see `Picture.draw`
  #root;
  #onFrame;
  #finish = null; // ends the running animation
  #stepEnd; // the position at which that animation ends
  #target = null; // where `playTo` is going

  // `actions` go to `clusterView`. `onFrame` is called with the position of each frame that is drawn.
  constructor(root, actions = {}, onFrame = () => {}) {
    this.#root = root;
    this.#onFrame = onFrame;
    this.picture = new Picture(root, actions);
    const repaint = () => {
      if (this.frame && !this.#finish) this.#draw(this.position);
    };
    new ResizeObserver(repaint).observe(root.querySelector(".stage"));
  }

  get frame() {
    return this.frames[this.position];
  }

  get lastPosition() {
    return this.frames.length - 1;
  }

  get members() {
    return this.picture.serversIn(this.frame);
  }

  get isPlaying() {
    return this.#target !== null;
  }

  // Add the result of `Playground.update`. With `isNew`, it replaces the run.
  extend(update) {
    if (update.isNew) this.stop();
    this.frames = update.isNew ? [...update.frames] : this.frames.concat(update.frames);
    this.picture.extend(update, update.isNew);
    this.position = Math.min(this.position, this.lastPosition);
  }

  // Replace the run with a chapter's, and show one of its frames.
  load(recording, unknown, position = 0) {
    this.picture.simplify(unknown);
    this.extend({ ...recording, isNew: true });
    this.show(position);
  }

  #draw(position, shareOf, callShare) {
    this.position = position;
    this.#onFrame(position); // first, because a longer caption leaves less room for the picture
    // A hidden picture is resized, and so repainted, when it returns.
    if (!this.#root.querySelector(".stage").offsetParent) return;
    this.picture.draw(this.frames[position], this.markOf(position), shareOf, callShare);
  }

  // End any animation where it is.
  stop() {
    this.#target = null;
    this.#finish?.();
  }

  // Jump to a frame.
  show(position) {
    this.stop();
    this.#draw(position);
  }

  // Jump to the end of what `playTo` or `step` is playing.
  skip() {
    if (!this.isPlaying && !this.#finish) return;
    const end = this.#target?.position ?? this.#stepEnd;
    this.#finish?.();
    this.#draw(end);
  }

  // Play a chapter's frames up to a position. Resolves to false if something else has taken over the film.
  async playTo(position, speed = 1) {
    this.stop();
    const target = { position };
    this.#target = target;
    if (prefersStill()) this.position = position;
    while (this.#target === target && this.position < position) await this.step(speed, CHAPTER_MILLISECONDS);
    if (this.#target !== target) return false;
    this.show(position);
    return true;
  }

  // Animate the move to the next frame.
  step(speed = 1, milliseconds = MILLISECONDS) {
    this.#finish?.();
    const from = this.position;
    const to = from + 1;
    const before = this.frames[from];
    const after = this.frames[to];
    const kind = kindOf(after.move);
    const duration = (milliseconds[kind] ?? milliseconds.other) / speed;
    const hasNewCall = after.call && JSON.stringify(after.call) !== JSON.stringify(before.call);
    const end = hasNewCall ? 1 + CALL_MILLISECONDS / speed / duration : 1; // as a share of the duration
    const arrival = kind === "delivery" ? ARRIVAL : 0;
    const begun = performance.now();
    this.#stepEnd = to;

    const drawAt = (share) => {
      if (prefersStill()) return this.#draw(to);
      if (share < arrival) {
        const arriving = REST + ((1 - REST) * share) / arrival;
        return this.#draw(from, (flight) => (isIn(after.flights, flight) ? REST : arriving));
      }
      if (share >= 1) return this.#draw(to, undefined, (share - 1) / (end - 1));
      const leaving = (REST * (share - arrival)) / (1 - arrival);
      return this.#draw(to, (flight) => (isIn(before.flights, flight) ? REST : leaving), hasNewCall ? 0 : 1);
    };
    return new Promise((resolve) => {
      const finish = () => {
        this.#finish = null;
        resolve();
      };
      this.#finish = finish;
      const animate = () => {
        if (this.#finish !== finish) return;
        const share = (performance.now() - begun) / duration;
        if (share < end) {
          drawAt(share);
          requestAnimationFrame(animate);
        } else {
          finish();
          this.#draw(to);
        }
      };
      animate();
    });
  }
}
