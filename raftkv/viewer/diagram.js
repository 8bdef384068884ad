// The space-time diagram: a lane for each member, an arrow for each message, and bars for faults and requests.

const MAX_MESSAGES = 1200;
const MAX_DOTS = 1500;
const MIN_TICK_PIXELS = 90;

function arrowHead(x1, y1, x2, y2) {
  const angle = Math.atan2(y2 - y1, x2 - x1);
  const length = 6;
  const side = (turn) =>
    `M${x2} ${y2}L${x2 - length * Math.cos(angle + turn)} ${y2 - length * Math.sin(angle + turn)}`;
  return side(0.4) + side(-0.4);
}

function requestText(one) {
  const outcome = one.answer || one.outcome || "in flight";
  return `${one.text} \u2192 ${outcome}`;
}

function writeDiagramLegend() {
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
}

// Call `measure` whenever the document has changed, and before the first paint.
function diagramPanel(trace, cursor) {
  const { lanes, steps, messages, failure } = trace;
  const { view } = cursor;
  const svg = at("picture");
  let layout;
  let width = 800;

  const x = (t) => GUTTER + ((t - view.from) / (view.to - view.from)) * (width - GUTTER);
  const y = (lane) => AXIS + layout.laneHeight * (lane + 0.5);
  const isVisible = (begin, end) => begin <= view.to && end >= view.from;

  const timeOf = (pixels) => (pixels / (width - GUTTER)) * (view.to - view.from);

  function measure() {
    layout = diagramLayout(trace);
  }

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

  // Return a tick at the beginning of each chapter that has room for one.
  function chapterTicks() {
    const found = [];
    let begin = trace.begin;
    for (const [number, chapter] of trace.chapters.entries()) {
      const hasRoom = !found.length || begin - found.at(-1)[0] >= timeOf(MIN_TICK_PIXELS);
      if (hasRoom && isVisible(begin, begin)) found.push([begin, `step ${number + 1}`]);
      begin = steps[chapter.step].t;
    }
    return found;
  }

  function timeTicks() {
    const wanted = timeOf(MIN_TICK_PIXELS);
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
    for (const [t, label] of isTimed(trace) ? timeTicks() : chapterTicks()) {
      into.push(line(x(t), AXIS - 4, x(t), height, "grid"));
      into.push(draw("text", { x: x(t) + 2, y: 11, class: "tick" }, label));
    }
  }

  function drawLane(into, lane) {
    into.push(line(GUTTER, y(lane), width, y(lane), "lane"));
    for (const one of layout.byLane[lane]) {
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

  function drawMessage(into, message, isCurrent) {
    const down = message.to > message.from ? 1 : -1;
    const x1 = x(message.sent);
    const y1 = y(message.from) + 6 * down;
    const kinds = ["message", family(message)];
    let x2 = x(message.arrived ?? message.lost ?? trace.end);
    let y2 = y(message.to) - 6 * down;
    if (message.arrived === undefined) {
      y2 = y1 + layout.laneHeight * 0.4 * down; // stop before the next lane, which may not be the target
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
        messageText(trace, message),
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
    const mine = messages[steps[cursor.current].message];
    for (const one of seen) if (one !== mine) drawMessage(into, one, false);
    if (mine) drawMessage(into, mine, true);
    at("hint").textContent = hint;
  }

  function drawDots(into) {
    const seen = (cursor.byChapter() ? [...steps.keys()] : cursor.stops).filter(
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

  function drawBar(into, bar, top, kind, text, title) {
    into.push(box(bar.begin, bar.end ?? trace.end, top, ROW - 3, kind, title));
    const left = Math.max(GUTTER, x(bar.begin));
    const pixels = Math.min(width, x(bar.end ?? trace.end)) - left;
    const limit = Math.floor(pixels / 6.2);
    if (limit >= 3) into.push(draw("text", { x: left + 3, y: top + 9 }, clipped(text, limit)));
  }

  function drawFaults(into) {
    for (const bar of layout.bars) {
      if (bar.row < MAX_FAULT_ROWS && isVisible(bar.begin, bar.end)) {
        drawBar(into, bar, layout.faultsTop + bar.row * ROW, "fault", bar.text, bar.text);
      }
    }
  }

  function drawRequests(into) {
    for (const one of trace.operations) {
      if (!isVisible(one.begin, one.end ?? trace.end)) continue;
      const top = layout.clientsTop + layout.clients.indexOf(one.client) * ROW;
      drawBar(
        into,
        one,
        top,
        one.wrong ? "wrong-answer" : one.outcome || "pending",
        requestText(one),
        `${one.client} via ${lanes[one.lane]}: ${requestText(one)}`,
      );
    }
  }

  function drawGutter(into, states) {
    const { height } = layout;
    into.push(draw("rect", { x: 0, y: 0, width: GUTTER - 2, height, class: "gutter" }));
    lanes.forEach((name, lane) => {
      const state = states[lane];
      const what = roleText(state);
      into.push(draw("text", { x: 2, y: y(lane) - 2, class: "name" }, clipped(name, 11)));
      into.push(draw("text", { x: 2, y: y(lane) + 12, class: "dim" }, clipped(what, 14)));
      if (state.term) into.push(draw("text", { x: 2, y: y(lane) + 24, class: "dim" }, `term ${state.term}`));
    });
    if (layout.faultRows) into.push(draw("text", { x: 2, y: layout.faultsTop + 9, class: "dim" }, "faults"));
    layout.clients.forEach((client, row) =>
      into.push(
        draw("text", { x: 2, y: layout.clientsTop + row * ROW + 9, class: "dim" }, clipped(client, 14)),
      ),
    );
  }

  function drawCursor(into) {
    const { height } = layout;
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
    const { t, lane } = steps[cursor.current];
    into.push(line(x(t), 14, x(t), height, "cursor"));
    if (lane !== null) into.push(draw("circle", { cx: x(t), cy: y(lane), r: 7, class: "ring" }));
  }

  function drawPicture(states) {
    const { height } = layout;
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

  // Return the stop that is nearest to a pointer event.
  function nearest(event) {
    const frame = svg.getBoundingClientRect();
    const left = event.clientX - frame.left;
    const top = event.clientY - frame.top;
    let best;
    let closest = Infinity;
    for (const i of cursor.stops) {
      const { t, lane } = steps[i];
      if (!isVisible(t, t)) continue;
      const distance = Math.hypot(x(t) - left, lane === null ? 40 : (y(lane) - top) * 0.7);
      if (distance < closest) [best, closest] = [i, distance];
    }
    return best;
  }

  writeDiagramLegend();
  return { measure, paint: drawPicture, nearest, timeOf, clients: () => layout.clients };
}
