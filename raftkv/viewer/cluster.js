// The cluster view: the members in a ring, and beside it their logs as in Figure 7 of the Raft paper.

// Return the CSS class that gives a message its colour.
function family(message) {
  if (weight(message) === 0) return "beat";
  if (/Vote|TimeoutNow/.test(message.kind)) return "vote";
  if (/^Read|Forward/.test(message.kind)) return "read";
  if (/Snapshot/.test(message.kind)) return "snap";
  return "append";
}

const isReply = (message) => message.kind.endsWith("Reply");
const roleText = (state) => (state.state === "up" ? state.role || "starting" : state.state || "not started");

const indexOfEntry = ([index]) => index;
const isCommand = ([, , kind]) => kind === "command";

// Return whether an entry is a command that a member proposed by itself, and not for a client.
function isInternal(entry) {
  const [, , , text] = entry;
  const isPublication = /^publish \S+$/.test(text);
  const isClassName = /^([A-Z][a-z]+){2,}$/.test(text);
  return isCommand(entry) && (isPublication || isClassName) && !text.endsWith("Request");
}

// Return the index after the longest log, and the index to keep in view.
function logSpan(states, offence) {
  const end = Math.max(offence?.index ?? 0, ...states.map((one) => one.last)) + 1;
  return { end, focus: offence?.index ?? states[offence?.lane]?.last ?? end };
}

function letterOf(message) {
  if (isReply(message)) return /refused|no match/.test(message.text) ? "\u2717" : "\u2713";
  if (family(message) === "beat") return "H";
  return /^(?:Request|Install)?([A-Z])/.exec(message.kind)?.[1] ?? "";
}

// A request is a disc with its initial. A reply is a circle with a tick, or with a cross if it refuses. An
// arrowhead points in the direction of `angle`, in radians.
function messageSymbol(message, cx, cy, angle) {
  const letter = letterOf(message);
  const group = draw(
    "g",
    { class: `packet ${family(message)}${isReply(message) ? " reply" : ""}`, "data-letter": letter },
    undefined,
    `${message.kind}: ${message.text}`,
  );
  if (angle !== undefined) {
    group.append(
      draw("path", {
        d: "M20 0L7 -8V8z",
        transform: `translate(${cx} ${cy}) rotate(${(angle * 180) / Math.PI})`,
      }),
    );
  }
  group.append(draw("circle", { cx, cy, r: 10 }), draw("text", { x: cx, y: cy + 4.5 }, letter));
  return group;
}

// Return the groups that the cut links split the members into, or null unless they do just that. Each group is a
// list of neighbours on the ring, so that a straight wall can cut it off.
function partitionOf(count, isCut) {
  const all = Array.from({ length: count }, (_, lane) => lane);
  const sideOf = all.map((lane) => all.find((other) => other === lane || !isCut(lane, other)));
  const isClean = all.every((one) =>
    all.every((other) => one === other || isCut(one, other) === (sideOf[one] !== sideOf[other])),
  );
  const firsts = all.filter((lane) => sideOf[lane] !== sideOf.at(lane - 1));
  if (!isClean || firsts.length < 2 || firsts.length !== new Set(sideOf).size) return null;
  return firsts.map((first) =>
    all.map((offset) => (first + offset) % count).filter((lane) => sideOf[lane] === sideOf[first]),
  );
}

