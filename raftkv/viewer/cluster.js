// The cluster view: the members in a ring, and beside it their logs as in Figure 7 of the Raft paper.

const FAMILIES = [["vote", /Vote|TimeoutNow/], ["read", /^Read|Forward/], ["snap", /Snapshot/]];
const family = (message) => (weight(message) === 0 ? "beat" : FAMILIES.find(([, kind]) => kind.test(message.kind))?.[0] ?? "append");
const isReply = (message) => message.kind.endsWith("Reply");
const roleText = (state) => (state.state === "up" ? state.role || "starting" : state.state || "not started");

const isInternal = ([, , kind, text]) => kind === "command" && /^(publish \S+|([A-Z][a-z]+){2,})$/.test(text) && !text.endsWith("Request");

// Return the index after the longest log, and the index to keep in view.
function logSpan(states, offence) {
  const end = Math.max(offence?.index ?? 0, ...states.map((one) => one.last)) + 1;
  return { end, focus: offence?.index ?? states[offence?.lane]?.last ?? end };
}

// A request is a disc with its initial. A reply is a circle with a tick, or with a cross if it refuses. An
// arrowhead points in the direction of `angle`, in radians.
function messageSymbol(message, cx, cy, angle) {
  const letter = isReply(message) ? (/refused|no match/.test(message.text) ? "\u2717" : "\u2713")
    : family(message) === "beat" ? "H" : message.kind.replace(/^(Request|Install)/, "")[0];
  const group = draw("g", { class: `packet ${family(message)}${isReply(message) ? " reply" : ""}` }, undefined, `${message.kind}: ${message.text}`);
  if (angle !== undefined) group.append(draw("path", { d: "M20 0L7 -8V8z", transform: `translate(${cx} ${cy}) rotate(${(angle * 180) / Math.PI})` }));
  group.append(draw("circle", { cx, cy, r: 10 }), draw("text", { x: cx, y: cy + 4.5 }, letter));
  return group;
}

// Create the view inside `root`, and return its paint function. `actions` may have `onMember(name, element)`,
// `onMessage(message, element)`, and `onLink(name, name, isCut)` with `canCut()`.
function clusterView(root, trace, actions = {}) {
const { lanes, entries } = trace;
const ring = draw("svg", { class: "members", role: "group", "aria-label": "Members and links" });
const logs = draw("svg", { class: "logs", role: "img" });
const packets = draw("g", {});
root.append(ring, logs);
let layout = "", radius, centres, links, members;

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
  const [x1, y1] = centres[from], [x2, y2] = centres[to], length = Math.hypot(x2 - x1, y2 - y1) || 1;
  const ux = (x2 - x1) / length, uy = (y2 - y1) / length, rim = radius + 9, way = rim + share * (length - 2 * rim);
  return [x1 + ux * way - uy * aside, y1 + uy * way + ux * aside];
}

