"use strict";
// Merges the members' frames (raftkv/server/api/debug/live.py) into one viewer document as they arrive.

const KEPT_SECONDS = 300;
const HEARTBEAT_KEPT_SECONDS = 30;
const MAX_STEPS = 20000;
const LOST_SECONDS = 3;
const SAME_MOMENT_SECONDS = 0.5;
const SAME_CLOCK_SECONDS = 2;
const KEPT_ENTRIES = 200; // per member, from before the retained interval
const HIDDEN = -1; // the weight of a message whose fate is unknown
const VISIBLE_CHANGES = ["term", "durable", "commit", "applied", "sees"]; // others are hidden like heartbeats

const opened = performance.now();
const rounded = (t) => Math.round(t * 1e6) / 1e6;
const now = () => rounded((performance.now() - opened) / 1000);

// FIFO queues by key, for sends and receipts that have not been matched yet.
class Unmatched {
  #lists = new Map();

  put(key, one) {
    if (!this.#lists.has(key)) this.#lists.set(key, []);
    this.#lists.get(key).push(one);
  }

  take(key) {
    const list = this.#lists.get(key);
    const one = list?.shift();
    if (list && !list.length) this.#lists.delete(key);
    return one;
  }

  all() {
    return [...this.#lists.values()].flat();
  }

  // Remove and return the expired items.
  expire(isExpired) {
    const found = this.all().filter(isExpired);
    for (const [key, list] of this.#lists) {
      const kept = list.filter((one) => !isExpired(one));
      if (kept.length) this.#lists.set(key, kept);
      else this.#lists.delete(key);
    }
    return found;
  }
}

function markLost(message, why) {
  Object.assign(message, { lost: rounded(message.sent + 0.05), why });
}

class Recording {
  trace = {
    format: 1,
    title: "raftkv",
    facts: [],
    notes: [],
    checked: false,
    lanes: [],
    added: [],
    begin: 0,
    end: 0,
    entries: [],
    steps: [],
    messages: [],
    spans: [],
    cuts: [],
    operations: [],
    failure: null,
  };
  changed = Infinity; // the first step that changed since the last redraw
  since = null; // when the user started recording
  crashed = new Set(); // members whose links were cut to simulate a crash; see `isCrashed`
  #known = []; // the latest values of each lane
  #places = new Map(); // position in `entries`, by index and term
  #clocks = new Map(); // each member's clock offset from this page: the one in use, and the best estimate
  #reachableSince = []; // when each member became reachable
  #unreachableSince = []; // when each member became unreachable
  #lastFrame = []; // the time of each member's last frame
  #about = []; // what each member has reported besides its Raft state
  #receiptsSince = []; // for each member, the time before which a sent message will get no receipt any more
  #backlogUntil = []; // when each member had worked off the messages of its last pause; Infinity during the pause
  #sent = new Unmatched();
  #arrived = new Unmatched();
  #skipped = []; // when each member last skipped messages
  #faults = new Map(); // active faults, with what each member reports of them

  lane(name) {
    const { lanes } = this.trace;
    if (!lanes.includes(name)) {
      lanes.push(name);
      this.#known.push({ state: "" });
      this.changed = 0;
    }
    return lanes.indexOf(name);
  }

  // Note that the cluster has these members. One that is new to this page was none at the earlier steps.
  addMembers(names) {
    const { lanes, added, steps } = this.trace;
    const isLate = steps.length > 0;
    for (const name of names.filter((one) => !lanes.includes(one))) {
      const lane = this.lane(name);
      if (!isLate) continue;
      added.push(lane);
      this.#add({ t: now(), lane, text: "is listed as a member", weight: 2 });
    }
  }

  stateOf(name) {
    return this.#known[this.trace.lanes.indexOf(name)]?.state;
  }

  // Return whether a member is drawn as down although it reports. That lasts only while all its links are cut.
  isCrashed(name) {
    const isCut = (from, to) => /^cut/.test(this.#faults.get(`${from} ${to}`)?.fault);
    const peers = this.trace.lanes.filter((other) => other !== name && this.#isMember(other));
    const isCutOff = peers.length > 0 && peers.every((other) => isCut(name, other) && isCut(other, name));
    return isCutOff && this.crashed.has(name);
  }

  // Update a member's clock offset from a frame with time `t`. Members on one machine share a clock. A frame can be
  // late but never early, so the fastest frame gives the best estimate.
  syncClock(name, t) {
    const ahead = t - now();
    const isSame = (one) => Math.abs(one.ahead - ahead) < SAME_CLOCK_SECONDS;
    const clock = this.#clocks.get(name) ??
      [...this.#clocks.values()].find(isSame) ?? { ahead, best: ahead, isUsed: false };
    this.#clocks.set(name, clock);
    clock.best = Math.max(clock.best, ahead);
    if (!clock.isUsed) clock.ahead = clock.best;
  }

  // Return the time that a member's step would get now. It is later than `now()` if the first frames were slow.
  nowAt(name) {
    const clock = this.#clocks.get(name);
    return clock ? rounded(now() + clock.best - clock.ahead) : now();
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

  // Store a lane's new values. Return those that changed, or undefined if none did.
  #different(lane, values) {
    const found = Object.entries(values).filter(([name, value]) => this.#known[lane][name] !== value);
    Object.assign(this.#known[lane], values);
    return found.length ? Object.fromEntries(found) : undefined;
  }

  addFrame(name, frame) {
    if (!this.#clocks.has(name)) this.syncClock(name, frame.t);
    const lane = this.lane(name);
    const t = this.#timeOf(name, frame.t);
    if (this.#lastFrame[lane] === undefined) this.#backdateSteps(lane, t);
    if (frame.skipped) this.#skipped[lane] = t;
    if (frame.about?.begun) this.#addRestart(lane, this.#timeOf(name, frame.about.begun));
    this.#lastFrame[lane] = t;
    for (const event of frame.events ?? []) {
      if (event.fault || !this.isCrashed(name)) this.#event(lane, name, event);
    }
    const state = this.isCrashed(name) ? "down" : "up";
    const unconnected = this.#updateConnections(lane, frame.about);
    if (state === "up") for (const one of frame.messages ?? []) this.#message(lane, name, one, unconnected);
    const { sees, revision, caught_up, disk, core, begun } = frame.about ?? {};
    const entries = frame.entries ?? [];
    const add = entries.map((entry) => this.#place(entry));
    const isBeforePause = state === "up" && this.#postponePause(lane, t);
    const values = {
      ...frame.set,
      state: isBeforePause ? "paused" : state,
      ...(entries.length && { last: entries.at(-1)[0] }),
      ...(sees && { sees: sees.join(" ") }),
      ...(revision && { revision }),
      ...(disk !== undefined && { disk }),
      ...(core !== undefined && { core }),
      ...(begun && { begun: this.#timeOf(name, begun) }),
      ...(caught_up !== undefined && { withholdsLog: !caught_up }),
    };
    const known = this.#known[lane];
    const isNew = known.state !== values.state;
    const set = this.#different(lane, values);
    if (isNew && state === "down") set.seen = t;
    if (isNew) this.#reachableSince[lane] = t;
    if (isNew && this.#backlogUntil[lane] === Infinity) this.#backlogUntil[lane] = t + SAME_MOMENT_SECONDS;
    if (frame.about?.begun || frame.skipped) this.#stopAwaitingReceipts(lane);
    if (!set && !add.length) return;
    let text, weight;
    if (isNew) {
      text = state === "up" ? `is reachable: ${known.role} in term ${known.term}` : "crashes (simulated)";
      weight = 2;
    } else {
      text = this.#describe(set ?? {}, entries);
      weight = add.length || VISIBLE_CHANGES.some((name) => name in set) ? 1 : 0;
    }
    this.#add({ t, lane, text, weight, ...(set && { set }), ...(add.length && { add }) });
  }

  // A member that has sent no frame yet is marked as unreachable by this page's clock. Its first frame, of time `t`,
  // may have been in flight then. Move the mark before that frame, or the member would stay unreachable.
  #backdateSteps(lane, t) {
    const { steps } = this.trace;
    for (const step of steps.filter((one) => one.lane === lane && one.t > t)) {
      steps.splice(steps.indexOf(step), 1);
      this.#add(Object.assign(step, { t }));
    }
  }

  // Store a frame's `about`, and return the members to which the sender had no connection throughout that frame. It
  // has dropped its messages to them: they are dead, or the link is cut.
  #updateConnections(lane, about) {
    const before = this.#about[lane] ?? { members: [] };
    const after = (this.#about[lane] = { ...before, ...about });
    const lacks = ({ members, sees }, name) =>
      members.some((one) => one.name === name) && !sees.includes(name);
    return this.trace.lanes.filter((name) => lacks(before, name) && lacks(after, name));
  }

  // Hide the messages from before a member became reachable, since its receipts for them are missing. They must not
  // be matched with the receipts of later, identical messages.
  #stopAwaitingReceipts(lane) {
    const since = (this.#receiptsSince[lane] = this.#reachableSince[lane]);
    this.#hideUnmatched((one) => one.to === lane && one.sent < since);
  }

  #hideUnmatched(isUnknown) {
    for (const message of this.#sent.expire(isUnknown)) message.weight = HIDDEN;
  }

  // A restarted member talks to its peers before this page has reconnected. It must not be drawn as down then.
  #addRestart(lane, t) {
    if (this.#known[lane].state !== "down" || !(t > this.#lastFrame[lane])) return;
    const text = "restarts; its steps are missing until this page has reconnected";
    this.#add({ t, lane, text, weight: 2, set: this.#different(lane, { state: "unseen" }) });
  }

  // The reports from just before a pause arrive after it. If `t` is the time of one, move the pause behind it
  // and return true.
  #postponePause(lane, t) {
    if (this.#known[lane].state !== "paused") return false;
    const { steps } = this.trace;
    const place = steps.findLastIndex((step) => step.lane === lane && step.set?.state);
    if (t > this.#unreachableSince[lane] - SAME_MOMENT_SECONDS) return false;
    this.changed = Math.min(this.changed, place);
    const isSummary = Boolean(steps[place].add);
    if (!isSummary) this.#add(Object.assign(steps.splice(place, 1)[0], { t: rounded(t + 1e-6) }));
    return true;
  }

  #describe(set, entries) {
    const indexes = entries.map(([index]) => index);
    const parts = [];
    if (set.term) parts.push(`is in term ${set.term}`);
    if (indexes.length === 1) parts.push(`appends entry ${indexes[0]}`);
    if (indexes.length > 1) parts.push(`has entries ${indexes[0]} to ${indexes.at(-1)}`);
    if (set.durable) parts.push(`has its log on disk up to index ${set.durable}`);
    if (set.commit) parts.push(`commits up to index ${set.commit}`);
    if (set.applied) parts.push(`applies up to index ${set.applied}`);
    if (set.sees !== undefined) parts.push(`is connected to ${set.sees || "no peer"}`);
    return parts.join(", ") || "state changes";
  }

  // Return an entry's position. Index and term identify it (Log Matching, thesis Figure 3.2).
  #place(entry) {
    const key = `${entry[0]} ${entry[1]}`;
    if (!this.#places.has(key)) this.#places.set(key, this.trace.entries.push(entry) - 1);
    return this.#places.get(key);
  }

  #event(lane, name, { t, text, weight, set, rule, fault }) {
    const at = this.#timeOf(name, t);
    const different = this.#different(lane, set ?? {});
    if (fault && !this.#fault(lane, name, at, fault)) return;
    this.#add({
      t: at,
      lane,
      text,
      weight: weight ?? 1,
      ...(different && { set: different }),
      ...(rule && { rule }),
    });
  }

  // Add a send or a receipt. Both ends report a message, and their reports are matched by content.
  #message(lane, name, [at, isSent, other, kind, text, weight], unconnected) {
    const peer = this.trace.lanes.indexOf(other);
    const t = this.#timeOf(name, at);
    if (peer < 0) {
      if (!isSent) this.#skipped[lane] = t; // a member that is catching up may not know its leader's name yet
      return;
    }
    this.#postponePause(lane, t);
    const key = [isSent ? lane : peer, isSent ? peer : lane, kind, text].join(" ");
    // Heartbeats can be identical, so one missing report in a pause's backlog would shift all later arrows.
    const isBacklogHeartbeat = weight === 0 && [lane, peer].some((end) => t < this.#backlogUntil[end]);
    if (isSent) {
      const message = { from: lane, to: peer, kind, text, sent: t, weight };
      this.trace.messages.push(message);
      if (unconnected.includes(other)) return markLost(message, `${name} had no connection to ${other}`);
      const hasReceiptExpired = this.#hasExpired(peer, t); // the sender was paused before it reported
      if (isBacklogHeartbeat || hasReceiptExpired || t < this.#receiptsSince[peer]) {
        message.weight = HIDDEN;
        return;
      }
      let step = this.#arrived.take(key);
      // A receipt from before the sender's first frame belongs to an earlier, identical message.
      while (step?.t < this.#reachableSince[lane]) step = this.#arrived.take(key);
      if (step) this.#join(message, step);
      else this.#sent.put(key, message);
    } else {
      const step = this.#add({
        t,
        lane,
        text: `receives ${kind} from ${other}`,
        weight: Math.min(weight, 1),
      });
      if (isBacklogHeartbeat) return;
      const message = this.#sent.take(key);
      if (message?.weight === HIDDEN) {
        // It has waited for a paused member, and may have been pruned meanwhile.
        message.weight = weight;
        if (!this.trace.messages.includes(message)) this.trace.messages.push(message);
      }
      if (message) this.#join(message, step);
      else this.#arrived.put(key, step);
    }
  }

  #join(message, step) {
    message.arrived = Math.max(message.sent, step.t);
    step.message = this.trace.messages.lastIndexOf(message);
  }

  // Note a member's report of a fault, and return whether that is news. Either end of a link can hold its fault.
  #fault(lane, name, t, { place, fault, ends }) {
    const isLink = ends.length > 0;
    if (!ends.every((end) => this.#isMember(end))) return false;
    const key = isLink ? ends.join(" ") : `${name} ${place}`;
    const label = isLink ? ends.join("\u2192") : `${name}: ${place}`;
    if (!this.#faults.has(key)) {
      this.#faults.set(key, { ends, label, lane: isLink ? null : lane, reports: new Map() });
    }
    const { reports } = this.#faults.get(key);
    if (fault !== "it is over") reports.set(name, fault);
    else reports.delete(name);
    return this.#followReports(key, t) || (!isLink && reports.size === 0);
  }

  // Draw the fault that is in effect from time `t` on, and return whether it has changed. A cut hides any other.
  #followReports(key, t) {
    const open = this.#faults.get(key);
    const { ends, label, lane, reports, item } = open;
    const isCut = (text) => ends.length > 0 && /^cut/.test(text);
    const fault = [...reports.values()].find(isCut) ?? [...reports.values()][0];
    if (fault === undefined) this.#faults.delete(key);
    if (fault === open.fault) return false;
    if (isCut(open.fault) && !isCut(fault)) for (const end of ends) this.crashed.delete(end);
    if (item) {
      const endsWithIt = (one) => !one.open && one.begin === item.begin && t - one.end < SAME_MOMENT_SECONDS;
      Object.assign(item, { end: this.trace.cuts.find(endsWithIt)?.end ?? t, open: false });
    }
    if (fault === undefined) return true;
    const list = isCut(fault) ? this.trace.cuts : this.trace.spans;
    const begin = list.find((one) => one.open && t - one.begin < SAME_MOMENT_SECONDS)?.begin ?? t;
    const where = isCut(fault)
      ? { from: this.lane(ends[0]), to: this.lane(ends[1]) }
      : { lane, kind: "fault", text: `${label}: ${fault}` };
    Object.assign(open, { fault, item: { ...where, begin, end: t, open: true } });
    list.push(open.item);
    return true;
  }

  // Mark a member as "down", or as "paused" if its connection is still open. The page notices that late, so the
  // step is dated to the member's last frame. An "unseen" member runs, but does not report.
  markUnreachable(name, state, text) {
    const lane = this.lane(name);
    if (state !== "paused") this.#forgetFaultsOf(name);
    const set = this.#different(lane, { state });
    if (!set) return;
    if (this.#lastFrame[lane] !== undefined) set.seen = this.#lastFrame[lane];
    if (state === "down") this.#clocks.delete(name);
    if (state === "paused") {
      this.#backlogUntil[lane] = Infinity;
      this.#hideUnmatched((one) => one.to === lane && one.weight === 0);
    }
    this.#unreachableSince[lane] = now();
    const t = state === "unseen" ? now() : (this.#lastFrame[lane] ?? now());
    this.#add({ t, lane, text, weight: 2, set });
  }

  // A fault ends with its process. If only the stream has ended, the next one's first frame has the faults again.
  #forgetFaultsOf(name) {
    this.crashed.delete(name);
    for (const [key, { reports }] of this.#faults) if (reports.delete(name)) this.#followReports(key, now());
  }

  #isMember(name) {
    const lane = this.trace.lanes.indexOf(name);
    return lane >= 0 && this.#known[lane].state !== "removed";
  }

  // Record that a member has left the cluster, and with it the faults of its links. Its lane keeps its past.
  remove(name) {
    this.markUnreachable(name, "down", "has stopped");
    const lane = this.lane(name);
    const set = this.#different(lane, { state: "removed" });
    this.#add({ t: now(), lane, text: "is no longer a member", weight: 2, set });
    for (const [key, fault] of this.#faults) {
      if (!fault.ends.includes(name)) continue;
      fault.item.open = false;
      this.#faults.delete(key);
    }
  }

  // Add a request made by this page. The caller sets `outcome` and `answer` when it completes.
  addRequest(name, text) {
    const one = {
      client: "this page",
      lane: this.lane(name),
      text,
      begin: now(),
      end: null,
      outcome: "",
      answer: "",
    };
    this.trace.operations.push(one);
    return one;
  }

  // Advance the end of the document: expire unmatched messages and extend active faults.
  tick() {
    const { trace } = this;
    const t = (trace.end = now());
    for (const message of this.#sent.expire((one) => this.#isOverdue(one, t))) {
      const isLost = this.#wouldHaveReceipt(message);
      if (isLost) markLost(message, `${trace.lanes[message.to]} did not report receiving it`);
      else message.weight = HIDDEN;
    }
    for (const message of this.#sent.all()) {
      if (this.#known[message.to].state === "paused") message.weight = HIDDEN;
    }
    this.#arrived.expire((step) => this.#hasExpired(step.lane, step.t));
    for (const one of [...trace.cuts, ...trace.spans]) if (one.open) one.end = t;
  }

  // Return whether a member's receipt at time `t` is too old to be matched. This goes by the member's own frames,
  // because the browser's clock can gain on theirs.
  #hasExpired(lane, t) {
    return t < this.#lastFrame[lane] - LOST_SECONDS;
  }

  // Return whether it is too late for a message's receipt. A paused member receives its messages when it resumes.
  // The page notices a pause late, so for a member that seems up, only the time of its own frames counts.
  #isOverdue({ to, sent }, t) {
    const { state } = this.#known[to];
    if (state === "up") return this.#lastFrame[to] > Math.max(sent, this.#reachableSince[to]) + LOST_SECONDS;
    return t > sent + (state === "paused" ? KEPT_SECONDS : SAME_MOMENT_SECONDS);
  }

  // Return whether this page would have got a message's receipt, had the message arrived.
  #wouldHaveReceipt({ from, to, sent }) {
    const hasSkipped = [from, to].some((lane) => this.#skipped[lane] > sent - 1);
    return !hasSkipped && this.#known[to].state === "up" && this.#reachableSince[to] <= sent;
  }

  // Drop old steps unless they are being recorded, and return whether any were dropped. `statesAfter` comes from
  // `drawRun`. While the page `isPaused`, steps are dropped only if there are too many.
  prune(statesAfter, isPaused) {
    const { steps } = this.trace;
    const t = now();
    const tooMany = steps.length > MAX_STEPS;
    if (tooMany && this.since !== null && this.since < steps[steps.length >> 2].t) {
      this.since = steps[steps.length >> 2].t;
      this.trace.notes = ["The recording was too long, so its beginning was dropped."];
    }
    const since = Math.min(this.since ?? Infinity, tooMany ? steps[steps.length >> 2].t : t - KEPT_SECONDS);
    const tooOld = !isPaused && steps.length > 0 && steps[0].t < since - 30;
    if (!tooMany && !tooOld) return false;
    dropBefore(this.trace, since, statesAfter);
    this.#places = new Map(this.trace.entries.map(([index, term], place) => [`${index} ${term}`, place]));
    return true;
  }

  // Return a document of the recording, or of everything retained if there is no recording. It opens at step
  // number `shown`, or at the last one before it that it keeps.
  document(title, facts, statesAfter, shown) {
    const found = structuredClone({ ...this.trace, title, facts });
    const since = this.since ?? found.begin;
    const upToShown = new Set(found.steps.slice(0, shown + 1));
    dropBefore(found, since, statesAfter);
    const lastSummary = found.steps.findLastIndex((step) => step.t <= since);
    found.shown = Math.max(
      0,
      lastSummary,
      found.steps.findLastIndex((step) => upToShown.has(step)),
    );
    for (const one of [...found.cuts, ...found.spans]) delete one.open;
    return found;
  }
}

// Replace everything before `since` with one summary step per member.
function dropBefore(trace, since, statesAfter) {
  const { steps, messages, entries } = trace;
  const first = steps.findIndex((step) => step.t >= since);
  const begin = first < 0 ? steps.length : first;
  const before = begin ? statesAfter(begin - 1) : [];
  const isOldBeat = (one, t) => one.weight === 0 && t < trace.end - HEARTBEAT_KEPT_SECONDS;
  const allEntries = entries.slice();
  const places = new Map();
  const place = (number) => {
    if (!places.has(number)) places.set(number, places.size);
    return places.get(number);
  };
  const allMessages = messages.slice();
  const kept = allMessages.filter(
    (one) => one.weight >= 0 && (one.arrived ?? one.lost ?? Infinity) >= since && !isOldBeat(one, one.sent),
  );
  kept.sort((a, b) => a.sent - b.sent);
  const numbers = new Map(kept.map((one, number) => [one, number]));
  const later = steps
    .slice(begin)
    .filter(
      (step) =>
        Object.keys(step.set ?? {}).some((name) => name !== "elapsed") ||
        step.add ||
        !isOldBeat(step, step.t),
    );
  const summaries = before.flatMap(({ log, isToCome, ...set }, lane) => {
    const add = [...log]
      .sort((a, b) => a[0] - b[0])
      .slice(-KEPT_ENTRIES)
      .map(([, entry]) => place(entry));
    return set.state ? [{ t: since, lane, text: "state at the start of the recording", set, add }] : [];
  });
  for (const summary of summaries.slice(0, -1)) summary.weight = 0; // only the last one completes the cluster
  for (const step of later) {
    if (step.add) step.add = step.add.map(place);
    const message = numbers.get(allMessages[step.message]);
    if (message === undefined) delete step.message;
    else step.message = message;
  }
  const fill = (list, items) => {
    list.length = 0;
    for (const one of items) list.push(one);
  };
  fill(steps, [...summaries, ...later]);
  fill(messages, kept);
  fill(
    entries,
    [...places.keys()].map((number) => allEntries[number]),
  );
  for (const list of [trace.cuts, trace.spans]) {
    fill(
      list,
      list.filter((one) => one.open || one.end >= since),
    );
  }
  fill(
    trace.operations,
    trace.operations.filter((one) => (one.end ?? Infinity) >= since),
  );
  trace.begin = since;
}

// Return a standalone page for a document, built from the template, style and script embedded in this page.
function pageOf(document_) {
  const escaped = document_.title.replace(/[&<>"']/g, (one) => `&#${one.charCodeAt(0)};`);
  const data = JSON.stringify(document_).replace(/[<>&]/g, (one) => `\\u00${one.charCodeAt(0).toString(16)}`);
  const values = {
    TITLE: escaped,
    DATA: data,
    STYLE: at("style").textContent,
    SCRIPT: at("app").textContent,
  };
  const { frame } = JSON.parse(at("frame").textContent);
  return frame
    .split("@@")
    .map((piece, number) => (number % 2 ? values[piece] : piece))
    .join("");
}
