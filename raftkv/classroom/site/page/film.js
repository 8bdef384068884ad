// Shows the frames of a playground run (raftkv/classroom/site/playground.py) in the viewer's cluster view.

const DELIVERY_MILLISECONDS = 620, OTHER_MILLISECONDS = 240;
const REST = 0.3; // the share of its link at which a message waits between two moves
const ARRIVAL = 0.7; // the share of a delivery's animation after which the messages have arrived

export class Film {
  frames = [];
  position = 0;
  #trace = { lanes: [], steps: [], messages: [], entries: [], cuts: [], end: 1, chapters: [] };
  #replay = replayOf(this.#trace);
  #root;
  #paint;
  #finish = null; // ends the running animation

  constructor(root, actions) {
    this.#root = root;
    this.#paint = clusterView(root.querySelector(".stage"), this.#trace, actions);
    writeClusterLegend(root, { hasPreVote: root.id !== "front-cluster" });
    new ResizeObserver(() => this.frame && !this.#finish && this.show(this.position)).observe(root);
  }

  get frame() { return this.frames[this.position]; }

  // The members' states in the current frame, each with its name.
  get members() { return this.#replay.statesAfter(this.frame.step).map((state, lane) => ({ ...state, name: this.#trace.lanes[lane] })); }

  // Add the result of `Playground.update`. With `isNew`, it replaces the run.
  extend(update) {
    const trace = this.#trace, known = update.isNew ? 0 : trace.steps.length;
    for (const [list, added] of [[this.frames, update.frames], ...["steps", "messages", "entries"].map((key) => [trace[key], update[key]])]) {
      if (update.isNew) list.length = 0;
      for (const one of added) list.push(one);
    }
    trace.lanes.splice(0, Infinity, ...update.lanes);
    this.#replay.invalidate(known);
    this.position = Math.min(this.position, this.frames.length - 1);
  }

  // Paint a frame. `shareOf` returns how far a message is along its link.
  #draw(position, shareOf) {
    if (!this.#root.offsetParent) return; // hidden; it is resized, and so repainted, when it returns
    const { step, flights, cut, violations } = this.frames[position], laneOf = (name) => this.#trace.lanes.indexOf(name);
    this.#trace.cuts = cut.map(([from, to]) => ({ from: laneOf(from), to: laneOf(to), begin: 0, end: 1 }));
    const drawn = flights.map((one) => [{ ...one, from: laneOf(one.from), to: laneOf(one.to), ends: [one.from, one.to] }, shareOf(one)]);
    this.#paint(this.#replay.statesAfter(step), 0, drawn, violations.findLast((one) => one.lane !== undefined));
    const { news } = this.frames.findLast((one, place) => place <= position && one.news.length) ?? { news: ["No member leads yet, and the election timers are running"] };
    this.#root.querySelector(".news-text").textContent = `${news.slice(-3).join("; ").replace(/^a /, "A ")}.`;
  }

  // Jump to a frame.
  show(position) {
    this.#finish?.();
    this.position = position;
    this.#draw(position, () => REST);
  }

  // Animate the move to the next frame.
  async step(speed = 1) {
    this.#finish?.();
    const from = this.position++, { move, flights } = this.frame, isDelivery = /^(deliver|stabilize)/.test(move);
    const duration = (isDelivery ? DELIVERY_MILLISECONDS : OTHER_MILLISECONDS) / speed, turn = isDelivery ? ARRIVAL : 0;
    const isIn = (list, one) => list.some((other) => ["from", "to", "kind", "text"].every((key) => one[key] === other[key]));
    const isStill = matchMedia("(prefers-reduced-motion: reduce)").matches, begun = performance.now();
    await new Promise((resolve) => {
      const finish = this.#finish = () => {
        this.#finish = null;
        resolve();
      };
      const animate = () => {
        if (this.#finish !== finish) return;
        const share = (performance.now() - begun) / duration;
        if (share >= 1) return this.show(from + 1);
        if (isStill) this.#draw(from + 1, () => REST);
        else if (share < turn) this.#draw(from, (one) => (isIn(flights, one) ? REST : REST + ((1 - REST) * share) / turn));
        else this.#draw(from + 1, (one) => (isIn(this.frames[from].flights, one) ? REST : (REST * (share - turn)) / (1 - turn)));
        requestAnimationFrame(animate);
      };
      animate();
    });
  }
}
