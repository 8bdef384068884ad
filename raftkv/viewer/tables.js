// The tables of the members' logs and of the clients' requests.

const MAX_ROWS = 120;
const MAX_LIVE_ROWS = 40;

// Return the function that writes the table of logs for the members' states after a step.
function logTable({ lanes, steps, entries }, cursor) {
  function laneHead(lane, state) {
    const what = roleText(state);
    const chip = make("span", `chip ${state.state === "up" ? state.role : state.state}`);
    const detail = `term ${state.term}, vote ${state.vote || "\u2013"}, follows ${state.leader || "\u2013"}`;
    const marks =
      `commit ${state.commit}, applied ${state.applied}, on disk ${state.durable}` +
      (state.snapshot ? `, snapshot ${state.snapshot}` : "");
    const known = [state.term > 0 && detail, state.hasLog ? marks : "log not visible"].filter(Boolean);
    return make(
      "th",
      state.state === "up" ? "" : "off",
      chip,
      `${lanes[lane]} ${what}`,
      ...known.map((text) => make("small", "", text)),
    );
  }

  function cell(state, index, changed) {
    if (index > state.last) return make("td", "");
    if (index < state.first) {
      return make("td", "gone", index <= state.snapshot ? "in the snapshot" : "compacted");
    }
    const entry = entries[state.log.get(index)];
    if (!entry) return make("td", "gone", state.withholdsLog ? WITHHELD : "not recorded");
    const [, term, kind, text] = entry;
    const kinds = ["entry", termClass(term)];
    if (index <= state.commit) kinds.push("committed");
    if (changed.has(state.log.get(index))) kinds.push("changed");
    if (state.state !== "up") kinds.push("off");
    const marks =
      (index <= state.applied ? "\u2713" : "") +
      (index > state.durable ? "~" : "") +
      (index === state.snapshot ? "S" : "");
    const found = make("td", kinds.join(" "), make("b", "", String(term)));
    if (marks) found.append(make("em", "", marks));
    if (kind !== "command") found.append(make("em", "", kind));
    found.append(text);
    found.title = `index ${index}, term ${term}, ${kind}${text ? `: ${text}` : ""}`;
    return found;
  }

  function writeLogs(states, step) {
    const columns = [...states.keys()].filter((lane) => !states[lane].isToCome);
    const changed = new Set(step.add ?? []);
    const last = Math.max(0, ...states.map((one) => one.last));
    const low = Math.max(
      1,
      last - (cursor.following ? MAX_LIVE_ROWS : MAX_ROWS) + 1,
      Math.min(...states.filter((one) => one.last).map((one) => one.commit), last) - 20,
    );
    const head = make(
      "thead",
      "",
      make("tr", "", make("th", "index", "index"), ...columns.map((lane) => laneHead(lane, states[lane]))),
    );
    const body = make("tbody", "");
    for (let index = last; index >= low; index--) {
      const held = new Set(
        states.filter((one) => index <= one.last && index >= one.first).map((one) => one.log.get(index)),
      );
      const cells = columns.map((lane) =>
        cell(states[lane], index, lane === step.lane ? changed : new Set()),
      );
      body.append(
        make(
          "tr",
          held.size > 1 ? "differs" : "",
          make("th", "index", held.size > 1 ? `\u2260 ${index}` : String(index)),
          ...cells,
        ),
      );
    }
    if (low > 1) body.append(make("tr", "", make("th", "index", "\u2026")));
    at("log").replaceChildren(head, body);
    at("log").style.minWidth = `${48 + columns.length * 108}px`;
  }

  at("log-legend").textContent =
    "Number and colour: term. Frame: solid = committed here, dashed = not. " +
    "\u2713 applied, ~ not on disk yet, S the snapshot ends here, \u2260 logs differ at this index, bright frame: just added.";
  const writeLogsIfNew = onlyIfNew(writeLogs);
  return (states, number) => {
    const marked = Math.min(number, cursor.current); // a live run's last steps are mostly heartbeats
    const shown = states.map(({ log, sees, revision, disk, elapsed, timeout, ...values }) => values);
    writeLogsIfNew(JSON.stringify([marked, cursor.following, shown]), states, steps[marked]);
  };
}

// Write each client's latest request at time `t`.
function writeClients(trace, clients, t) {
  const rows = [];
  for (const client of clients) {
    const begun = trace.operations.filter((one) => one.client === client && one.begin <= t);
    // At the failure, show the request that it is about. The client may have gone on, or not have the answer yet.
    const blamed = trace.failure && trace.steps[trace.failure.step].t === t && begun.find((one) => one.wrong);
    const one = blamed || begun.at(-1);
    if (!one) continue;
    const ended = one.end !== null && one.end <= t;
    let outcome = ended ? one.outcome : "pending";
    const isAnswered = ended || blamed;
    if (isAnswered && one.wrong && one.answer) outcome = "wrong";
    rows.push(
      make(
        "tr",
        "",
        make("th", "", client),
        make("td", "", `via ${trace.lanes[one.lane]}`),
        make("td", "", one.text),
        make("td", `outcome-${outcome}`, outcome),
        make("td", "", isAnswered ? one.answer : ""),
        make("td", "", `since ${seconds(ended ? one.end : one.begin)}`),
      ),
    );
  }
  at("requests").replaceChildren(make("tbody", "", ...rows));
  at("clients").hidden = !clients.length;
}