// Place the members and links. Their groups outlive a repaint, so that they keep the keyboard focus.
function arrange(width, height, canCut) {
  const count = lanes.length, angles = lanes.map((_, lane) => (2 * Math.PI * (lane - (count % 2 ? 0 : 0.5))) / count);
  radius = clamp(Math.min(height, width * 1.1) / (count > 5 ? 13 : 10), 28, 48);
  const margin = radius + (height < 300 ? 29 : 36), ys = angles.map((angle) => -Math.cos(angle)), top = Math.min(...ys), span = Math.max(...ys) - top;
  const widest = Math.max(0.1, ...angles.map(Math.sin)), half = Math.min(width / 2 - radius - 30, height * 0.7);
  centres = angles.map((angle, lane) => [
    width / 2 + (half * Math.sin(angle)) / widest, span > 0.01 ? margin + ((ys[lane] - top) / span) * (height - 2 * margin) : height / 2,
  ]);
  links = lanes.flatMap((_, to) => lanes.slice(0, to).map((_, from) => ({ from, to, group: draw("g", { "data-link": `${lanes[from]}-${lanes[to]}` }) })));
  members = lanes.map((name) => ({ group: draw("g", { "data-member": name, role: "img" }) }));
  for (const link of canCut ? links : []) makeButton(link.group, () => actions.onLink(lanes[link.from], lanes[link.to], link.isCut));
  if (actions.onMember) members.forEach(({ group }, lane) => makeButton(group, () => actions.onMember(lanes[lane], group)));
  ring.replaceChildren(...[...links, ...members].map((one) => one.group), packets);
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

function paintLink(link, isCut) {
  const { from, to } = link, ways = [[from, to], [to, from]].filter(([a, b]) => isCut(a, b));
  const state = ["connected", `cut from ${lanes[ways[0]?.[0]]} to ${lanes[ways[0]?.[1]]}`, "cut"][ways.length];
  const part = (a, b, begin, end, kind) => line(...along(a, b, begin), ...along(a, b, end), kind);
  const band = () => draw("polygon", { points: [[0, 11], [1, 11], [1, -11], [0, -11]].map((corner) => along(from, to, ...corner)).join(" "), class: "target" });
  link.isCut = ways.length > 0;
  link.group.setAttribute("class", link.isCut ? "link cut" : "link");
  update(link, state, `link ${lanes[from]}-${lanes[to]}: ${state}`, band, () => {
    if (!link.isCut) return [part(from, to, 0, 1, "wire")];
    const [a, b] = ways[0], [x, y] = along(a, b, 0.42), cross = draw("path", { d: `M${x - 7} ${y - 7}l14 14m0 -14l-14 14`, class: "break" });
    const oneWay = ways.length > 1 ? [] : [draw("text", { x, y: y - 12 }, `${lanes[a]}\u2192${lanes[b]}`)];
    return [part(a, b, 0, 0.3, "wire"), part(a, b, 0.54, 1, "wire"), cross, ...oneWay];
  });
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
  const width = tally ? tally.length * 14 + 8 : Math.min(text.length, 16) * 7 + 8, group = draw("g", { class: "ballot" });
  group.append(draw("rect", { x: cx - width / 2, y: cy - 10, width, height: 20, rx: 10 }));
  if (!tally) group.append(draw("text", { x: cx, y: cy + 4.5 }, clipped(text, 16)));
  tally?.forEach((has, place) => group.append(draw("circle", { cx: cx - width / 2 + 11 + place * 14, cy, r: 5, class: has ? "granted" : "" })));
  return group;
}

function paintMember(lane, state, height, isOffender) {
  const [cx, cy] = centres[lane], isUp = state.state === "up", ballot = ballotOf(lane, state);
  const seat = state.learners?.split(" ").includes(lanes[lane]) ? "learner" : state.voters?.split(" ").includes(lanes[lane]) === false ? "not a member" : "";
  const role = (isUp && state.role === "follower" && seat) || roleText(state);
  const left = isUp && state.timeout && state.role !== "leader" ? Math.max(0, state.timeout - state.elapsed) : null;
  const label = `${lanes[lane]}: ${role}${state.term ? `, term ${state.term}` : ""}${ballot ? `, ${ballot.text}` : ""}${left === null ? "" : `, election timeout in ${left} of ${state.timeout} ticks`}`;
  members[lane].group.setAttribute("class", `member is-${isUp ? state.role : "off"}${isOffender ? " offender" : ""}`);
  update(members[lane], label + isOffender, label, () => draw("circle", { cx, cy, r: radius + 8, class: "target" }), () => [
    draw("circle", { cx, cy, r: radius, class: `body ${isUp ? termClass(state.term) : ""}` }),
    ...(left === null ? [] : [draw("circle", {
      cx, cy, r: radius + 5, class: "timer", pathLength: state.timeout, "stroke-dasharray": `${left} ${state.timeout}`, transform: `rotate(-90 ${cx} ${cy})`,
    })]),
    draw("text", { x: cx, y: cy - 1, class: "name", "font-size": radius * (lanes[lane].length > 4 ? 0.36 : 0.58) }, clipped(lanes[lane], 8)),
    draw("text", { x: cx, y: cy + radius * 0.46, "font-size": Math.max(11, radius * 0.38) }, state.term ? `term ${state.term}` : ""),
    ...(ballot ? [drawBallot(ballot, cx, cy + radius - (radius > 36 ? 3 : 0))] : []),
    draw("text", { x: cx, y: cy < height * 0.45 ? cy - radius - 12 : cy + radius + 26, class: "status" }, `${isOffender ? "\u26a0 " : role === "leader" ? "\u2605 " : ""}${clipped(role, 14)}`),
  ]);
}

// `flights` are pairs of a message and the share of its link that it has covered.
function paintPackets(flights) {
  const MAX_PER_LINK = 4, byLink = new Map(), drawn = [];
  for (const [message, share] of flights) {
    const key = `${message.from} ${message.to}`, ahead = byLink.get(key) ?? [];
    if (message.from === message.to || ahead.length >= MAX_PER_LINK) continue;
    const [x1, y1] = along(message.from, message.to, 0), [x2, y2] = along(message.from, message.to, 1), gap = 30 / Math.hypot(x2 - x1, y2 - y1);
    const place = ahead.some((other) => Math.abs(other - share) < gap) ? Math.min(...ahead) - gap : share;
    byLink.set(key, [...ahead, place]);
    const symbol = messageSymbol(message, ...along(message.from, message.to, Math.max(0, place), 11), Math.atan2(y2 - y1, x2 - x1));
    if (actions.onMessage) {
      const choose = () => actions.onMessage(message, symbol);
      symbol.setAttribute("aria-label", `${message.kind} from ${lanes[message.from]} to ${lanes[message.to]}: ${message.text}`);
      makeButton(symbol, choose, "pointerdown"); // a moving message is redrawn before a click ends
    }
    drawn.push(symbol);
  }
  packets.replaceChildren(...drawn);
}

// ---------------------------------------------------------------- the logs

const LABEL = 104, HEAD = 22, MAX_CELL = 112;
const MIN_CELL = trace.chapters ? 44 : 68; // a script's logs are short and shown whole; real commands need wider labels

// Return the shortest text that identifies an entry: "put k v" becomes "k=v".
function entryLabel(entry) {
  const [, , kind, text] = entry;
  if (isInternal(entry)) return "internal";
  return kind === "command" ? text.replace(/^put (\S+) /, "$1=") : kind.replace("configuration", "config");
}

function drawEntry(state, index, x, y, width, height) {
  const entry = index >= state.first ? entries[state.log.get(index)] : undefined;
  const kind = entry ? `${isInternal(entry) ? "plain" : termClass(entry[1])}${index <= state.commit ? " committed" : ""}` : "absent";
  const title = entry ? `index ${index}, term ${entry[1]}, ${entry[2]} ${entry[3]}` : `index ${index}: ${index < state.first ? "compacted" : "not recorded"}`;
  const group = draw("g", { class: "slot", "data-index": index }, undefined, title), hasLabel = entry && height >= 36 && entryLabel(entry);
  group.append(draw("rect", { x: x + 1.5, y, width: width - 3, height, rx: 3, class: kind }));
  const size = clamp(Math.min(height / 3.6, width / 5.6), 12, 19), middle = { x: x + width / 2, y: y + height / 2 };
  group.append(draw("text", { ...middle, dy: hasLabel ? -1 : size / 2, class: "term", "font-size": size * 1.5 }, entry ? entry[1] : index < state.first ? "S" : "?"));
  if (hasLabel) group.append(draw("text", { ...middle, dy: size * 1.2, class: "label", "font-size": size }, clipped(entryLabel(entry), Math.floor(width / size / 0.58))));
  return group;
}

function paintLogs(states, offence, { end, focus }, width, height) {
  const leader = states.filter((one) => one.state === "up" && one.role === "leader").sort((a, b) => b.term - a.term)[0];
  const columns = Math.max(2, Math.floor((width - LABEL - 6) / MIN_CELL));
  const high = Math.min(end, Math.max(columns, focus + (columns >> 1))), low = Math.max(1, high - columns + 1);
  const cell = clamp((width - LABEL - 6) / (high - low + 1), MIN_CELL, MAX_CELL), row = Math.min(132, (height - HEAD) / states.length), box = clamp(row - 19, 0, 76);
  const x = (index) => LABEL + (index - low) * cell, isShown = (index) => index >= low && index <= high;
  const drawn = [draw("text", { x: 0, y: 15, class: "dim" }, "log index")];
  for (let index = high; index >= low; index -= high > 9999 ? 2 : 1) drawn.push(draw("text", { x: x(index + 0.5), y: 15, class: "dim middle" }, index));
  states.forEach((state, lane) => {
    const y = HEAD + lane * row + 4, group = draw("g", { class: state.state === "up" ? "" : "off", "data-log": lanes[lane] });
    group.append(draw("text", { x: 0, y: y + box / 2 - 1, class: "name" }, `${clipped([lanes[lane], trace.labels?.[lanes[lane]]].filter(Boolean).join(" "), 7)}${state === leader ? " \u2605" : ""}`));
    const isUnknown = state.state === "up" && !state.hasLog;
    if (isUnknown) group.append(draw("text", { x: LABEL + 4, y: y + box / 2, class: "dim" }, "log not visible"));
    else if (state.hasLog) group.append(draw("text", { x: 0, y: y + box / 2 + 15, class: "dim" }, `commit ${state.commit}`));
    for (let index = low; index <= Math.min(high, state.last); index++) group.append(drawEntry(state, index, x(index), y, cell, box));
    if (state.last && state.last < low) group.append(draw("text", { x: LABEL + 4, y: y + box / 2 + 5, class: "dim" }, `\u2190 ends at index ${state.last}`));
    const [match, next] = leader?.progress?.[lanes[lane]] ?? [];
    if (isShown(match)) group.append(draw("circle", { cx: x(match + 0.5), cy: y + box + 7, r: 4.5, class: "match" }, undefined, `matchIndex ${match}`));
    if (isShown(next)) group.append(draw("path", { d: `M${x(next + 0.5)} ${y + box + 2}l7 10h-14z`, class: "next" }, undefined, `nextIndex ${next}`));
    if (offence?.index && offence.lane === lane) {
      const left = x(offence.index);
      group.append(draw("rect", { x: left + 2, y: y - 1, width: cell - 6, height: box + 2, rx: 5, class: "offending", "data-index": offence.index }, undefined, "the offending entry"));
      if (offence.index > state.last) group.append(draw("text", { x: left + cell / 2, y: y + box / 2 + 4, class: "label alarm", "font-size": 12 }, cell < 68 ? "none" : "missing"));
      group.append(draw("circle", { cx: left + 3, cy: y, r: 9, class: "badge" }), draw("text", { x: left + 3, y: y + 5, class: "badge" }, "!"));
    }
    if (isShown(state.commit)) group.append(line(x(state.commit + 1), y - 3, x(state.commit + 1), y + box + 3, "commit"));
    drawn.push(group);
  });
  logs.replaceChildren(...drawn);
  logs.setAttribute("aria-label", `Logs. ${states.map((one, lane) => `${lanes[lane]}: ${one.hasLog ? `last index ${one.last}, commit index ${one.commit}` : "not visible"}.`).join(" ")}`);
}

// Paint the member `states` at time `t`. `offence` marks a member (`lane`) and optionally an entry (`index`).
let logsKey = "";
return (states, t, flights, offence, span = logSpan(states, offence)) => {
  if (!lanes.length) return;
  const { width, height } = ring.getBoundingClientRect(), canCut = actions.canCut?.() ?? false, wanted = [width, height, lanes.length, canCut].join();
  if (wanted !== layout) arrange(width, height, canCut);
  layout = wanted;
  const cuts = trace.cuts.filter((one) => one.begin <= t && (t < one.end || one.end >= trace.end));
  for (const link of links) paintLink(link, (from, to) => cuts.some((one) => one.from === from && one.to === to));
  states.forEach((state, lane) => paintMember(lane, state, height, offence?.lane === lane));
  paintPackets(flights);
  const size = logs.getBoundingClientRect();
  const key = JSON.stringify([size.width, size.height, offence, span, states.map(({ log, elapsed, timeout, ...rest }) => [rest, log.size, log.get(rest.last)])]);
  if (key !== logsKey) paintLogs(states, offence, span, size.width, size.height);
  logsKey = key;
};
}

