"use strict";
// What the members tell (raftkv/server/api/debug/live.py), made into one document of the viewer as it comes in.

const KEPT_SECONDS = 300, BEATS_SECONDS = 30, MOST_STEPS = 20000, LOST_SECONDS = 3, SAME_MOMENT = 0.5, SAME_CLOCK = 2;
const KEPT_ENTRIES = 200; // of a member's log, from before what is kept

const opened = performance.now();
const rounded = (t) => Math.round(t * 1e6) / 1e6;
const now = () => rounded((performance.now() - opened) / 1000);

// Lists by key, of what waits for its counterpart.
class Waiting {
  #lists = new Map();

  put(key, one) {
    if (!this.#lists.has(key)) this.#lists.set(key, []);
    this.#lists.get(key).push(one);
  }

  take(key) {
    const list = this.#lists.get(key), one = list?.shift();
    if (list && !list.length) this.#lists.delete(key);
    return one;
  }

  // Gives up what is too old, and returns it.
  old(isOld) {
    const found = [];
    for (const key of [...this.#lists.keys()]) {
      while (this.#lists.has(key) && isOld(this.#lists.get(key)[0])) found.push(this.take(key));
    }
    return found;
  }
}

class Recording {
  trace = {
    format: 1, title: "raftkv", facts: [], notes: [], checked: false, lanes: [], begin: 0, end: 0,
    entries: [], steps: [], messages: [], spans: [], cuts: [], operations: [], failure: null,
  };
  changed = Infinity; // the first step that is new since the last look
  since = null; // when somebody asked for a recording
  #known = []; // the newest values of each lane
  #places = new Map(); // positions of the entries
  #clocks = new Map(); // of the members: what each is ahead of this page's, and whether that was used
  #heard = []; // since when each member tells of itself
  #silent = []; // and since when it did not
  #sent = new Waiting();
  #arrived = new Waiting();
  #skipped = []; // when a member last left out messages
  #faults = new Map(); // those that last, and who has them

  lane(name) {
    const { lanes } = this.trace;
    if (!lanes.includes(name)) {
      lanes.push(name);
      this.#known.push({ state: "" });
      this.changed = 0;
    }
    return lanes.indexOf(name);
  }

  // Takes note that a frame of time `t` comes in now. Members of one machine share a clock. A frame may be late and
  // is never early, so the quickest one tells best how far the clocks are apart.
  hear(name, t) {
    const ahead = t - now(), isSame = (one) => Math.abs(one.ahead - ahead) < SAME_CLOCK;
    const clock = this.#clocks.get(name) ?? [...this.#clocks.values()].find(isSame) ?? { ahead, isUsed: false };
    this.#clocks.set(name, clock);
    if (!clock.isUsed) clock.ahead = Math.max(clock.ahead, ahead);
  }

  #timeOf(name, t) {
    const clock = this.#clocks.get(name);
    clock.isUsed = true;
    return rounded(t - clock.ahead);
  }

  #add(step) {
    const { steps } = this.trace;
    let place = steps.length;
    while (place > 0 && steps[place - 1].t > step.t) place--;
    steps.splice(place, 0, step);
    this.changed = Math.min(this.changed, place);
    return step;
  }

  // Takes new values of a lane; returns those that are different, undefined for none.
  #different(lane, values) {
    const found = Object.entries(values).filter(([name, value]) => this.#known[lane][name] !== value);
    Object.assign(this.#known[lane], values);
    return found.length ? Object.fromEntries(found) : undefined;
  }

  take(name, frame) {
    if (!this.#clocks.has(name)) this.hear(name, frame.t);
    const lane = this.lane(name), t = this.#timeOf(name, frame.t);
    if (frame.skipped) this.#skipped[lane] = t;
    for (const event of frame.events ?? []) this.#event(lane, name, event);
    for (const message of frame.messages ?? []) this.#message(lane, name, message);
    const { sees, revision } = frame.about ?? {};
    const entries = frame.entries ?? [], add = entries.map((entry) => this.#place(entry));
    const values = {
      ...frame.set, state: "up", ...(entries.length && { last: entries.at(-1)[0] }),
      ...(sees && { sees: sees.join(" ") }), ...(revision && { revision }),
    };
    const known = this.#known[lane], isNew = known.state !== "up", set = this.#different(lane, values);
    if (isNew) this.#heard[lane] = t;
    if (!set && !add.length) return;
    const text = isNew ? `answers: ${known.role} in term ${known.term}` : this.#told(set ?? {}, entries);
    const weight = isNew ? 2 : add.length || set?.commit ? 1 : 0;
    this.#add({ t, lane, text, weight, ...(set && { set }), ...(add.length && { add }) });
  }

  #told(set, entries) {
    const indexes = entries.map(([index]) => index);
    const parts = [];
    if (indexes.length) parts.push(indexes.length > 1 ? `has entries ${indexes[0]} to ${indexes.at(-1)}` : `has entry ${indexes[0]}`);
    if (set.commit) parts.push(`knows that all up to ${set.commit} is committed`);
    if (set.sees !== undefined) parts.push(`is connected to ${set.sees || "nobody"}`);
    return parts.join(", ") || "goes on";
  }

  // Two entries of one index and term are equal: that is Raft's promise (thesis, figure 3.2).
  #place(entry) {
    const key = `${entry[0]} ${entry[1]}`;
    if (!this.#places.has(key)) this.#places.set(key, this.trace.entries.push(entry) - 1);
    return this.#places.get(key);
  }

  #event(lane, name, { t, text, weight, set, rule, fault }) {
    const at = this.#timeOf(name, t), different = this.#different(lane, set ?? {});
    if (fault && !this.#fault(lane, name, at, fault)) return;
    this.#add({ t: at, lane, text, weight: weight ?? 1, ...(different && { set: different }), ...(rule && { rule }) });
  }

  // Each end of a message tells of it; they are one if all they say is equal.
  #message(lane, name, [at, leaves, other, kind, text, weight]) {
    const peer = this.trace.lanes.indexOf(other), t = this.#timeOf(name, at);
    if (peer < 0) return;
    const key = [leaves ? lane : peer, leaves ? peer : lane, kind, text].join(" ");
    if (leaves) {
      const message = { from: lane, to: peer, kind, text, sent: t, weight }, step = this.#arrived.take(key);
      this.trace.messages.push(message);
      if (step) this.#join(message, step); else this.#sent.put(key, message);
    } else {
      const step = this.#add({ t, lane, text: `takes ${kind} of ${other}`, weight: Math.min(weight, 1) });
      const message = this.#sent.take(key);
      if (message) this.#join(message, step); else this.#arrived.put(key, step);
    }
  }

  #join(message, step) {
    message.arrived = Math.max(message.sent, step.t);
    step.message = this.trace.messages.lastIndexOf(message);
  }

  // Both ends of a link tell of its fault: it lasts until both say that it is over. Returns whether this is new.
  #fault(lane, name, t, { place, fault, ends }) {
    const isLink = ends.length > 0, key = isLink ? ends.join(" ") : `${name} ${place}`;
    const open = this.#faults.get(key);
    open?.holders.delete(name);
    if (fault !== "it is over") {
      if (open?.fault === fault) {
        open.holders.add(name);
        return false;
      }
      const isCut = isLink && /^cut/.test(fault), list = isCut ? this.trace.cuts : this.trace.spans;
      const begin = list.find((one) => one.open && t - one.begin < SAME_MOMENT)?.begin ?? t;
      const where = isCut ? { from: this.lane(ends[0]), to: this.lane(ends[1]) } : { lane: isLink ? null : lane, kind: "fault", text: `${isLink ? ends.join("\u2192") : `${name}: ${place}`}: ${fault}` };
      if (open) open.item.open = false;
      const item = { ...where, begin, end: t, open: true };
      list.push(item);
      this.#faults.set(key, { fault, item, holders: new Set([name]) });
    } else {
      if (open?.holders.size) return false;
      if (!open) return !isLink;
      open.item.open = false;
      open.item.end = this.trace.cuts.find((one) => !one.open && one.begin === open.item.begin && t - one.end < SAME_MOMENT && one !== open.item)?.end ?? t;
      this.#faults.delete(key);
    }
    return true;
  }

