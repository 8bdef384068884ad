// The cluster view: the members in a ring, and beside it their logs as in Figure 7 of the Raft paper.

const FAMILIES = [["vote", /Vote|TimeoutNow/], ["read", /^Read|Forward/], ["snap", /Snapshot/]];
const family = (message) => (weight(message) === 0 ? "beat" : FAMILIES.find(([, kind]) => kind.test(message.kind))?.[0] ?? "append");
const isReply = (message) => message.kind.endsWith("Reply");
const roleText = (state) => (state.state === "up" ? state.role || "starting" : state.state || "not started");

// A request is a disc with its initial. A reply is a circle with a tick, or with a cross if it refuses.
function messageSymbol(message, cx, cy) {
  const letter = isReply(message) ? (/refused|no match/.test(message.text) ? "\u2717" : "\u2713")
    : family(message) === "beat" ? "H" : message.kind.replace(/^(Request|Install)/, "")[0];
  const group = draw("g", { class: `packet ${family(message)}${isReply(message) ? " reply" : ""}` }, undefined, `${message.kind}: ${message.text}`);
  group.append(draw("circle", { cx, cy, r: 10 }), draw("text", { x: cx, y: cy + 4.5 }, letter));
  return group;
}

// Create the view inside `root`, and return its paint function. `actions` may have `onMember(name)`, and
// `onLink(name, name, isCut)` with `canCut()`.
function clusterView(root, trace, actions = {}) {
const { lanes, entries } = trace;
const ring = draw("svg", { class: "members", role: "group", "aria-label": "Members and links" });
const logs = draw("svg", { class: "logs", role: "img" });
const packets = draw("g", {});
root.append(ring, logs);
let layout = "", radius, centres, links, members;

// ---------------------------------------------------------------- the ring

function makeButton(element, action) {
  element.setAttribute("role", "button");
  element.setAttribute("tabindex", 0);
  element.addEventListener("click", action);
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
  radius = clamp(height / (count > 5 ? 13 : 10), 28, 40);
  const margin = radius + 27, ys = angles.map((angle) => -Math.cos(angle)), top = Math.min(...ys), span = Math.max(...ys) - top;
  const widest = Math.max(0.1, ...angles.map(Math.sin)), half = Math.min(width / 2 - radius - 30, height * 0.7);
  centres = angles.map((angle, lane) => [
    width / 2 + (half * Math.sin(angle)) / widest, span > 0.01 ? margin + ((ys[lane] - top) / span) * (height - 2 * margin) : height / 2,
  ]);
  links = lanes.flatMap((_, to) => lanes.slice(0, to).map((_, from) => ({ from, to, group: draw("g", { "data-link": `${lanes[from]}-${lanes[to]}` }) })));
  members = lanes.map((name) => ({ group: draw("g", { "data-member": name, role: "img" }) }));
  for (const link of canCut ? links : []) makeButton(link.group, () => actions.onLink(lanes[link.from], lanes[link.to], link.isCut));
  if (actions.onMember) members.forEach(({ group }, lane) => makeButton(group, () => actions.onMember(lanes[lane])));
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

function paintMember(lane, state, height, isOffender) {
  const [cx, cy] = centres[lane], role = roleText(state), isUp = state.state === "up";
  const left = isUp && state.timeout && state.role !== "leader" ? Math.max(0, state.timeout - state.elapsed) : null;
  const label = `${lanes[lane]}: ${role}, term ${state.term}${left === null ? "" : `, election timeout in ${left} of ${state.timeout} ticks`}`;
  members[lane].group.setAttribute("class", `member is-${isUp ? state.role : "off"}${isOffender ? " offender" : ""}`);
  update(members[lane], label + isOffender, label, () => draw("circle", { cx, cy, r: radius + 8, class: "target" }), () => [
    draw("circle", { cx, cy, r: radius, class: `body ${isUp ? termClass(state.term) : ""}` }),
    ...(left === null ? [] : [draw("circle", {
      cx, cy, r: radius + 5, class: "timer", pathLength: state.timeout, "stroke-dasharray": `${left} ${state.timeout}`, transform: `rotate(-90 ${cx} ${cy})`,
    })]),
    draw("text", { x: cx, y: cy - 1, class: "name", "font-size": radius * (lanes[lane].length > 4 ? 0.36 : 0.58) }, clipped(lanes[lane], 8)),
    draw("text", { x: cx, y: cy + radius * 0.46, "font-size": Math.max(11, radius * 0.38) }, state.term ? `term ${state.term}` : ""),
    draw("text", { x: cx, y: cy < height * 0.45 ? cy - radius - 12 : cy + radius + 22, class: "status" }, `${isOffender ? "\u26a0 " : role === "leader" ? "\u2605 " : ""}${clipped(role, 14)}`),
  ]);
}

// `flights` are pairs of a message and the share of its link that it has covered.
function paintPackets(flights) {
  const MAX_PER_LINK = 4, byLink = new Map(), drawn = [];
  for (const [message, share] of flights) {
    const key = `${message.from} ${message.to}`, ahead = byLink.get(key) ?? [];
    if (message.from === message.to || ahead.length >= MAX_PER_LINK) continue;
    const [x1, y1] = along(message.from, message.to, 0), [x2, y2] = along(message.from, message.to, 1), gap = 21 / Math.hypot(x2 - x1, y2 - y1);
    const place = ahead.some((other) => Math.abs(other - share) < gap) ? Math.min(...ahead) - gap : share;
    byLink.set(key, [...ahead, place]);
    drawn.push(messageSymbol(message, ...along(message.from, message.to, Math.max(0, place), 9)));
  }
  packets.replaceChildren(...drawn);
}

// ---------------------------------------------------------------- the logs

const LABEL = 104, HEAD = 22, MAX_CELL = 84;
const MIN_CELL = trace.chapters ? 44 : 68; // a script's logs are short and shown whole; real commands need wider labels

// Return the shortest text that identifies an entry: "put k v" becomes "k=v".
const entryLabel = ([, , kind, text]) => (kind === "command" ? text.replace(/^put (\S+) /, "$1=") : kind.replace("configuration", "config"));

function drawEntry(state, index, x, y, width, height) {
  const entry = index >= state.first ? entries[state.log.get(index)] : undefined;
  const kind = entry ? `${termClass(entry[1])}${index <= state.commit ? " committed" : ""}` : "absent";
  const title = entry ? `index ${index}, term ${entry[1]}, ${entry[2]} ${entry[3]}` : `index ${index}: ${index < state.first ? "compacted" : "not recorded"}`;
  const group = draw("g", { class: "slot", "data-index": index }, undefined, title), hasLabel = entry && height >= 36 && entryLabel(entry);
  group.append(draw("rect", { x: x + 1.5, y, width: width - 3, height, rx: 3, class: kind }));
  group.append(draw("text", { x: x + width / 2, y: y + height / 2 + (hasLabel ? -1 : 6), class: "term" }, entry ? entry[1] : index < state.first ? "S" : "?"));
  if (hasLabel) group.append(draw("text", { x: x + width / 2, y: y + height / 2 + 14, class: "label" }, clipped(entryLabel(entry), Math.floor(width / 8.2))));
  return group;
}

function paintLogs(states, offence, width, height) {
  const leader = states.filter((one) => one.state === "up" && one.role === "leader").sort((a, b) => b.term - a.term)[0];
  const columns = Math.max(2, Math.floor((width - LABEL - 6) / MIN_CELL)), end = Math.max(offence?.index ?? 0, ...states.map((one) => one.last)) + 1;
  const focus = offence?.index ?? states[offence?.lane]?.last ?? end;
  const high = Math.min(end, Math.max(columns, focus + (columns >> 1))), low = Math.max(1, high - columns + 1);
  const cell = clamp((width - LABEL - 6) / (high - low + 1), MIN_CELL, MAX_CELL), row = Math.min(132, (height - HEAD) / states.length), box = Math.min(64, row - 19);
  const x = (index) => LABEL + (index - low) * cell, isShown = (index) => index >= low && index <= high;
  const drawn = [draw("text", { x: 0, y: 15, class: "dim" }, "log index")];
  for (let index = high; index >= low; index -= high > 9999 ? 2 : 1) drawn.push(draw("text", { x: x(index + 0.5), y: 15, class: "dim middle" }, index));
  states.forEach((state, lane) => {
    const y = HEAD + lane * row + 4, group = draw("g", { class: state.state === "up" ? "" : "off", "data-log": lanes[lane] });
    group.append(draw("text", { x: 0, y: y + box / 2 - 1, class: "name" }, `${clipped(lanes[lane], 7)}${state === leader ? " \u2605" : ""}`));
    group.append(draw("text", { x: 0, y: y + box / 2 + 14, class: "dim" }, `commit ${state.commit}`));
    for (let index = low; index <= Math.min(high, state.last); index++) group.append(drawEntry(state, index, x(index), y, cell, box));
    if (state.last && state.last < low) group.append(draw("text", { x: LABEL + 4, y: y + box / 2 + 5, class: "dim" }, `\u2190 ends at index ${state.last}`));
    const [match, next] = leader?.progress?.[lanes[lane]] ?? [];
    if (isShown(match)) group.append(draw("circle", { cx: x(match + 0.5), cy: y + box + 7, r: 4.5, class: "match" }, undefined, `matchIndex ${match}`));
    if (isShown(next)) group.append(draw("path", { d: `M${x(next + 0.5)} ${y + box + 2}l7 10h-14z`, class: "next" }, undefined, `nextIndex ${next}`));
    if (offence?.index && offence.lane === lane) {
      const left = x(offence.index);
      group.append(draw("rect", { x: left + 2, y: y - 1, width: cell - 6, height: box + 2, rx: 5, class: "offending", "data-index": offence.index }, undefined, "the offending entry"));
      if (offence.index > state.last) group.append(draw("text", { x: left + cell / 2, y: y + box / 2 + 4, class: "label alarm" }, "missing"));
      group.append(draw("circle", { cx: left + 3, cy: y, r: 9, class: "badge" }), draw("text", { x: left + 3, y: y + 5, class: "badge" }, "!"));
    }
    if (isShown(state.commit)) group.append(line(x(state.commit + 1), y - 3, x(state.commit + 1), y + box + 3, "commit"));
    drawn.push(group);
  });
  logs.replaceChildren(...drawn);
  logs.setAttribute("aria-label", `Logs. ${states.map((one, lane) => `${lanes[lane]}: last index ${one.last}, commit index ${one.commit}.`).join(" ")}`);
}

// Paint the member `states` at time `t`. `offence` marks a member (`lane`) and optionally an entry (`index`).
let logsKey = "";
return (states, t, flights, offence) => {
  if (!lanes.length) return;
  const { width, height } = ring.getBoundingClientRect(), canCut = actions.canCut?.() ?? false, wanted = [width, height, lanes.length, canCut].join();
  if (wanted !== layout) arrange(width, height, canCut);
  layout = wanted;
  const cuts = trace.cuts.filter((one) => one.begin <= t && (t < one.end || one.end >= trace.end));
  for (const link of links) paintLink(link, (from, to) => cuts.some((one) => one.from === from && one.to === to));
  states.forEach((state, lane) => paintMember(lane, state, height, offence?.lane === lane));
  paintPackets(flights);
  const size = logs.getBoundingClientRect();
  const key = JSON.stringify([size.width, size.height, offence, states.map(({ log, elapsed, timeout, ...rest }) => [rest, log.size, log.get(rest.last)])]);
  if (key !== logsKey) paintLogs(states, offence, size.width, size.height);
  logsKey = key;
};
}

// Fill the legend below the cluster view.
function writeClusterLegend(hasFailure) {
  const item = (text, ...parts) => {
    const sample = draw("svg", { width: 22, height: 22, "aria-hidden": true });
    sample.append(...parts);
    return make("li", "", sample, text);
  };
  const packet = (text, kind, content = "") => item(text, messageSymbol({ kind, text: content }, 11, 11));
  const box = (kind) => draw("rect", { x: 2, y: 3, width: 18, height: 16, rx: 3, class: `t1 ${kind}` });
  at("ring-legend").append(
    item("election timer", draw("path", { d: "M11 3a8 8 0 1 1 -8 8", class: "timer" })), packet("pre-vote", "RequestPreVote"), packet("vote", "RequestVote"),
    packet("append", "AppendEntries"), packet("accepted", "AppendEntriesReply"), packet("refused", "AppendEntriesReply", "refused"),
  );
  at("logs-legend").append(
    make("li", "", "number: term"), item("committed", box("committed")), item("uncommitted", box("")), item("commitIndex", line(11, 1, 11, 21, "commit")),
    item("matchIndex", draw("circle", { cx: 11, cy: 11, r: 4.5, class: "match" })), item("nextIndex", draw("path", { d: "M11 6l7 10h-14z", class: "next" })),
    ...(hasFailure ? [item("offending", draw("circle", { cx: 11, cy: 11, r: 9, class: "badge" }), draw("text", { x: 11, y: 16, class: "badge" }, "!"))] : []),
  );
}
