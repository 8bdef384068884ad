// The moves that a click can make in the playground, as pairs of a label and a move. The core decides their effect.

const has = (names, name) => (names ?? "").split(" ").includes(name);
const cutMoves = (links) => links.map(([from, to]) => `cut ${from}->${to}`);

// Return the member that a client would ask: the leader of the highest term, or else any that is up.
export function contactOf(members) {
  const up = members.filter((one) => one.state === "up");
  return up.filter((one) => one.role === "leader").sort((a, b) => b.term - a.term)[0] ?? up[0] ?? members[0];
}

export function memberMoves(name, members, parts, command) {
  const member = members.find((one) => one.name === name), contact = contactOf(members);
  const others = members.filter((one) => one !== member && one.state).map((one) => one.name), isUp = member.state === "up";
  const canChange = parts.includes("membership"), isLearner = has(contact.learners, name), isVoter = has(contact.voters, name);
  return [
    isUp ? ["Crash", `crash ${name}`] : member.state ? ["Restart", `restart ${name}`] : ["Start", `start ${name}`],
    isUp && member.role !== "leader" && has(member.voters, name) && ["Time out", `timeout ${name}`],
    isUp && command && [`Write ${command} here`, `propose ${name} ${command}`],
    isUp && parts.includes("read_index") && ["Read here", `read ${name}`],
    isUp && parts.includes("snapshots") && ["Take a snapshot", `snapshot ${name}`],
    others.length > 0 && ["Cut all its links", `partition ${name} | ${others.join(" ")}`],
    canChange && isLearner && ["Promote to voter", `change ${contact.name} promote ${name}`],
    canChange && (isVoter || isLearner ? ["Remove from the cluster", `change ${contact.name} remove ${name}`] : ["Add as a learner", `change ${contact.name} add-learner ${name}`]),
  ].filter(Boolean);
}

// `script` is the run so far. Its length makes a label that no other delayed message has.
export function messageMoves({ address }, script) {
  return [["Deliver now", `deliver ${address}`], ["Delay until released", `hold m${script.length} ${address}`], ["Drop", `drop ${address}`]];
}

// Cut a link in both directions, or restore it. The script language only heals all links at once.
export function linkMove(a, b, isCut, cut) {
  const others = cut.filter((ends) => !(ends.includes(a) && ends.includes(b)));
  return (isCut ? ["heal", ...cutMoves(others)] : cutMoves([[a, b], [b, a]])).join("; ");
}

export function addMove(members) {
  const name = `n${members.filter((one) => one.state).length + 1}`;
  return `start ${name}; change ${contactOf(members).name} add-learner ${name}`;
}
