// A member of the ring, with its role, term, timer and votes.

const roleText = (state) => (state.state === "up" ? state.role || "starting" : state.state || "not seen yet");

// Return the votes of an election in progress: a candidate's tally, or whom a member has voted for.
function ballotOf(lanes, lane, state) {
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
function drawTimer(cx, cy, radius, ticksLeft, timeout) {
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

function drawNameAndTerm(cx, cy, radius, name, term) {
  const nameY = term ? cy - 1 : cy + radius * 0.2;
  const nameSize = radius * (name.length > 4 ? 0.36 : 0.58);
  const termSize = Math.max(11, radius * 0.38);
  return [
    draw("text", { x: cx, y: nameY, class: "name", "font-size": nameSize }, clipped(name, 8)),
    draw("text", { x: cx, y: cy + radius * 0.46, "font-size": termSize }, term ? `term ${term}` : ""),
  ];
}

// `sign` marks the member that a failure is about, and is "" for the others.
function paintMember({ lanes, centres, radius, height }, member, lane, state, sign) {
  const [cx, cy] = centres[lane];
  const isUp = state.state === "up";
  const isOffender = sign !== "";
  const ballot = ballotOf(lanes, lane, state);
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
  member.group.setAttribute(
    "class",
    `member is-${isUp ? state.role : "off"}${isOffender ? " offender" : ""}${sign === "\u2713" ? " is-safe" : ""}`,
  );

  const clickArea = () => draw("circle", { cx, cy, r: radius + 8, class: "target" });
  redrawIfNew(member, label + sign, label, clickArea, () => {
    const parts = [draw("circle", { cx, cy, r: radius, class: `body ${isUp ? termClass(state.term) : ""}` })];
    if (hasTimer) parts.push(drawTimer(cx, cy, radius, left, state.timeout));
    parts.push(...drawNameAndTerm(cx, cy, radius, lanes[lane], state.term));
    if (ballot) parts.push(drawBallot(ballot, cx, cy + radius - (radius > 36 ? 3 : 0)));
    const isInUpperHalf = cy < height * 0.45;
    const statusY = isInUpperHalf ? cy - radius - 12 : cy + radius + 26;
    const status = `${prefix} ${clipped(role, 14)}`.trim();
    parts.push(draw("text", { x: cx, y: statusY, class: "status" }, status));
    return parts;
  });
}