// Create the view inside `root`, and return its paint function. `actions` may have `onMember(name, element)`,
// `onMessage(message, element)`, and `onLink(name, name, isCut)` with `canCut()`.
// A simpler picture leaves things out: an entry's term may be 0, a state may have a `note` in place of its commit
// index, `hidesCommitIndex`, a `hiddenTerm` and the first and last index of an `outline`, and
// the trace may have another `heading` for the logs, and a `scale`.
// It may also have a `client`, which is then drawn; see `paintClient`.
function clusterView(root, trace, actions = {}) {
  const { lanes, entries } = trace;
  const ring = draw("svg", { class: "members", role: "group", "aria-label": "Servers and links" });
  const logs = draw("svg", { class: "logs", role: "img" });
  const walls = draw("g", {});
  const client = draw("g", { role: "img" });
  const packets = draw("g", {});
  root.append(ring, logs);
  let layout = "";
  let radius;
  let centres;
  let links;
  let members;

  // ---------------------------------------------------------------- the ring

  function makeButton(element, action, trigger = "click") {
    element.setAttribute("role", "button");
    element.setAttribute("tabindex", 0);
    element.addEventListener(trigger, action);
    element.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      event.stopPropagation();
      action();
    });
  }

  // Return the point `share` of the way between two members' rims, `aside` pixels to the right of their link.
  function along(from, to, share, aside = 0) {
    const [x1, y1] = centres[from];
    const [x2, y2] = centres[to];
    const length = Math.hypot(x2 - x1, y2 - y1) || 1;
    const ux = (x2 - x1) / length; // (ux, uy) is the link's unit vector
    const uy = (y2 - y1) / length;
    const rim = radius + 9;
    const way = rim + share * (length - 2 * rim);
    return [x1 + ux * way - uy * aside, y1 + uy * way + ux * aside];
  }

  // Place the members and links. Their groups outlive a repaint, so that they keep the keyboard focus.
  function arrange(width, height, canCut) {
    const count = lanes.length;
    const rotation = count % 2 === 0 ? 0.5 : 0; // an even ring has two members at the top
    const angles = lanes.map((_, lane) => (2 * Math.PI * (lane - rotation)) / count);
    radius = clamp(Math.min(height, width * 1.1) / (count > 5 ? 13 : 10), 28, 48);

    // Put the members on a unit circle, and stretch that to fill the picture.
    const margin = radius + (height < 300 ? 29 : 36);
    const ys = angles.map((angle) => -Math.cos(angle));
    const top = Math.min(...ys);
    const span = Math.max(...ys) - top;
    const widest = Math.max(0.1, ...angles.map(Math.sin));
    // The client stands in the top left corner, which a ring of three, or a high one of five, leaves free.
    const isCornerFree = count === 3 || (count === 5 && height >= 300);
    const left = trace.client && !isCornerFree ? 90 : 0;
    const half = Math.min((width - left) / 2 - radius - 30, height * 0.7);
    centres = angles.map((angle, lane) => {
      const x =
        (count === 1 && left ? width - radius - 30 : (width + left) / 2) + (half * Math.sin(angle)) / widest;
      if (span <= 0.01) return [x, height / 2]; // one or two members are in a row
      return [x, margin + ((ys[lane] - top) / span) * (height - 2 * margin)];
    });

    links = [];
    for (let to = 0; to < count; to++) {
      for (let from = 0; from < to; from++) {
        const link = { from, to, group: draw("g", { "data-link": `${lanes[from]}-${lanes[to]}` }) };
        if (canCut) makeButton(link.group, () => actions.onLink(lanes[from], lanes[to], link.isCut));
        links.push(link);
      }
    }
    members = lanes.map((name) => ({ group: draw("g", { "data-member": name, role: "img" }) }));
    if (actions.onMember) {
      members.forEach(({ group }, lane) => makeButton(group, () => actions.onMember(lanes[lane], group)));
    }
    const groupsOf = (items) => items.map((one) => one.group);
    ring.replaceChildren(
      ...groupsOf(links),
      walls,
      ...groupsOf(members),
      ...(trace.client ? [client] : []),
      packets,
    );
  }

  // Redraw a member or link only if it has changed. Its first child stays, so that a click is not lost.
  function update(item, key, label, target, parts) {
    if (item.key === key) return;
    item.key = key;
    if (item.group.hasAttribute("role")) item.group.setAttribute("aria-label", label);
    item.target ??= item.group.appendChild(target());
    item.target.replaceChildren(draw("title", {}, label));
    while (item.target.nextSibling) item.target.nextSibling.remove();
    item.group.append(...parts());
  }

  function paintLink(link, isCut, isWalled) {
    const { from, to } = link;
    const isCutForward = isCut(from, to);
    const isCutBackward = isCut(to, from);
    const isOneWay = isCutForward !== isCutBackward;
    const [source, target] = isOneWay && isCutBackward ? [to, from] : [from, to];
    link.isCut = isCutForward || isCutBackward;
    let state = link.isCut ? "cut" : "connected";
    if (isOneWay) state = `cut from ${lanes[source]} to ${lanes[target]}`;

    const wire = (begin, end) => line(...along(source, target, begin), ...along(source, target, end), "wire");
    const clickArea = () => {
      const corner = (share, aside) => along(from, to, share, aside);
      const corners = [corner(0, 11), corner(1, 11), corner(1, -11), corner(0, -11)];
      return draw("polygon", { points: corners.join(" "), class: "target" });
    };
    link.group.setAttribute("class", link.isCut ? "link cut" : "link");
    link.group.toggleAttribute("data-walled", link.isCut && isWalled);
    update(link, `${state} ${isWalled}`, `link ${lanes[from]}-${lanes[to]}: ${state}`, clickArea, () => {
      if (!link.isCut || isWalled) return [wire(0, 1)];
      const [x, y] = along(source, target, 0.42);
      const cross = draw("path", { d: `M${x - 7} ${y - 7}l14 14m0 -14l-14 14`, class: "break" });
      const parts = [wire(0, 0.3), wire(0.54, 1), cross];
      if (isOneWay) parts.push(draw("text", { x, y: y - 12 }, `${lanes[source]}\u2192${lanes[target]}`));
      return parts;
    });
  }

  // A wall crosses the two links between a group's ends and their neighbours. The largest group needs none.
  function paintWalls(groups) {
    const count = lanes.length;
    const wallOf = (group) => {
      const [first, last] = [group[0], group.at(-1)];
      const [before, after] = [(first + count - 1) % count, (last + 1) % count];
      const [x1, y1] = along(first, before, 0.5, count === 2 ? radius : 0);
      const [x2, y2] = along(last, after, 0.5, count === 2 ? -radius : 0);
      const overhang = 42 / (Math.hypot(x2 - x1, y2 - y1) || 1);
      const [dx, dy] = [(x2 - x1) * overhang, (y2 - y1) * overhang];
      return line(x1 - dx, y1 - dy, x2 + dx, y2 + dy, "wall");
    };
    const smaller = (groups ?? []).sort((one, other) => other.length - one.length).slice(1);
    walls.replaceChildren(...smaller.map(wallOf));
  }

  // Return the arrow of a request, or of what came back. It is drawn up to `share` of its way.
  function drawCall({ lane, kind, text, share }, [x, y]) {
    const [serverX, serverY] = centres[lane];
    // The way bends through the middle of the ring where a straight one would cross another member.
    const isBlocked = centres.some(([cx, cy], other) => {
      const distance =
        Math.abs((serverX - x) * (cy - y) - (serverY - y) * (cx - x)) / Math.hypot(serverX - x, serverY - y);
      return (
        other !== lane &&
        distance < radius + 12 &&
        Math.hypot(cx - x, cy - y) < Math.hypot(serverX - x, serverY - y)
      );
    });
    const around = isBlocked ? centres : [[x, y], centres[lane]];
    const [bendX, bendY] = [0, 1].map(
      (axis) => around.reduce((sum, point) => sum + point[axis], 0) / around.length,
    );
    const points = Array.from({ length: 61 }, (_, step) => {
      const [ahead, behind] = [step / 60, 1 - step / 60];
      const mix = (start, bend, end) =>
        behind * behind * start + 2 * behind * ahead * bend + ahead * ahead * end;
      return [mix(x, bendX, serverX), mix(y, bendY, serverY)];
    }).filter(
      ([px, py]) =>
        Math.hypot(px - x, py - y) > (py > y + 12 ? 50 : 26) &&
        Math.hypot(px - serverX, py - serverY) > radius + 12,
    );
    const group = draw("g", { class: `call ${kind}` });
    if (points.length < 2) return group;
    if (kind === "answer" || kind === "refusal") points.reverse();
    const covered = points.slice(
      0,
      Math.max(2, Math.round(points.length * (kind === "silence" ? 1 : share))),
    );
    const [[lastX, lastY], [tipX, tipY]] = covered.slice(-2);
    const reach = ([px, py]) => Math.abs(Math.hypot(px - x, py - y) - 70); // the label stays close to the client
    const [labelX, labelY] = [...covered].sort((one, other) => reach(one) - reach(other))[0];
    const degrees = (Math.atan2(tipY - lastY, tipX - lastX) * 180) / Math.PI;
    const width = text.length * 9 + 12;
    const lift = Math.hypot(tipX - covered[0][0], tipY - covered[0][1]) < width + 24 && share === 1 ? 19 : 0;
    group.append(
      draw("polyline", { points: covered.join(" "), class: "way" }),
      draw("path", {
        d: "M4 0L-9 -7V7z",
        class: "head",
        transform: `translate(${tipX} ${tipY}) rotate(${degrees})`,
      }),
      draw("rect", { x: labelX - width / 2, y: labelY - lift - 11, width, height: 22, rx: 11 }),
      draw("text", { x: labelX, y: labelY - lift + 5 }, text),
    );
    return group;
  }

  // The client's `mood` is "misled", "spared" or "". Its `call` is its latest exchange with a member, if any.
  function paintClient({ mood, call }, height) {
    const [x, y] = [30, lanes.length === 1 ? Math.min(height / 2, 60) - 8 : 26];
    client.setAttribute("class", `client${mood ? ` is-${mood}` : ""}`);
    client.setAttribute("aria-label", call ? `client, with ${lanes[call.lane]}: ${call.text}` : "client");
    client.replaceChildren(
      ...(call ? [drawCall(call, [x, y])] : []),
      draw("circle", { cx: x, cy: y - 11, r: 10, class: "figure" }),
      draw("path", { d: `M${x - 18} ${y + 20}a18 19 0 0 1 36 0z`, class: "figure" }),
      draw("text", { x, y: y + 36, class: "name" }, "client"),
    );
  }

  // Return the votes of an election in progress: a candidate's tally, or whom a member has voted for.
  function ballotOf(lane, state) {
    if (state.state !== "up" || state.leader) return null;
    const voters = (state.voters?.split(" ") ?? lanes).filter(Boolean);
    if (state.role !== "candidate") return state.vote ? { text: `voted for ${state.vote}` } : null;
    const tally = voters.map((name) => name === lanes[lane] || state.granted.includes(lanes.indexOf(name)));
    return { text: `${tally.filter(Boolean).length} of ${tally.length} votes`, tally };
  }

  function drawBallot({ text, tally }, cx, cy) {
    const width = tally ? tally.length * 14 + 8 : Math.min(text.length, 16) * 7 + 8;
    const group = draw("g", { class: "ballot" });
    group.append(draw("rect", { x: cx - width / 2, y: cy - 10, width, height: 20, rx: 10 }));
    if (!tally) group.append(draw("text", { x: cx, y: cy + 4.5 }, clipped(text, 16)));
    tally?.forEach((has, place) =>
      group.append(
        draw("circle", { cx: cx - width / 2 + 11 + place * 14, cy, r: 5, class: has ? "granted" : "" }),
      ),
    );
    return group;
  }

  // Return a member's role. A follower that does not vote is named by its place in the configuration.
  function statusOf(name, state) {
    if (state.state !== "up" || state.role !== "follower") return roleText(state);
    if (state.learners?.split(" ").includes(name)) return "learner";
    return state.voters?.split(" ").includes(name) === false ? "not a member" : "follower";
  }

  // The election timer is an arc around the member, which shrinks with the ticks that are left.
  function drawTimer(cx, cy, ticksLeft, timeout) {
    return draw("circle", {
      cx,
      cy,
      r: radius + 5,
      class: "timer",
      pathLength: timeout,
      "stroke-dasharray": `${ticksLeft} ${timeout}`,
      transform: `rotate(-90 ${cx} ${cy})`,
    });
  }

  function drawNameAndTerm(cx, cy, name, term) {
    const nameY = term ? cy - 1 : cy + radius * 0.2;
    const nameSize = radius * (name.length > 4 ? 0.36 : 0.58);
    const termSize = Math.max(11, radius * 0.38);
    return [
      draw("text", { x: cx, y: nameY, class: "name", "font-size": nameSize }, clipped(name, 8)),
      draw("text", { x: cx, y: cy + radius * 0.46, "font-size": termSize }, term ? `term ${term}` : ""),
    ];
  }

  // `sign` marks the member that a failure is about, and is "" for the others.
  function paintMember(lane, state, height, sign) {
    const [cx, cy] = centres[lane];
    const isUp = state.state === "up";
    const isOffender = sign !== "";
    const ballot = ballotOf(lane, state);
    const role = statusOf(lanes[lane], state);
    const hasTimer = isUp && state.timeout && state.role !== "leader";
    const left = hasTimer ? Math.max(0, state.timeout - state.elapsed) : null;
    // The label begins with the visible words in their order, so that voice control finds the member.
    const facts = [
      state.term && `term ${state.term}`,
      !ballot?.tally && ballot?.text,
      role,
      ballot?.tally && ballot.text,
      hasTimer && `election timeout in ${left} of ${state.timeout} ticks`,
    ];
    const label = `${lanes[lane]}: ${facts.filter(Boolean).join(", ")}`;
    const prefix = sign || (role === "leader" ? "\u2605" : "");
    members[lane].group.setAttribute(
      "class",
      `member is-${isUp ? state.role : "off"}${isOffender ? " offender" : ""}${sign === "\u2713" ? " is-safe" : ""}`,
    );

    const clickArea = () => draw("circle", { cx, cy, r: radius + 8, class: "target" });
    update(members[lane], label + sign, label, clickArea, () => {
      const parts = [
        draw("circle", { cx, cy, r: radius, class: `body ${isUp ? termClass(state.term) : ""}` }),
      ];
      if (hasTimer) parts.push(drawTimer(cx, cy, left, state.timeout));
      parts.push(...drawNameAndTerm(cx, cy, lanes[lane], state.term));
      if (ballot) parts.push(drawBallot(ballot, cx, cy + radius - (radius > 36 ? 3 : 0)));
      const isInUpperHalf = cy < height * 0.45;
      const statusY = isInUpperHalf ? cy - radius - 12 : cy + radius + 26;
      const status = `${prefix} ${clipped(role, 14)}`.trim();
      parts.push(draw("text", { x: cx, y: statusY, class: "status" }, status));
      return parts;
    });
  }

  // `flights` are pairs of a message and the share of its link that it has covered.
  function paintPackets(flights) {
    const MAX_PER_LINK = 4;
    const byLink = new Map();
    const drawn = [];
    for (const [message, share] of flights) {
      const key = `${message.from} ${message.to}`;
      const ahead = byLink.get(key) ?? [];
      if (message.from === message.to || ahead.length >= MAX_PER_LINK) continue;
      const [x1, y1] = along(message.from, message.to, 0);
      const [x2, y2] = along(message.from, message.to, 1);
      const gap = 30 / Math.hypot(x2 - x1, y2 - y1);
      const wouldOverlap = ahead.some((other) => Math.abs(other - share) < gap);
      const place = wouldOverlap ? Math.min(...ahead) - gap : share;
      byLink.set(key, [...ahead, place]);
      const symbol = messageSymbol(
        message,
        ...along(message.from, message.to, Math.max(0, place), 11),
        Math.atan2(y2 - y1, x2 - x1),
      );
      if (actions.onMessage) {
        const choose = () => actions.onMessage(message, symbol);
        symbol.setAttribute(
          "aria-label",
          `${message.kind} from ${lanes[message.from]} to ${lanes[message.to]}: ${message.text}`,
        );
        makeButton(symbol, choose, "pointerdown"); // a moving message is redrawn before a click ends
      }
      drawn.push(symbol);
    }
    packets.replaceChildren(...drawn);
  }

  // ---------------------------------------------------------------- the logs

  const LABEL = 104; // the width of the members' names; all these sizes are in pixels
  const HEAD = 22; // the height of the row of indexes
  const MAX_CELL = 112; // the width of an entry
  const MIN_CELL = trace.chapters ? 44 : 68; // a script's logs are short and shown whole; real commands need wider labels

  // Return the shortest text that identifies an entry: "put k v" becomes "k=v".
  function entryLabel(entry) {
    const [, , kind, text] = entry;
    if (isInternal(entry)) return "internal";
    return kind === "command" ? text.replace(/^put (\S+) /, "$1=") : kind.replace("configuration", "config");
  }

  function drawEntry(state, index, x, y, width, height) {
    const entry = index >= state.first ? entries[state.log.get(index)] : undefined;
    const size = clamp(Math.min(height / 3.6, width / 5.6), 12, 19);
    const box = (kind) => draw("rect", { x: x + 1.5, y, width: width - 3, height, rx: 3, class: kind });
    const write = (content, kind, fontSize, dy) =>
      draw("text", { x: x + width / 2, y: y + height / 2, dy, class: kind, "font-size": fontSize }, content);
    const slot = (title, ...parts) => {
      const group = draw("g", { class: "slot", "data-index": index }, undefined, title);
      group.append(...parts);
      return group;
    };
    if (!entry) {
      const isCompacted = index < state.first;
      return slot(
        `index ${index}: ${isCompacted ? "compacted" : "not recorded"}`,
        box("absent"),
        write(isCompacted ? "S" : "?", "term", size * 1.5, size / 2),
      );
    }
    const [, term, kind, text] = entry;
    const frame = box(
      `${isInternal(entry) ? "plain" : termClass(term)}${index <= state.commit ? " committed" : ""}`,
    );
    const label = clipped(entryLabel(entry), Math.floor(width / size / 0.58));
    if (term === 0) return slot(text, frame, write(label, "label", size, size / 3));
    const title = `index ${index}, term ${term}, ${kind} ${text}`;
    if (height < 36 && label && trace.scale && width >= 64) {
      const [number, command] = [write(term, "term", 17, 6), write(label, "label", 13, 5)];
      number.setAttribute("x", x + 13); // a low entry has the two side by side
      command.setAttribute("dx", 8);
      return slot(title, frame, number, command);
    }
    if (height < 36 && height >= 22 && label && trace.scale) {
      const fontSize = Math.min(12, width / entryLabel(entry).length / 0.6); // a narrow one has them in small type
      const command = write(fontSize >= 9 ? entryLabel(entry) : label, "label", Math.max(9, fontSize), 9.5);
      return slot(title, frame, write(term, "term", 12, -1), command);
    }
    if (height < 36 || !label) return slot(title, frame, write(term, "term", size * 1.5, size / 2));
    return slot(title, frame, write(term, "term", size * 1.5, -1), write(label, "label", size, size * 1.2));
  }

  // Return the range of indexes that fits (`low` to `high`), the width of a `cell`, the heights of a `row` and
  // of an entry's `box`, and the left edge `x` of an index.
  function logGrid({ end, focus }, rows, width, height) {
    const available = width - LABEL - 6;
    const columns = Math.max(2, Math.floor(available / MIN_CELL));
    const high = Math.min(end, Math.max(columns, focus + Math.floor(columns / 2)));
    const low = Math.max(1, high - columns + 1);
    const cell = clamp(available / (high - low + 1), MIN_CELL, MAX_CELL);
    const row = Math.min(132, (height - HEAD) / rows);
    const box = clamp(row - 19, clamp(row * 0.65, 0, 22), 76);
    return { low, high, cell, row, box, x: (index) => LABEL + (index - low) * cell };
  }

  function newestLeader(states) {
    const termOf = (state) => state.hiddenTerm ?? state.term;
    const leaders = states.filter((one) => one.state === "up" && one.role === "leader");
    return leaders.sort((one, other) => termOf(other) - termOf(one))[0];
  }

  // Return the frame and the badge that mark the entry that a failure is about.
  function drawOffence(index, state, y, { x, cell, box }) {
    const left = x(index);
    const outline = { x: left + 2, y: y - 1, width: cell - 6, height: box + 2, rx: 5 };
    const parts = [
      draw("rect", { ...outline, class: "offending", "data-index": index }, undefined, "the offending entry"),
    ];
    if (index > state.last) {
      const label = { x: left + cell / 2, y: y + box / 2 + 4, class: "label alarm", "font-size": 12 };
      parts.push(draw("text", label, cell < 68 ? "none" : "missing"));
    }
    parts.push(
      draw("circle", { cx: left + 3, cy: y, r: 9, class: "badge" }),
      draw("text", { x: left + 3, y: y + 5, class: "badge" }, "!"),
    );
    return parts;
  }

  // Return one member's row: its name, its entries, and the marks on them.
  function drawLog(lane, state, leader, offence, grid) {
    const { low, high, cell, row, box, x } = grid;
    const isShown = (index) => index >= low && index <= high;
    const name = lanes[lane];
    const y = HEAD + lane * row + 4;
    const group = draw("g", { class: state.state === "up" ? "" : "off", "data-log": name });
    const write = (text, kind, left, dy) =>
      group.append(draw("text", { x: left, y: y + box / 2 + dy, class: kind }, text));

    const heading = clipped([name, trace.labels?.[name]].filter(Boolean).join(" "), 7);
    write(roleText(state) === "leader" ? `${heading} \u2605` : heading, "name", 0, -1);
    if (state.hasLog) write(state.note ?? `commit ${state.commit}`, "dim note", 0, 15);
    else if (state.state === "up") write("log not visible", "dim", LABEL + 4, 0);

    for (let index = low; index <= Math.min(high, state.last); index++) {
      group.append(drawEntry(state, index, x(index), y, cell, box));
    }
    if (state.last && state.last < low) write(`\u2190 ends at index ${state.last}`, "dim", LABEL + 4, 5);

    if (state.outline) {
      const [left, right] = [x(Math.max(low, state.outline[0])), x(Math.min(high, state.outline[1]) + 1)];
      const frame = { x: left, y: y - 2, width: Math.max(0, right - left), height: box + 4, rx: 5 };
      group.append(draw("rect", { ...frame, class: "outline" }));
    }

    const [match, next] = leader?.progress?.[name] ?? [];
    if (isShown(match)) {
      const dot = { cx: x(match + 0.5), cy: y + box + 7, r: 4.5, class: "match" };
      group.append(draw("circle", dot, undefined, `matchIndex ${match}`));
    }
    if (isShown(next)) {
      const triangle = { d: `M${x(next + 0.5)} ${y + box + 2}l7 10h-14z`, class: "next" };
      group.append(draw("path", triangle, undefined, `nextIndex ${next}`));
    }
    if (offence?.index && offence.lane === lane) group.append(...drawOffence(offence.index, state, y, grid));
    if (isShown(state.commit) && !state.hidesCommitIndex) {
      group.append(line(x(state.commit + 1), y - 3, x(state.commit + 1), y + box + 3, "commit"));
    }
    return group;
  }

  function paintLogs(states, offence, span, width, height) {
    const grid = logGrid(span, states.length, width, height);
    const headings = [draw("text", { x: 0, y: 15, class: "dim" }, trace.heading ?? "log index")];
    const stride = grid.high > 9999 ? 2 : 1; // long numbers would touch each other
    for (let index = grid.high; index >= grid.low; index -= stride) {
      headings.push(draw("text", { x: grid.x(index + 0.5), y: 15, class: "dim middle" }, index));
    }
    const leader = newestLeader(states);
    const rows = states.map((state, lane) => drawLog(lane, state, leader, offence, grid));
    logs.replaceChildren(...headings, ...rows);
    const descriptions = states.map((state, lane) => `${lanes[lane]}: ${logText(state)}.`);
    logs.setAttribute("aria-label", `Logs. ${descriptions.join(" ")}`);
  }

  function logText(state) {
    if (!state.hasLog) return "not visible";
    if (state.hidesCommitIndex) {
      return [...state.log.values()].map((entry) => entryLabel(entries[entry])).join(", ") || "empty";
    }
    return `last index ${state.last}, commit index ${state.commit}`;
  }

  // Return the size of a drawing in its own units, each of which is `scale` pixels.
  function measure(drawing) {
    const { width, height } = drawing.getBoundingClientRect();
    if (!trace.scale) return { width, height };
    const size = { width: width / trace.scale, height: height / trace.scale };
    drawing.setAttribute("viewBox", `0 0 ${size.width} ${size.height}`);
    return size;
  }

  // Paint the member `states` at time `t`. `offence` marks a member (`lane`) with its `sign`, and optionally an entry
  // (`index`). Whoever replaces the trace's entries must change its `version`.
  let logsKey = "";
  return (states, t, flights, offence, span = logSpan(states, offence)) => {
    if (!lanes.length) return;
    const { width, height } = measure(ring);
    const canCut = actions.canCut?.() ?? false;
    const wanted = [width, height, lanes, canCut, Boolean(trace.client)].join();
    if (wanted !== layout) arrange(width, height, canCut);
    layout = wanted;
    const cuts = trace.cuts.filter((one) => one.begin <= t && (t < one.end || one.end >= trace.end));
    const isCut = (from, to) => cuts.some((one) => one.from === from && one.to === to);
    const groups = partitionOf(lanes.length, isCut);
    for (const link of links) paintLink(link, isCut, groups !== null);
    paintWalls(groups);
    if (trace.client) paintClient(trace.client, height);
    states.forEach((state, lane) =>
      paintMember(lane, state, height, offence?.lane === lane ? (offence.sign ?? "\u26a0") : ""),
    );
    paintPackets(flights);

    // The logs are repainted only when something that they show has changed, which the timers are not.
    const size = measure(logs);
    const key = JSON.stringify([
      trace.version,
      lanes,
      size.width,
      size.height,
      offence,
      span,
      states.map(({ log, elapsed, timeout, ...rest }) => [rest, log.size, log.get(rest.last)]),
    ]);
    if (key !== logsKey) paintLogs(states, offence, span, size.width, size.height);
    logsKey = key;
  };
}

