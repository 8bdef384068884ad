// The logs of the cluster view, as in Figure 7 of the Raft paper.

const LABEL = 104; // the width of the members' names; all these sizes are in pixels
const HEAD = 22; // the height of the row of indexes
const MAX_CELL = 112; // the width of an entry

const WITHHELD = "hidden until it has caught up";

const indexOfEntry = ([index]) => index;
const isCommand = ([, , kind]) => kind === "command";
const isInternal = ([, , kind]) => kind === "internal"; // the members' own bookkeeping

// Return the index after the longest log, and the index to keep in view.
function logSpan(states, offence) {
  const end = Math.max(offence?.index ?? 0, ...states.map((one) => one.last)) + 1;
  return { end, focus: offence?.index ?? states[offence?.lane]?.last ?? end };
}

// Return the shortest text that identifies an entry: "put k v" becomes "k=v". A key may be in quotes.
function entryLabel(entry) {
  const [, , kind, text] = entry;
  return kind === "command"
    ? text.replace(/^put ("(?:[^"\\]|\\.)*"|\S+) /, "$1=")
    : kind.replace("configuration", "config");
}

const ruler = document.createElement("canvas").getContext("2d");

// Return as much of a label as fits into `width` at this font size.
function fitted(label, size, width) {
  ruler.font = `${size}px system-ui, sans-serif`;
  let length = Math.floor(width / size / 0.58);
  while (length > 1 && ruler.measureText(clipped(label, length)).width > width - 4) length--;
  return clipped(label, length);
}

function drawEntry(trace, state, index, x, y, width, height) {
  const entry = index >= state.first ? trace.entries[state.log.get(index)] : undefined;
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
    const reason = state.withholdsLog ? WITHHELD : "not recorded";
    return slot(
      `index ${index}: ${isCompacted ? "compacted" : reason}`,
      box("absent"),
      write(isCompacted ? "S" : "?", "term", size * 1.5, size / 2),
    );
  }
  const [, term, kind, text] = entry;
  const frame = box(
    `${isInternal(entry) ? "plain" : termClass(term)}${index <= state.commit ? " committed" : ""}`,
  );
  const label = fitted(entryLabel(entry), size, width);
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
function logGrid(trace, { end, focus }, rows, width, height) {
  const minCell = trace.chapters ? 44 : 68; // a script's logs are short and shown whole; real commands need wider labels
  const available = width - LABEL - 6;
  const columns = Math.max(2, Math.floor(available / minCell));
  const high = Math.min(end, Math.max(columns, focus + Math.floor(columns / 2)));
  const low = Math.max(1, high - columns + 1);
  const cell = clamp(available / (high - low + 1), minCell, MAX_CELL);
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
function drawLog(trace, lane, state, leader, offence, grid) {
  const { low, high, cell, row, box, x } = grid;
  const isShown = (index) => index >= low && index <= high;
  const name = trace.lanes[lane];
  const y = HEAD + lane * row + 4;
  const group = draw("g", { class: state.state === "up" ? "" : "off", "data-log": name });
  const write = (text, kind, left, dy) =>
    group.append(draw("text", { x: left, y: y + box / 2 + dy, class: kind }, text));

  const heading = clipped([name, trace.labels?.[name]].filter(Boolean).join(" "), 7);
  write(roleText(state) === "leader" ? `${heading} \u2605` : heading, "name", 0, -1);
  if (state.hasLog) write(state.note ?? `commit ${state.commit}`, "dim note", 0, 15);
  else if (state.state === "up") write("log not visible", "dim", LABEL + 4, 0);

  if (state.withholdsLog && state.last && state.log.size === 0) {
    write(`log to index ${state.last}, ${WITHHELD}`, "dim", LABEL + 4, 5);
    return group;
  }
  for (let index = low; index <= Math.min(high, state.last); index++) {
    group.append(drawEntry(trace, state, index, x(index), y, cell, box));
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

function paintLogs(logs, trace, states, offence, span, width, height) {
  const grid = logGrid(trace, span, states.length, width, height);
  const headings = [draw("text", { x: 0, y: 15, class: "dim" }, trace.heading ?? "log index")];
  const stride = grid.high > 9999 ? 2 : 1; // long numbers would touch each other
  for (let index = grid.high; index >= grid.low; index -= stride) {
    headings.push(draw("text", { x: grid.x(index + 0.5), y: 15, class: "dim middle" }, index));
  }
  const leader = newestLeader(states);
  const rows = states.map((state, lane) => drawLog(trace, lane, state, leader, offence, grid));
  logs.replaceChildren(...headings, ...rows);
  const descriptions = states.map((state, lane) => `${trace.lanes[lane]}: ${logText(trace, state)}.`);
  logs.setAttribute("aria-label", `Logs. ${descriptions.join(" ")}`);
}

function logText(trace, state) {
  if (!state.hasLog) return "not visible";
  if (state.hidesCommitIndex) {
    return [...state.log.values()].map((entry) => entryLabel(trace.entries[entry])).join(", ") || "empty";
  }
  return `last index ${state.last}, commit index ${state.commit}`;
}

// Add the logs to `root`, and return their paint function. The arguments are as for `clusterView`.
function logsPanel(root, trace) {
  const logs = draw("svg", { class: "logs", role: "img" });
  root.append(logs);
  let logsKey = "";
  return (states, offence, span) => {
    // The logs are repainted only when something that they show has changed, which the timers are not.
    const size = sizeOfDrawing(logs, trace);
    const key = JSON.stringify([
      trace.version,
      trace.lanes,
      size.width,
      size.height,
      offence,
      span,
      states.map(({ log, elapsed, timeout, ...rest }) => [rest, log.size, log.get(rest.last)]),
    ]);
    if (key !== logsKey) paintLogs(logs, trace, states, offence, span, size.width, size.height);
    logsKey = key;
  };
}
