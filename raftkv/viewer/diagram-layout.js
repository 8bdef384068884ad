// Where the parts of the space-time diagram go.

const GUTTER = 92;
const AXIS = 20;
const ROW = 14;
const MAX_FAULT_ROWS = 5;

// Return, for each lane, the intervals in which its state, role and term are constant.
function roleIntervals(trace) {
  const { lanes, steps } = trace;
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
function faultBars(trace) {
  const together = new Map();
  for (const cut of trace.cuts) {
    const key = `${cut.begin} ${cut.end}`;
    if (!together.has(key)) together.set(key, { begin: cut.begin, end: cut.end, links: [] });
    together.get(key).links.push([cut.from, cut.to]);
  }
  const cuts = [...together.values()].map((one) => ({
    ...one,
    text: `cut: ${linksText(trace.lanes, one.links)}`,
  }));
  return rowsOf([...cuts, ...trace.spans].sort((a, b) => a.begin - b.begin));
}

function linksText(lanes, links) {
  const isCut = (from, to) => links.some((one) => one[0] === from && one[1] === to);
  return links
    .filter(([from, to]) => from < to || !isCut(to, from))
    .map(([from, to]) => `${lanes[from]}${isCut(to, from) ? "\u21ce" : "\u219b"}${lanes[to]}`)
    .join(" ");
}

// Return the rows of the diagram, from top to bottom: lanes, faults and clients.
function diagramLayout(trace) {
  const { lanes } = trace;
  const byLane = roleIntervals(trace);
  const laneHeight = lanes.length > 5 ? 46 : 60;
  const bars = faultBars(trace);
  const faultRows = Math.min(MAX_FAULT_ROWS, Math.max(0, ...bars.map((bar) => bar.row + 1)));
  const names = trace.operations.map((one) => one.client);
  const sorted = [...new Set(names)].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  // The client with the wrong answer comes first, where it is in view however many there are.
  const blamed = trace.operations.filter((one) => one.wrong).map((one) => one.client);
  const clients = [...new Set([...blamed, ...sorted])];
  const faultsTop = AXIS + lanes.length * laneHeight + 4;
  const clientsTop = faultsTop + faultRows * ROW + (faultRows ? 6 : 0);
  const height = clientsTop + clients.length * ROW + 6;
  return { byLane, laneHeight, bars, faultRows, clients, faultsTop, clientsTop, height };
}