// Like `clusterView`, but without the members whose state is "removed". The others are numbered anew.
function clusterViewWithoutRemoved(root, trace, actions) {
  const shown = { ...trace, lanes: [] };
  const paint = clusterView(root, shown, actions);
  return (states, t, flights, offence, span) => {
    const kept = [...states.keys()].filter((lane) => states[lane].state !== "removed");
    const placeOf = (lane) => kept.indexOf(lane);
    const isKept = ({ from, to }) => kept.includes(from) && kept.includes(to);
    const renumbered = (link) => ({ ...link, from: placeOf(link.from), to: placeOf(link.to) });
    shown.lanes.splice(0, Infinity, ...kept.map((lane) => trace.lanes[lane]));
    shown.cuts = trace.cuts.filter(isKept).map(renumbered);
    shown.end = trace.end;
    paint(
      kept.map((lane) => ({ ...states[lane], granted: states[lane].granted.map(placeOf) })),
      t,
      flights.filter(([message]) => isKept(message)).map(([message, share]) => [renumbered(message), share]),
      offence && { ...offence, lane: placeOf(offence.lane) },
      span,
    );
  };
}

// Fill the two lists of the legend inside `root`. An item is left out unless the reader `knows` its word. Return a
// function that hides the items which the picture does not have at the moment.
function writeClusterLegend(
  root,
  {
    hasOffence,
    hasInternal,
    hasPreVote,
    hasHeartbeats,
    hasWalls,
    dashed = "uncommitted",
    knows = () => true,
  },
) {
  const [ringLegend, logsLegend] = root.querySelectorAll(".stage-legend ul");
  const selectors = new Map(); // item -> what it explains
  const item = (text, selector, ...parts) => {
    const sample = draw("svg", { width: 22, height: 22, viewBox: "0 0 22 22", "aria-hidden": true });
    sample.append(...parts);
    const found = make("li", "", ...(parts.length ? [sample] : []), text);
    selectors.set(found, selector);
    return found;
  };
  const packet = (text, message) => {
    const symbol = messageSymbol({ text: "", ...message }, 11, 11);
    return item(text, `.packet[data-letter="${symbol.dataset.letter}"]`, symbol);
  };
  const box = (kind) => draw("rect", { x: 2, y: 3, width: 18, height: 16, rx: 3, class: `plain ${kind}` });
  const known = ".logs > g:not(.off) .slot";
  const present = (...items) => items.filter(Boolean);
  ringLegend.replaceChildren(
    ...present(
      knows("election timeout") &&
        item("timer", ".timer", draw("path", { d: "M11 3a8 8 0 1 1 -8 8", class: "timer" })),
      hasWalls && item("cut off", ".wall", line(0, 11, 22, 11, "wall")),
      hasPreVote && knows("pre-vote") && packet("pre-vote", { kind: "RequestPreVote" }),
      knows("requestvote") && packet("vote request", { kind: "RequestVote" }),
      knows("appendentries") && packet("append", { kind: "AppendEntries" }),
      hasHeartbeats && knows("heartbeat") && packet("heartbeat", { kind: "Heartbeat", weight: 0 }),
      knows("appendentries") && packet("accepted", { kind: "AppendEntriesReply" }),
      knows("requestvote") && packet("refused", { kind: "AppendEntriesReply", text: "refused" }),
    ),
  );
  logsLegend.replaceChildren(
    ...present(
      knows("term") && item("number: term", ".slot .term"),
      knows("committed") && item("committed", `${known} .committed`, box("committed")),
      knows("committed") && item(dashed, `${known} rect:not(.committed, .absent)`, box("")),
      knows("commit index") && item("commitIndex", "line.commit", line(11, 1, 11, 21, "commit")),
      knows("matchindex") &&
        item("matchIndex", ".match", draw("circle", { cx: 11, cy: 11, r: 4.5, class: "match" })),
      knows("nextindex") && item("nextIndex", ".next", draw("path", { d: "M11 6l7 10h-14z", class: "next" })),
      hasInternal && item("grey: internal", ".slot .plain"),
      hasOffence &&
        item(
          "offending",
          ".offending",
          draw("circle", { cx: 11, cy: 11, r: 9, class: "badge" }),
          draw("text", { x: 11, y: 16, class: "badge" }, "!"),
        ),
    ),
  );
  return () => {
    const stage = root.querySelector(".stage");
    for (const [one, selector] of selectors) one.hidden = !stage.querySelector(selector);
  };
}
