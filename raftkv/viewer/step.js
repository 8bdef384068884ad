// The panel that explains the current step, and lists the steps around it.

// The Raft rule behind each message type, with its section in the thesis.
const RULES = [
  [/PreVote/, "Thesis \u00a79.6: a member that cannot win does not disrupt the cluster with a new term."],
  [
    /^RequestVote/,
    "Thesis \u00a73.4: a member votes once per term, for the first candidate whose log is at least as up to date (\u00a73.6.1).",
  ],
  [
    /^AppendEntriesReply/,
    "Thesis \u00a73.5: an entry of the leader's term is committed once a majority has stored it (\u00a73.6.2).",
  ],
  [
    /^AppendEntries/,
    "Thesis \u00a73.5: a follower accepts entries only if the preceding entry matches its log.",
  ],
  [
    /^Heartbeat/,
    "Thesis \u00a73.4: heartbeats reset the election timer; \u00a76.4: the replies confirm leadership.",
  ],
  [
    /^ReadIndex/,
    "Thesis \u00a76.4: a read is served once everything committed before the request is applied.",
  ],
  [/^Forward/, "Thesis \u00a76.2: a follower forwards client requests to the leader."],
  [
    /^InstallSnapshot/,
    "Thesis \u00a75.1: a follower that needs compacted entries receives the leader's snapshot.",
  ],
  [/^TimeoutNow/, "Thesis \u00a73.10: leadership is transferred to a member whose log is up to date."],
];

const memberPrefix = (lanes, step) => (step.lane === null ? "" : `${lanes[step.lane]} `);
const seconds = (t) => `${t.toFixed(6)} s`;

// A script, which has chapters, runs without a clock. Its times only order the events, and are never shown.
const isTimed = (trace) => !trace.chapters;

function messageText(trace, message) {
  const { lanes } = trace;
  const when = (t) => (isTimed(trace) ? ` ${seconds(t)}` : "");
  let fate = "in flight";
  if (message.arrived !== undefined) fate = `arrived${when(message.arrived)}`;
  else if (message.lost !== undefined) fate = `lost: ${message.why}`;
  return `${message.kind} ${lanes[message.from]} \u2192 ${lanes[message.to]}, sent${when(message.sent)}, ${fate}: ${message.text}`;
}

// Return the panel's paint function, which takes the states before the step. `go` jumps to a step.
function stepPanel(trace, cursor, go) {
  const { lanes, steps, messages, entries, failure } = trace;

  function ruleOf(step) {
    if (step.rule) return step.rule;
    const message = messages[step.message];
    return message ? (RULES.find(([kind]) => kind.test(message.kind))?.[1] ?? "") : "";
  }

  function changeTexts(step, before) {
    if (step.lane === null) return [];
    const old = before[step.lane];
    const changes = Object.entries(step.set ?? {})
      .filter(([name]) => !["progress", "elapsed", "timeout"].includes(name))
      .map(([name, value]) => `${name} ${old[name] || "\u2013"} \u2192 ${value || "\u2013"}`);
    const added = (step.add ?? []).map((entry) => indexOfEntry(entries[entry]));
    if (added.length) {
      changes.push(added.length > 1 ? `entries ${added[0]}\u2013${added.at(-1)}` : `entry ${added[0]}`);
    }
    return changes;
  }

  function writeStep(before) {
    const { current, following } = cursor;
    const step = steps[current];
    const failed = current === failure?.step;
    const count = `${current + 1} of ${steps.length}`;
    // On a script's page, the caption and the axis call its chapters steps.
    at("where").textContent = isTimed(trace) ? `Step ${count}, ${seconds(step.t)}` : `Event ${count}`;
    at("what").textContent =
      memberPrefix(lanes, step) +
      step.text +
      (failed && failure.rule ? ` \u2013 violates ${failure.source || failure.check}: ${failure.rule}` : "");
    at("what").className = failed ? "failed" : "";
    at("where").parentElement.setAttribute("aria-live", following ? "off" : "polite");
    at("carried").textContent = step.message === undefined ? "" : messageText(trace, messages[step.message]);
    at("rule").textContent = ruleOf(step);
    at("changes").replaceChildren(...changeTexts(step, before).map((text) => make("li", "", text)));
  }

  function writeAround() {
    const { current, stops, stopIndex } = cursor;
    const place = stopIndex(current);
    const rows = [];
    for (let i = Math.max(0, place - 7); i <= Math.min(stops.length - 1, place + 7); i++) {
      const number = stops[i];
      const step = steps[number];
      let kind = weight(step) >= 2 ? "big" : "";
      if (number === failure?.step) kind = "failed";
      const label = isTimed(trace) ? step.t.toFixed(4) : number + 1;
      const button = make("button", kind, `${label} ${memberPrefix(lanes, step)}${step.text}`);
      button.title = step.text;
      button.tabIndex = -1;
      if (number === current) button.setAttribute("aria-current", "step");
      button.addEventListener("click", () => go(number));
      rows.push(make("li", "", button));
    }
    at("around").replaceChildren(...rows);
  }

  const writeAroundIfNew = onlyIfNew(writeAround);
  return (before) => {
    const { current, stops } = cursor;
    writeStep(before);
    writeAroundIfNew([current, stops.length, stops.at(-1), steps[current].t].join(" "));
  };
}