  // Takes note that a member does not answer this page: "down", or "paused" when its connection stays.
  lost(name, state, text) {
    const lane = this.lane(name), set = this.#different(lane, { state });
    if (!set) return;
    if (state === "down") this.#clocks.delete(name);
    this.#silent[lane] = now();
    this.#add({ t: now(), lane, text, weight: 2, set });
    for (const [key, fault] of this.#faults) {
      // a fault ends with its process
      if (state !== "down" || !fault.holders.delete(name) || fault.holders.size) continue;
      fault.item.open = false;
      this.#faults.delete(key);
    }
  }

  // A request of this page; `outcome` and `answer` are set when it is over.
  asks(name, text) {
    const one = { client: "this page", lane: this.lane(name), text, begin: now(), end: null, outcome: "", answer: "" };
    this.trace.operations.push(one);
    return one;
  }

  // Lets time pass: gives up messages of which only one end is heard, and brings what lasts up to date.
  tick() {
    const { trace } = this, t = trace.end = now();
    const patience = (lane) => (this.#known[lane].state === "up" ? LOST_SECONDS : SAME_MOMENT);
    for (const message of this.#sent.old((one) => one.sent < t - patience(one.to))) {
      const isWhole = [message.from, message.to].every((lane) => !(this.#skipped[lane] > message.sent - 1));
      const isKnown = isWhole && [this.#heard, this.#silent].some((since) => since[message.to] <= message.sent);
      if (isKnown) Object.assign(message, { lost: rounded(message.sent + 0.05), why: `${trace.lanes[message.to]} does not tell of it` });
      else message.weight = -1; // it was one of many, or before the other end was heard
    }
    this.#arrived.old((step) => step.t < t - LOST_SECONDS);
    for (const one of [...trace.cuts, ...trace.spans]) if (one.open) one.end = t;
  }

  // Forgets what is old, unless it is recorded. `statesAfter` is the viewer's. Returns whether anything changed.
  tidy(statesAfter) {
    const { steps } = this.trace, t = now();
    const tooMany = steps.length > MOST_STEPS;
    if (tooMany && this.since !== null && this.since < steps[steps.length >> 2].t) {
      this.since = steps[steps.length >> 2].t;
      this.trace.notes = ["More happened than a page can keep: the first part of the recording is gone."];
    }
    const since = Math.min(this.since ?? Infinity, tooMany ? steps[steps.length >> 2].t : t - KEPT_SECONDS);
    if (!tooMany && !(steps.length && steps[0].t < since - 30)) return false;
    forget(this.trace, since, statesAfter);
    this.#places = new Map(this.trace.entries.map(([index, term], place) => [`${index} ${term}`, place]));
    return true;
  }

  // Returns a document of what is recorded, or else of all that is kept.
  document(title, facts, statesAfter) {
    const found = structuredClone({ ...this.trace, title, facts });
    const since = this.since ?? found.begin;
    forget(found, since, statesAfter);
    for (const one of [...found.cuts, ...found.spans]) delete one.open;
    return found;
  }
}

// Leaves what comes after a moment in a document, and of what was before one step a member.
function forget(trace, since, statesAfter) {
  const { steps, messages, entries } = trace, first = steps.findIndex((step) => step.t >= since);
  const begin = first < 0 ? steps.length : first, before = begin ? statesAfter(begin - 1) : [];
  const isOldBeat = (one, t) => one.weight === 0 && t < trace.end - BEATS_SECONDS;
  const told = entries.slice(), places = new Map();
  const place = (number) => {
    if (!places.has(number)) places.set(number, places.size);
    return places.get(number);
  };
  const carried = messages.slice();
  const kept = carried.filter((one) => one.weight >= 0 && (one.arrived ?? one.lost ?? Infinity) >= since && !isOldBeat(one, one.sent));
  kept.sort((a, b) => a.sent - b.sent);
  const numbers = new Map(kept.map((one, number) => [one, number]));
  const later = steps.slice(begin).filter((step) => step.set || step.add || !isOldBeat(step, step.t));
  const summaries = before.flatMap(({ log, ...set }, lane) => {
    const add = [...log].sort((a, b) => a[0] - b[0]).slice(-KEPT_ENTRIES).map(([, entry]) => place(entry));
    return set.state ? [{ t: since, lane, text: "what was before", set, add }] : [];
  });
  for (const step of later) {
    if (step.add) step.add = step.add.map(place);
    const message = numbers.get(carried[step.message]);
    if (message === undefined) delete step.message; else step.message = message;
  }
  const fill = (list, items) => { list.length = 0; for (const one of items) list.push(one); };
  fill(steps, [...summaries, ...later]);
  fill(messages, kept);
  fill(entries, [...places.keys()].map((number) => told[number]));
  for (const list of [trace.cuts, trace.spans]) fill(list, list.filter((one) => one.open || one.end >= since));
  fill(trace.operations, trace.operations.filter((one) => (one.end ?? Infinity) >= since));
  trace.begin = since;
}

// Returns the page of a recorded run, made of the frame, the style and the script that this page came with.
function pageOf(document_) {
  const escaped = document_.title.replace(/[&<>"']/g, (one) => `&#${one.charCodeAt(0)};`);
  const data = JSON.stringify(document_).replace(/[<>&]/g, (one) => `\\u00${one.charCodeAt(0).toString(16)}`);
  const values = { TITLE: escaped, DATA: data, STYLE: at("style").textContent, SCRIPT: at("app").textContent };
  const { frame } = JSON.parse(at("frame").textContent);
  return frame.split("@@").map((piece, number) => (number % 2 ? values[piece] : piece)).join("");
}
