// Draws a viewer document; raftkv/viewer/__init__.py describes the format.

// Draw a run. The live page changes its document in place and then calls `refresh`. `onPaint` is called after
// each paint, and `onPause` when the user stops following a live run. `actions` go to `clusterView`.
function drawRun(trace, onPaint = () => {}, onPause = () => {}, actions = {}) {
  const { lanes, steps, messages, entries, failure, chapters } = trace;
  const replay = replayOf(trace);
  const { statesAfter } = replay;

  // Return, for each lane, the intervals in which its state, role and term are constant.
  function roleIntervals() {
    const found = lanes.map(() => []);
    const known = lanes.map(() => ({ state: "", role: "", term: 0 }));
    for (const step of steps) {
      const changes = step.set;
      if (!changes || !("state" in changes || "role" in changes || "term" in changes)) continue;
      const list = found[step.lane];
      const now = known[step.lane];
      Object.assign(now, {
        state: changes.state ?? now.state,
        role: changes.role ?? now.role,
        term: changes.term ?? now.term,
      });
      if (list.length) list.at(-1).end = step.t;
      list.push({ ...now, begin: step.t, end: trace.end });
    }
    return found;
  }

  let byLane;

  // ---------------------------------------------------------------- navigation

  const view = { from: trace.begin, to: trace.end };
  const MIN_SPAN_SECONDS = 0.0005;
  let current = 0;
  let stops = [];
  let following = false;
  let liveSeconds = 20; // a live run shows its last `liveSeconds`

  const minWeight = () => (at("beats").checked ? 0 : 1);
  const byChapter = () => chapters && !at("detail").checked;

  function chooseStops() {
    const ends = new Set([failure?.step, ...(chapters ?? []).map((one) => one.step)]);
    stops = [...steps.keys()].filter((i) => ends.has(i) || (!byChapter() && weight(steps[i]) >= minWeight()));
    if (!stops.length) stops = [...steps.keys()];
    at("position").max = Math.max(0, stops.length - 1);
  }

  // Return the position in `stops` of the last stop at or before step `number`.
  function stopIndex(number) {
    let low = 0;
    let high = stops.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (stops[middle] <= number) low = middle + 1;
      else high = middle;
    }
    return Math.max(0, low - 1);
  }

  // Jump to a step, and stop playing.
  function go(number) {
    if (number === undefined) return;
    stopPlaying();
    select(number);
  }

  function select(number) {
    leave();
    current = number;
    const t = steps[current].t;
    const span = view.to - view.from;
    if (t < view.from + 0.06 * span || t > view.to - 0.06 * span) show(t - span / 2, t + span / 2);
    paint();
  }

  function move(by) {
    const place = stopIndex(current);
    if (by < 0) return go(stops[stops[place] < current ? place : Math.max(0, place - 1)]);
    stopPlaying();
    advance();
  }

  function moveToKeyStep(by) {
    for (let place = stopIndex(current) + by; place >= 0 && place < stops.length; place += by) {
      if (weight(steps[stops[place]]) >= 2) return go(stops[place]);
    }
  }

  function leave() {
    if (following) onPause();
    following = false;
  }

  function show(from, to) {
    const whole = trace.end - trace.begin || 1;
    const span = Math.min(Math.max(to - from, MIN_SPAN_SECONDS), whole * 1.04);
    const middle = (from + to) / 2;
    const edge = 0.02 * whole;
    view.from = Math.max(trace.begin - edge, Math.min(middle - span / 2, trace.end + edge - span));
    view.to = view.from + span;
  }

  function zoom(factor, around) {
    if (following) {
      liveSeconds = Math.min(factor * (view.to - view.from), 3600);
      return refresh();
    }
    const share = (around - view.from) / (view.to - view.from);
    const span = (view.to - view.from) * factor;
    show(around - share * span, around + (1 - share) * span);
    paint();
  }

  // ---------------------------------------------------------------- the cluster view and playback

  // Playback is paced by steps and not by the run's clock, on which a message takes about a millisecond.
  const STEP_MILLISECONDS = 500;
  const MAX_CHAPTER_MILLISECONDS = 4000;
  const READING_MILLISECONDS = 3000;
  const LIVE_FLIGHT_MILLISECONDS = 450;
  const paintCluster = clusterViewWithoutRemoved(at("stage"), trace, actions);
  const paintReference = trace.reference && referenceView(trace.reference);
  const firstSeen = new WeakMap(); // when each live message was first drawn
  let motion = null; // the animation towards `current`: its start time in the run, its duration, and how much has passed
  let playUntil = null; // while playing: the time in the run at which to stop
  let onPlayed = null; // called when playback reaches `playUntil`
  let frameRequested = false;

  // Show a second run below this one. Return a function that paints it at the same point of the same chapter, and
  // returns the span of log indexes that both runs show.
  function referenceView(reference) {
    const own = replayOf(reference);
    const paintOwn = clusterView(at("reference"), reference);
    const endOf = (run, chapter) => (chapter < 0 ? run.begin : run.steps[run.chapters[chapter].step].t);
    at("stage").append(make("h2", "", "Your code"));
    at("reference").append(make("h2", "", "Reference solution"));
    at("reference").hidden = false;
    document.body.classList.add("compared");
    return (t, states, offence) => {
      const chapter = Math.min(
        reference.chapters.length - 1,
        chapters.filter((one) => steps[one.step].t < t).length,
      );
      const share = (t - endOf(trace, chapter - 1)) / (endOf(trace, chapter) - endOf(trace, chapter - 1));
      const chapterBegin = endOf(reference, chapter - 1);
      const chapterEnd = endOf(reference, chapter);
      const time = share >= 1 ? chapterEnd : chapterBegin * (1 - share) + chapterEnd * share;
      const ownStates = own.statesAfter(own.stepAt(time, reference.chapters[chapter].step));
      const span = logSpan([...states, ...ownStates], offence);
      paintOwn(ownStates, time, own.flightsAt(time, minWeight()), undefined, span);
      return span;
    };
  }

  // Animate to the next stop. Return whether there is one.
  function advance() {
    const next = stops.find((i) => i > current);
    if (next === undefined) return false;
    const duration = byChapter()
      ? clamp((next - current) * 160, STEP_MILLISECONDS, MAX_CHAPTER_MILLISECONDS)
      : STEP_MILLISECONDS;
    motion = { from: steps[current].t, duration, passed: 0, clock: performance.now() };
    select(next);
    return true;
  }

  function stopPlaying() {
    motion = playUntil = onPlayed = null;
    paint();
  }

  // Start playing, or freeze the animation where it is.
  function togglePlay(until = Infinity) {
    if (playUntil !== null) {
      playUntil = onPlayed = null;
      if (motion) motion.clock = null;
    } else {
      if (!motion && current >= stops.at(-1) && !following) select(stops[0]);
      playUntil = until;
      if (motion) motion.clock = performance.now();
      else if (!advance()) playUntil = null;
    }
    paint();
  }

  // Move the animation on, and return the time in the run that it shows.
  function animate() {
    if (!motion) return steps[current].t;
    if (motion.clock !== null) {
      motion.passed += (performance.now() - motion.clock) * Number(at("speed").value);
      motion.clock = performance.now();
    }
    const share = matchMedia("(prefers-reduced-motion: reduce)").matches
      ? 1
      : motion.passed / motion.duration;
    const t = share >= 1 ? steps[current].t : motion.from + share * (steps[current].t - motion.from);
    if (
      motion.clock !== null &&
      motion.passed >= motion.duration + (playUntil !== null && byChapter() ? READING_MILLISECONDS : 0)
    ) {
      if (playUntil === null || steps[current].t >= playUntil || !advance()) {
        const then = onPlayed;
        stopPlaying();
        then?.();
      }
    }
    return t;
  }

  // A live message has arrived before the page learns of it. Show it afterwards in slow motion, and its reply next.
  function liveFlights() {
    const clock = performance.now();
    const flights = [];
    for (let i = messages.length - 1; i >= 0 && messages[i].sent > trace.end - 1.5; i--) {
      const one = messages[i];
      if (weight(one) < minWeight()) continue;
      if (!firstSeen.has(one)) firstSeen.set(one, clock + (isReply(one) ? LIVE_FLIGHT_MILLISECONDS : 0));
      const share = (clock - firstSeen.get(one)) / LIVE_FLIGHT_MILLISECONDS;
      if (share < 1) flights.unshift([one, share * (one.arrived === undefined ? 0.4 : 1)]);
    }
    return flights;
  }

  // Paint the cluster view, and keep repainting it while anything moves.
  function paintStage() {
    let isMoving;
    if (following) {
      const flights = liveFlights();
      paintCluster(
        statesAfter(steps.length - 1),
        trace.end,
        flights.filter(([, share]) => share >= 0),
      );
      isMoving = flights.length > 0;
    } else {
      const t = animate();
      const number = replay.stepAt(t, current);
      const received = number === current ? messages[steps[current].message] : undefined;
      const offence =
        number === failure?.step
          ? { lane: failure.lane ?? steps[number].lane, index: failure.index }
          : undefined;
      const states = statesAfter(number);
      paintCluster(
        states,
        t,
        replay.flightsAt(t, minWeight(), received),
        offence,
        paintReference?.(t, states, offence),
      );
      isMoving = Boolean(motion) && motion.clock !== null;
    }
    at("cluster").dataset.moving = isMoving;
    if (!isMoving || frameRequested) return;
    frameRequested = true;
    requestAnimationFrame(() => {
      frameRequested = false;
      paintStage();
    });
  }

  function writeCaption() {
    const step = steps[current];
    const chapter = chapters?.findIndex((one) => one.step >= current) ?? -1;
    const isNarrated = chapter >= 0 && byChapter();
    at("caption-count").textContent =
      chapter >= 0 ? `step ${chapter + 1} of ${chapters.length}` : `${step.t.toFixed(3)} s`;
    at("caption-text").textContent = at("caption-text").title = isNarrated
      ? chapters[chapter].text
      : memberPrefix(step) + step.text;
    if (chapter >= 0) document.body.dataset.chapter = chapter + 1;
    at("caption").setAttribute("aria-live", isNarrated ? "polite" : "off");
    at("play").textContent = playUntil === null ? "play" : "pause";
  }

  // ---------------------------------------------------------------- the space-time diagram

  const svg = at("picture");
  const GUTTER = 92;
  const AXIS = 20;
  const ROW = 14;
  const MAX_MESSAGES = 1200;
  const MAX_DOTS = 1500;
  const MAX_FAULT_ROWS = 5;
  let laneHeight;
  let width = 800;

  const x = (t) => GUTTER + ((t - view.from) / (view.to - view.from)) * (width - GUTTER);
  const y = (lane) => AXIS + laneHeight * (lane + 0.5);
  const isVisible = (begin, end) => begin <= view.to && end >= view.from;

  function box(begin, end, top, height, kind, title) {
    const left = Math.max(GUTTER - 2, x(begin));
    const right = Math.min(width + 2, x(end));
    return draw(
      "rect",
      { x: left, y: top, width: Math.max(1.5, right - left), height, class: kind },
      undefined,
      title,
    );
  }

  function ticks() {
    const wanted = ((view.to - view.from) / (width - GUTTER)) * 90;
    const power = 10 ** Math.floor(Math.log10(wanted));
    const step = [1, 2, 5, 10].map((one) => one * power).find((one) => one >= wanted);
    const digits = Math.max(0, -Math.floor(Math.log10(step) + 1e-9));
    const found = [];
    for (let i = Math.ceil(view.from / step); i * step <= view.to; i++) {
      found.push([i * step, `${(i * step).toFixed(digits)} s`]);
    }
    return found;
  }

  function drawAxis(into, height) {
    for (const [t, label] of ticks()) {
      into.push(line(x(t), AXIS - 4, x(t), height, "grid"));
      into.push(draw("text", { x: x(t) + 2, y: 11, class: "tick" }, label));
    }
  }

  function drawLane(into, lane) {
    into.push(line(GUTTER, y(lane), width, y(lane), "lane"));
    for (const one of byLane[lane]) {
      if (!isVisible(one.begin, one.end)) continue;
      const what = one.state === "up" ? one.role || "down" : one.state;
      const title = `${lanes[lane]}: ${what}${one.term ? `, term ${one.term}` : ""}`;
      into.push(box(one.begin, one.end, y(lane) - 6, 12, `role ${what}`, title));
      if (!one.term) continue;
      into.push(box(one.begin, one.end, y(lane) + 7, 5, termClass(one.term), title));
      const pixels = Math.min(width, x(one.end)) - Math.max(GUTTER, x(one.begin));
      if (pixels > 44) {
        into.push(
          draw(
            "text",
            { x: Math.max(GUTTER, x(one.begin)) + 2, y: y(lane) + 22, class: "dim" },
            `term ${one.term}`,
          ),
        );
      }
    }
  }

  function arrowHead(x1, y1, x2, y2) {
    const angle = Math.atan2(y2 - y1, x2 - x1);
    const length = 6;
    const side = (turn) =>
      `M${x2} ${y2}L${x2 - length * Math.cos(angle + turn)} ${y2 - length * Math.sin(angle + turn)}`;
    return side(0.4) + side(-0.4);
  }

  function drawMessage(into, message, isCurrent) {
    const down = message.to > message.from ? 1 : -1;
    const x1 = x(message.sent);
    const y1 = y(message.from) + 6 * down;
    const kinds = ["message", family(message)];
    let x2 = x(message.arrived ?? message.lost ?? trace.end);
    let y2 = y(message.to) - 6 * down;
    if (message.arrived === undefined) {
      y2 = y1 + laneHeight * 0.4 * down; // stop before the next lane, which may not be the target
      x2 = message.lost === undefined ? x2 : Math.max(x1 + 8, (x1 + x2) / 2);
      kinds.push(message.lost === undefined ? "open" : "lost");
    }
    if (isCurrent) kinds.push("current");
    const head = message.arrived === undefined ? "" : arrowHead(x1, y1, x2, y2);
    into.push(
      draw(
        "path",
        { d: `M${x1} ${y1}L${x2} ${y2}${head}`, class: kinds.join(" ") },
        undefined,
        messageText(message),
      ),
    );
    if (message.lost !== undefined) {
      into.push(draw("path", { d: `M${x2 - 4} ${y2 - 4}l8 8m0 -8l-8 8`, class: "cross" }));
    }
  }

  function drawMessages(into) {
    let seen = messages.filter(
      (one) => isVisible(one.sent, one.arrived ?? one.lost ?? trace.end) && weight(one) >= minWeight(),
    );
    let hint = "";
    if (seen.length > MAX_MESSAGES) {
      const important = seen.filter((one) => weight(one) >= 2);
      hint = `${seen.length - important.length} more messages: zoom in to see them (+)`;
      seen = important.slice(0, MAX_MESSAGES);
    }
    const mine = messages[steps[current].message];
    for (const one of seen) if (one !== mine) drawMessage(into, one, false);
    if (mine) drawMessage(into, mine, true);
    at("hint").textContent = hint;
  }

  function drawDots(into) {
    const seen = (byChapter() ? [...steps.keys()] : stops).filter(
      (i) => steps[i].lane !== null && weight(steps[i]) >= minWeight() && isVisible(steps[i].t, steps[i].t),
    );
    const few = seen.length > MAX_DOTS ? seen.filter((i) => weight(steps[i]) >= 2) : seen;
    for (const i of few) {
      const big = weight(steps[i]) >= 2;
      into.push(
        draw("circle", {
          cx: x(steps[i].t),
          cy: y(steps[i].lane),
          r: big ? 3.2 : 1.8,
          class: big ? "dot big" : "dot",
        }),
      );
    }
  }

  // Assign each bar a row, using as few rows as possible without overlaps.
  function rowsOf(bars) {
    const ends = [];
    return bars.map((bar) => {
      let row = ends.findIndex((end) => end <= bar.begin);
      if (row < 0) row = ends.length;
      ends[row] = bar.end;
      return { ...bar, row };
    });
  }

  // Return the fault bars. Links that are cut for the same interval share one bar.
  function faultBars() {
    const together = new Map();
    for (const cut of trace.cuts) {
      const key = `${cut.begin} ${cut.end}`;
      if (!together.has(key)) together.set(key, { begin: cut.begin, end: cut.end, links: [] });
      together.get(key).links.push([cut.from, cut.to]);
    }
    const cuts = [...together.values()].map((one) => ({ ...one, text: `cut: ${linksText(one.links)}` }));
    return rowsOf([...cuts, ...trace.spans].sort((a, b) => a.begin - b.begin));
  }

  function linksText(links) {
    const isCut = (from, to) => links.some((one) => one[0] === from && one[1] === to);
    return links
      .filter(([from, to]) => from < to || !isCut(to, from))
      .map(([from, to]) => `${lanes[from]}${isCut(to, from) ? "\u21ce" : "\u219b"}${lanes[to]}`)
      .join(" ");
  }

  let bars, faultRows, clients, faultsTop, clientsTop, height;

  function measure() {
    byLane = roleIntervals();
    laneHeight = lanes.length > 5 ? 46 : 60;
    bars = faultBars();
    faultRows = Math.min(MAX_FAULT_ROWS, Math.max(0, ...bars.map((bar) => bar.row + 1)));
    clients = [...new Set(trace.operations.map((one) => one.client))].sort((a, b) =>
      a.localeCompare(b, "en", { numeric: true }),
    );
    faultsTop = AXIS + lanes.length * laneHeight + 4;
    clientsTop = faultsTop + faultRows * ROW + (faultRows ? 6 : 0);
    height = clientsTop + clients.length * ROW + 6;
  }

  function drawBar(into, bar, top, kind, text, title) {
    into.push(box(bar.begin, bar.end ?? trace.end, top, ROW - 3, kind, title));
    const left = Math.max(GUTTER, x(bar.begin));
    const pixels = Math.min(width, x(bar.end ?? trace.end)) - left;
    const limit = Math.floor(pixels / 6.2);
    if (limit >= 3) into.push(draw("text", { x: left + 3, y: top + 9 }, clipped(text, limit)));
  }

  function drawFaults(into) {
    for (const bar of bars) {
      if (bar.row < MAX_FAULT_ROWS && isVisible(bar.begin, bar.end)) {
        drawBar(into, bar, faultsTop + bar.row * ROW, "fault", bar.text, bar.text);
      }
    }
  }

  function requestText(one) {
    const outcome = one.outcome === "ok" ? one.answer : one.outcome || "in flight";
    return `${one.text} \u2192 ${outcome}`;
  }

  function drawRequests(into) {
    for (const one of trace.operations) {
      if (!isVisible(one.begin, one.end ?? trace.end)) continue;
      const top = clientsTop + clients.indexOf(one.client) * ROW;
      drawBar(
        into,
        one,
        top,
        one.outcome || "pending",
        requestText(one),
        `${one.client} via ${lanes[one.lane]}: ${requestText(one)}`,
      );
    }
  }

  function drawGutter(into, states) {
    into.push(draw("rect", { x: 0, y: 0, width: GUTTER - 2, height, class: "gutter" }));
    lanes.forEach((name, lane) => {
      const state = states[lane];
      const what = roleText(state);
      into.push(draw("text", { x: 2, y: y(lane) - 2, class: "name" }, clipped(name, 11)));
      into.push(draw("text", { x: 2, y: y(lane) + 12, class: "dim" }, clipped(what, 14)));
      if (state.term) into.push(draw("text", { x: 2, y: y(lane) + 24, class: "dim" }, `term ${state.term}`));
    });
    if (faultRows) into.push(draw("text", { x: 2, y: faultsTop + 9, class: "dim" }, "faults"));
    clients.forEach((client, row) =>
      into.push(draw("text", { x: 2, y: clientsTop + row * ROW + 9, class: "dim" }, clipped(client, 14))),
    );
  }

  function drawCursor(into) {
    if (failure) {
      const step = steps[failure.step];
      const left = x(step.t);
      into.push(line(left, 14, left, height, "failure"));
      const flip = left > width - 130;
      into.push(
        draw(
          "text",
          { x: left + (flip ? -4 : 4), y: AXIS + 8, class: "alarm", "text-anchor": flip ? "end" : "start" },
          failure.rule ? "invariant violated" : "check failed",
        ),
      );
      if (step.lane !== null) {
        into.push(draw("circle", { cx: left, cy: y(step.lane), r: 11, class: "ring failure" }));
      }
    }
    const { t, lane } = steps[current];
    into.push(line(x(t), 14, x(t), height, "cursor"));
    if (lane !== null) into.push(draw("circle", { cx: x(t), cy: y(lane), r: 7, class: "ring" }));
  }

  function drawPicture(states) {
    width = Math.max(320, svg.clientWidth || svg.parentElement.clientWidth);
    svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
    svg.setAttribute("height", height);
    const drawn = [];
    drawAxis(drawn, height);
    lanes.forEach((_, lane) => drawLane(drawn, lane));
    drawFaults(drawn);
    drawRequests(drawn);
    drawMessages(drawn);
    drawDots(drawn);
    drawCursor(drawn);
    drawGutter(drawn, states);
    svg.replaceChildren(...drawn);
  }

  // ---------------------------------------------------------------- texts and tables

  const memberPrefix = (step) => (step.lane === null ? "" : `${lanes[step.lane]} `);
  const seconds = (t) => `${t.toFixed(6)} s`;

  function messageText(message) {
    let fate = "in flight";
    if (message.arrived !== undefined) fate = `arrived ${seconds(message.arrived)}`;
    else if (message.lost !== undefined) fate = `lost: ${message.why}`;
    return `${message.kind} ${lanes[message.from]} \u2192 ${lanes[message.to]}, sent ${seconds(message.sent)}, ${fate}: ${message.text}`;
  }

  function changeTexts(step, before) {
    if (step.lane === null) return [];
    const old = before[step.lane];
    const changes = Object.entries(step.set ?? {})
      .filter(([name]) => !["progress", "elapsed", "timeout"].includes(name))
      .map(([name, value]) => `${name} ${old[name] || "\u2013"} \u2192 ${value || "\u2013"}`);
    const added = (step.add ?? []).map((entry) => indexOfEntry(entries[entry]));
    if (added.length) {
      changes.push(added.length > 1 ? `entries ${added[0]}\u2013${added.at(-1)}` : `entry ${added[0]}`);
    }
    return changes;
  }

  function writeStep(before) {
    const step = steps[current];
    const failed = current === failure?.step;
    at("where").textContent = `Step ${current + 1} of ${steps.length}, ${seconds(step.t)}`;
    at("what").textContent =
      memberPrefix(step) +
      step.text +
      (failed && failure.rule ? ` \u2013 violates ${failure.source}: ${failure.rule}` : "");
    at("what").className = failed ? "failed" : "";
    at("where").parentElement.setAttribute("aria-live", following ? "off" : "polite");
    at("carried").textContent = step.message === undefined ? "" : messageText(messages[step.message]);
    at("rule").textContent = ruleOf(step);
    at("changes").replaceChildren(...changeTexts(step, before).map((text) => make("li", "", text)));
  }

  function writeAround() {
    const place = stopIndex(current);
    const rows = [];
    for (let i = Math.max(0, place - 7); i <= Math.min(stops.length - 1, place + 7); i++) {
      const number = stops[i];
      const step = steps[number];
      let kind = weight(step) >= 2 ? "big" : "";
      if (number === failure?.step) kind = "failed";
      const button = make("button", kind, `${step.t.toFixed(4)} ${memberPrefix(step)}${step.text}`);
      button.title = step.text;
      button.tabIndex = -1;
      if (number === current) button.setAttribute("aria-current", "step");
      button.addEventListener("click", () => go(number));
      rows.push(make("li", "", button));
    }
    at("around").replaceChildren(...rows);
  }

  function laneHead(lane, state) {
    const what = roleText(state);
    const chip = make("span", `chip ${state.state === "up" ? state.role : state.state}`);
    const detail = `term ${state.term}, vote ${state.vote || "\u2013"}, follows ${state.leader || "\u2013"}`;
    const marks =
      `commit ${state.commit}, applied ${state.applied}, on disk ${state.durable}` +
      (state.snapshot ? `, snapshot ${state.snapshot}` : "");
    const known = [state.term > 0 && detail, state.hasLog ? marks : "log not visible"].filter(Boolean);
    return make(
      "th",
      state.state === "up" ? "" : "off",
      chip,
      `${lanes[lane]} ${what}`,
      ...known.map((text) => make("small", "", text)),
    );
  }

  function cell(state, index, changed) {
    if (index > state.last) return make("td", "");
    if (index < state.first) {
      return make("td", "gone", index <= state.snapshot ? "in the snapshot" : "compacted");
    }
    const entry = entries[state.log.get(index)];
    if (!entry) return make("td", "gone", "not recorded");
    const [, term, kind, text] = entry;
    const kinds = ["entry", termClass(term)];
    if (index <= state.commit) kinds.push("committed");
    if (changed.has(state.log.get(index))) kinds.push("changed");
    if (state.state !== "up") kinds.push("off");
    const marks =
      (index <= state.applied ? "\u2713" : "") +
      (index > state.durable ? "~" : "") +
      (index === state.snapshot ? "S" : "");
    const found = make("td", kinds.join(" "), make("b", "", String(term)));
    if (marks) found.append(make("em", "", marks));
    if (kind !== "command") found.append(make("em", "", kind));
    found.append(text);
    found.title = `index ${index}, term ${term}, ${kind}${text ? `: ${text}` : ""}`;
    return found;
  }

  const MAX_ROWS = 120;
  const MAX_LIVE_ROWS = 40;

  function writeLogs(states) {
    const step = steps[current];
    const changed = new Set(step.add ?? []);
    const last = Math.max(0, ...states.map((one) => one.last));
    const low = Math.max(
      1,
      last - (following ? MAX_LIVE_ROWS : MAX_ROWS) + 1,
      Math.min(...states.filter((one) => one.last).map((one) => one.commit), last) - 20,
    );
    const head = make(
      "thead",
      "",
      make("tr", "", make("th", "index", "index"), ...states.map((state, lane) => laneHead(lane, state))),
    );
    const body = make("tbody", "");
    for (let index = last; index >= low; index--) {
      const held = new Set(
        states.filter((one) => index <= one.last && index >= one.first).map((one) => one.log.get(index)),
      );
      const cells = states.map((state, lane) => cell(state, index, lane === step.lane ? changed : new Set()));
      body.append(
        make(
          "tr",
          held.size > 1 ? "differs" : "",
          make("th", "index", held.size > 1 ? `\u2260 ${index}` : String(index)),
          ...cells,
        ),
      );
    }
    if (low > 1) body.append(make("tr", "", make("th", "index", "\u2026")));
    at("log").replaceChildren(head, body);
    at("log").style.minWidth = `${48 + lanes.length * 108}px`;
  }

  function writeClients() {
    const t = steps[current].t;
    const rows = [];
    for (const client of clients) {
      const begun = trace.operations.filter((one) => one.client === client && one.begin <= t);
      const one = begun.at(-1);
      if (!one) continue;
      const ended = one.end !== null && one.end <= t;
      const outcome = ended ? one.outcome : "pending";
      rows.push(
        make(
          "tr",
          "",
          make("th", "", client),
          make("td", "", `via ${lanes[one.lane]}`),
          make("td", "", one.text),
          make("td", `outcome-${outcome}`, outcome),
          make("td", "", ended ? one.answer : ""),
          make("td", "", `since ${seconds(ended ? one.end : one.begin)}`),
        ),
      );
    }
    at("requests").replaceChildren(make("tbody", "", ...rows));
    at("clients").hidden = !clients.length;
  }

  // The Raft rule behind each message type, with its section in the thesis.
  const RULES = [
    [/PreVote/, "\u00a79.6: a member that cannot win does not disrupt the cluster with a new term."],
    [
      /^RequestVote/,
      "\u00a73.4: a member votes once per term, for the first candidate whose log is at least as up to date (\u00a73.6.1).",
    ],
    [
      /^AppendEntriesReply/,
      "\u00a73.5: an entry of the leader's term is committed once a majority has stored it (\u00a73.6.2).",
    ],
    [/^AppendEntries/, "\u00a73.5: a follower accepts entries only if the preceding entry matches its log."],
    [
      /^Heartbeat/,
      "\u00a73.4: heartbeats reset the election timer; \u00a76.4: the replies confirm leadership.",
    ],
    [/^ReadIndex/, "\u00a76.4: a read is served once everything committed before the request is applied."],
    [/^Forward/, "\u00a76.2: a follower forwards client requests to the leader."],
    [
      /^InstallSnapshot/,
      "\u00a75.3: a follower that needs compacted entries receives the leader's snapshot.",
    ],
    [/^TimeoutNow/, "\u00a73.10: leadership is transferred to a member whose log is up to date."],
  ];

  function ruleOf(step) {
    if (step.rule) return step.rule;
    const message = messages[step.message];
    return message ? (RULES.find(([kind]) => kind.test(message.kind))?.[1] ?? "") : "";
  }

  // Call `write` only if `key` has changed, because a live run is repainted ten times a second.
  const written = new Map();
  function writeIfNew(write, key, ...values) {
    if (written.get(write) === key) return;
    written.set(write, key);
    write(...values);
  }

  let paintScheduled = false;

  // Schedule a paint, at most one per animation frame.
  function paint() {
    if (paintScheduled) return;
    paintScheduled = true;
    requestAnimationFrame(() => {
      paintScheduled = false;
      paintNow();
    });
  }

  function paintNow() {
    if (!steps.length) return;
    const before = statesAfter(current - 1);
    const states = statesAfter(following ? steps.length - 1 : current);
    writeCaption();
    drawPicture(states);
    writeStep(before);
    writeIfNew(writeAround, [current, stops.length, stops.at(-1), steps[current].t].join(" "));
    const shown = states.map(({ log, sees, revision, elapsed, timeout, ...values }) => values);
    writeIfNew(writeLogs, JSON.stringify([current, following, shown]), states);
    writeClients();
    at("position").value = stopIndex(current);
    at("position").setAttribute("aria-valuetext", `step ${current + 1}`);
    document.body.dataset.step = current;
    onPaint(states, steps[current]);
    paintStage();
  }

  // ---------------------------------------------------------------- live runs

  // Update the view after the steps from number `from` on have changed. `shown` is the current step's new number.
  function refresh(from = Infinity, shown = current) {
    replay.invalidate(from);
    measure();
    chooseStops();
    current = Math.max(0, following ? (stops.at(-1) ?? 0) : shown);
    if (following) show(trace.end - liveSeconds, trace.end);
    paint();
  }

  // Play the steps between two times, and call `then` unless the user interrupts that.
  function playBetween(begin, end, then) {
    go(stops[stopIndex(replay.stepAt(begin, steps.length - 1))]);
    togglePlay(Math.min(end, steps[stops[stopIndex(replay.stepAt(end, steps.length - 1))]].t));
    onPlayed = then;
  }

  function follow() {
    stopPlaying();
    following = true;
    refresh();
  }

  // ---------------------------------------------------------------- static parts and input

  const MAX_DETAIL_CHARS = 280; // a longer text is folded, to keep the cluster view on the first screen

  function writeHead() {
    at("title").textContent = trace.title;
    at("facts").textContent = trace.facts.map(([label, text]) => `${label}: ${text}`).join(" \u00b7 ");
    at("notes").replaceChildren(...trace.notes.map((note) => make("li", "", note)));
    if (trace.checked === false) return;
    at("verdict").className = failure ? "failed" : "";
    if (!failure) return at("verdict").append(make("strong", "", "No check failed."));
    at("facts").prepend(
      [
        failure.rule ? `${failure.check} (${failure.source})` : failure.headline && failure.check,
        trace.facts.length && " ",
      ]
        .filter(Boolean)
        .join(" \u00b7"),
    );
    at("verdict").append(
      make(
        "p",
        "",
        make(
          "strong",
          "",
          failure.rule ? `Violated: ${failure.rule}` : (failure.headline ?? `Failed: ${failure.check}.`),
        ),
      ),
      failure.expected ? make("p", "", `Expected: ${failure.expected}`) : "",
      make("p", "", `Got: ${clipped(failure.detail, MAX_DETAIL_CHARS)}`),
    );
    if (failure.place) {
      at("verdict").append(
        make("p", "", `Look at ${failure.place} `, failure.code ? make("code", "", failure.code) : ""),
      );
    }
    if (failure.detail.length > MAX_DETAIL_CHARS) {
      at("verdict").append(make("details", "", make("summary", "", "full text"), failure.detail));
    }
    at("failing").hidden = false;
  }

  function writeLegend() {
    const items = [
      ["leader", "leader"],
      ["candidate", "candidate"],
      ["pre-candidate", "pre-candidate"],
      ["follower", "follower"],
      ["paused", "paused"],
      ["down", "down"],
      ["stroke append", "entries"],
      ["stroke vote", "votes"],
      ["stroke read", "reads and forwarded writes"],
      ["stroke snap", "snapshot"],
      ["stroke beat", "heartbeat"],
    ].map(([kind, text]) => make("li", "", make("i", kind), text));
    for (const text of [
      "strip below a lane: term",
      "red cross: lost",
      "large dot: role change, crash or fault",
      "a request's bar: green frame = succeeded, dashed frame = failed, yellow fill = outcome unknown",
    ]) {
      items.push(make("li", "", text));
    }
    at("legend").replaceChildren(...items);
    at("log-legend").textContent =
      "Number and colour: term. Frame: solid = committed here, dashed = not. " +
      "\u2713 applied, ~ not on disk yet, S the snapshot ends here, \u2260 logs differ at this index, bright frame: new in this step.";
  }

  const darkRules = [...document.styleSheets]
    .flatMap((sheet) => [...sheet.cssRules])
    .filter((rule) => rule.media?.mediaText.includes("dark"));
  let isDark = matchMedia("(prefers-color-scheme: dark)").matches;

  function toggleTheme() {
    isDark = !isDark;
    for (const rule of darkRules) rule.media.mediaText = isDark ? "all" : "not all";
    document.documentElement.style.colorScheme = isDark ? "dark" : "light";
  }

  const KEYS = {
    p: () => togglePlay(),
    d: toggleTheme,
    ...(at("trace") && { " ": () => togglePlay() }),
    ArrowLeft: () => move(-1),
    ArrowRight: () => move(1),
    PageUp: () => moveToKeyStep(-1),
    PageDown: () => moveToKeyStep(1),
    Home: () => go(stops[0]),
    End: () => go(stops.at(-1)),
    f: () => go(failure?.step),
    "+": () => zoom(0.5, steps[current].t),
    "=": () => zoom(0.5, steps[current].t),
    "-": () => zoom(2, steps[current].t),
    0: () => {
      leave();
      show(trace.begin, trace.end);
      paint();
    },
  };

  function listenToKeys() {
    document.addEventListener("keydown", (event) => {
      const action = KEYS[event.key];
      const writes = event.target.matches?.(
        "input:not([type=range], [type=checkbox]), select, textarea, dialog *",
      );
      const presses = event.key === " " && event.target.matches?.("button, input, summary, a");
      if (!action || writes || presses || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      action();
    });
    const buttons = {
      play: "p",
      theme: "d",
      first: "Home",
      "previous-big": "PageUp",
      previous: "ArrowLeft",
      next: "ArrowRight",
      "next-big": "PageDown",
      last: "End",
      failing: "f",
      out: "-",
      in: "+",
      all: "0",
    };
    for (const [id, key] of Object.entries(buttons)) at(id).addEventListener("click", KEYS[key]);
    at("position").addEventListener("input", (event) => go(stops[Number(event.target.value)]));
    for (const id of ["beats", "detail"]) {
      at(id).addEventListener("change", () => {
        chooseStops();
        paint();
      });
    }
  }

  function nearest(event) {
    const frame = svg.getBoundingClientRect();
    const left = event.clientX - frame.left;
    const top = event.clientY - frame.top;
    let best;
    let closest = Infinity;
    for (const i of stops) {
      const { t, lane } = steps[i];
      if (!isVisible(t, t)) continue;
      const distance = Math.hypot(x(t) - left, lane === null ? 40 : (y(lane) - top) * 0.7);
      if (distance < closest) [best, closest] = [i, distance];
    }
    return best;
  }

  function listenToPointer() {
    let drag = null;
    const timeOf = (pixels) => (pixels / (width - GUTTER)) * (view.to - view.from);
    svg.addEventListener(
      "wheel",
      (event) => {
        event.preventDefault();
        if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
          leave();
          const by = timeOf(event.deltaX || event.deltaY);
          show(view.from + by, view.to + by);
          return paint();
        }
        zoom(
          1.0015 ** event.deltaY,
          view.from + timeOf(event.clientX - svg.getBoundingClientRect().left - GUTTER),
        );
      },
      { passive: false },
    );
    svg.addEventListener("pointerdown", (event) => {
      drag = { x: event.clientX, from: view.from, to: view.to, moved: false };
      svg.setPointerCapture(event.pointerId);
    });
    svg.addEventListener("pointermove", (event) => {
      if (!drag || (!drag.moved && Math.abs(event.clientX - drag.x) < 4)) return;
      drag.moved = true;
      leave();
      const by = timeOf(drag.x - event.clientX);
      show(drag.from + by, drag.to + by);
      paint();
    });
    svg.addEventListener("pointerup", (event) => {
      if (drag && !drag.moved) go(nearest(event));
      drag = null;
    });
    svg.addEventListener("pointercancel", () => {
      drag = null;
    });
  }

  // Open at the failing step and the steps just before it. If nothing failed, show the whole run and open at
  // the first chapter or the first election.
  function begin() {
    measure();
    chooseStops();
    if (failure) {
      const place = stopIndex(failure.step);
      const t = steps[failure.step].t;
      const span = Math.min(0.5, Math.max(0.03, t - steps[stops[Math.max(0, place - 25)]].t));
      current = failure.step;
      show(t - span, t + span / 8);
    } else {
      current =
        chapters?.[0].step ??
        Math.max(
          0,
          steps.findIndex((step) => step.set?.role === "leader"),
        );
      show(trace.begin, trace.end);
    }
  }

  if (at("trace")) writeHead();
  at("detail-label").hidden = !chapters;
  document.body.classList.toggle("failing", Boolean(failure));
  document.body.classList.toggle("narrated", Boolean(chapters) && !failure);
  writeClusterLegend(at("cluster"), {
    hasOffence: Boolean(failure?.index),
    hasInternal: !chapters,
    hasPreVote: !chapters || messages.some((one) => /PreVote/.test(one.kind)),
  });
  writeLegend();
  listenToKeys();
  listenToPointer();
  begin();
  paintNow();
  window.addEventListener("resize", paint);
  // In a frame, this script can run before the page has a size, and no resize event follows.
  new ResizeObserver(paint).observe(at("cluster"));
  return { refresh, follow, leave, playBetween, statesAfter, shown: () => current };
}

if (at("trace")) drawRun(JSON.parse(at("trace").textContent));
