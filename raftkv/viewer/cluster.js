// The cluster view: the members in a ring, and beside it their logs as in Figure 7 of the Raft paper.

// Return the size of a drawing in its own units, each of which is `scale` pixels.
function sizeOfDrawing(drawing, trace) {
  const { width, height } = drawing.getBoundingClientRect();
  if (!trace.scale) return { width, height };
  const size = { width: width / trace.scale, height: height / trace.scale };
  drawing.setAttribute("viewBox", `0 0 ${size.width} ${size.height}`);
  return size;
}

// Create the view inside `root`, and return its paint function. `actions` may have `onMember(name, element)`,
// `onMessage(message, element)`, and `onLink(name, name, isCut)` with `canCut()`.
// A simpler picture leaves things out: an entry's term may be 0, a state may have a `note` in place of its commit
// index, `hidesCommitIndex`, a `hiddenTerm` and the first and last index of an `outline`, and
// the trace may have another `heading` for the logs, and a `scale`.
// It may also have a `client`, which is then drawn; see `paintClient`.
function clusterView(root, trace, actions = {}) {
  const paintRing = ringPanel(root, trace, actions);
  const paintLogRows = logsPanel(root, trace);

  // Paint the member `states` at time `t`. `offence` marks a member (`lane`) with its `sign`, and optionally an entry
  // (`index`). Whoever replaces the trace's entries must change its `version`.
  return (states, t, flights, offence, span = logSpan(states, offence)) => {
    if (!trace.lanes.length) return;
    paintRing(states, t, flights, offence);
    paintLogRows(states, offence, span);
  };
}

// Like `clusterView`, but without the members that have been removed, or are not added yet. The others are numbered again.
function clusterViewOfMembers(root, trace, actions) {
  const shown = { ...trace, lanes: [] };
  const paint = clusterView(root, shown, actions);
  return (states, t, flights, offence, span) => {
    const kept = [...states.keys()].filter((lane) => isMember(states[lane]));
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