// Fill the two lists of the legend inside `root`.
function writeClusterLegend(root, { hasOffence, hasInternal, hasPreVote }) {
  const [ringLegend, logsLegend] = root.querySelectorAll(".stage-legend ul");
  const item = (text, ...parts) => {
    const sample = draw("svg", { width: 22, height: 22, "aria-hidden": true });
    sample.append(...parts);
    return make("li", "", sample, text);
  };
  const packet = (text, kind, content = "") => item(text, messageSymbol({ kind, text: content }, 11, 11));
  const box = (kind) => draw("rect", { x: 2, y: 3, width: 18, height: 16, rx: 3, class: `plain ${kind}` });
  ringLegend.append(
    item("timer", draw("path", { d: "M11 3a8 8 0 1 1 -8 8", class: "timer" })), ...(hasPreVote ? [packet("pre-vote", "RequestPreVote")] : []), packet("vote", "RequestVote"),
    packet("append", "AppendEntries"), packet("accepted", "AppendEntriesReply"), packet("refused", "AppendEntriesReply", "refused"),
  );
  logsLegend.append(
    make("li", "", "number: term"), item("committed", box("committed")), item("uncommitted", box("")), item("commitIndex", line(11, 1, 11, 21, "commit")),
    item("matchIndex", draw("circle", { cx: 11, cy: 11, r: 4.5, class: "match" })), item("nextIndex", draw("path", { d: "M11 6l7 10h-14z", class: "next" })),
    ...(hasInternal ? [make("li", "", "grey: internal")] : []),
    ...(hasOffence ? [item("offending", draw("circle", { cx: 11, cy: 11, r: 9, class: "badge" }), draw("text", { x: 11, y: 16, class: "badge" }, "!"))] : []),
  );
}
