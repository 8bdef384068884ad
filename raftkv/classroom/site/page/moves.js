// The moves that a click can make in the playground, each with its label. The core decides their effect.

const has = (names, name) => (names ?? "").split(" ").includes(name);
const cutMoves = (links) => links.map(([from, to]) => `cut ${from}->${to}`);

// Return the member that a client would ask: the leader of the highest term, or else any that is up.
export function contactOf(members) {
  const up = members.filter((member) => member.state === "up");
  const leaders = up.filter((member) => member.role === "leader").sort((one, other) => other.term - one.term);
  return leaders[0] ?? up[0] ?? members[0];
}

// `removed` says of each removed member whether it has stopped, which is permanent. `parts` are the core's
// features, and `command` is what a write would send.
export function memberMoves(name, members, removed, parts, command) {
  if (removed[name]) return [];
  const member = members.find((one) => one.name === name);
  const others = members.filter((one) => one !== member && one.state).map((one) => one.name);
  const moves = [];
  const offer = (label, move) => moves.push({ label, move });
  if (member.state === "up") {
    offer("Crash", `crash ${name}`);
    if (member.role !== "leader" && has(member.voters, name)) offer("Time out", `timeout ${name}`);
    if (command) offer(`Write ${command} here`, `propose ${name} ${command}`);
    if (parts.includes("read_index")) offer("Read here", `read ${name}`);
    if (parts.includes("snapshots")) offer("Take a snapshot", `snapshot ${name}`);
  } else if (member.state) {
    offer("Restart", `restart ${name}`);
  } else {
    offer("Start", `start ${name}`);
  }
  if (others.length > 0) offer("Cut all its links", `partition ${name} | ${others.join(" ")}`);
  if (parts.includes("membership") && !(name in removed)) {
    const contact = contactOf(members);
    const isLearner = has(contact.learners, name);
    if (isLearner) offer("Promote to voter", `change ${contact.name} promote ${name}`);
    if (isLearner || has(contact.voters, name)) {
      offer("Remove from the cluster", `change ${contact.name} remove ${name}`);
    } else {
      offer("Add as a learner", `change ${contact.name} add-learner ${name}`);
    }
  }
  return moves;
}

// `script` is the run so far. Its length makes a label that no other delayed message has.
export function messageMoves({ address }, script) {
  return [
    { label: "Deliver now", move: `deliver ${address}` },
    { label: "Delay until released", move: `hold m${script.length} ${address}` },
    { label: "Drop", move: `drop ${address}` },
  ];
}

// Cut a link in both directions, or restore it. The script language only heals all links at once.
export function linkMove(one, other, isCut, cutLinks) {
  if (!isCut) {
    return cutMoves([
      [one, other],
      [other, one],
    ]).join("; ");
  }
  const remaining = cutLinks.filter((ends) => !(ends.includes(one) && ends.includes(other)));
  return ["heal", ...cutMoves(remaining)].join("; ");
}

export function addMove(members) {
  const name = `n${members.filter((member) => member.state).length + 1}`;
  return `start ${name}; change ${contactOf(members).name} add-learner ${name}`;
}
