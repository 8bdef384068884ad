"use strict";
// The table of what each member reports, and the line that sums it up.

function sizeText(count) {
  if (count < 1e6) return `${(count / 1e3).toFixed(0)} kB`;
  if (count < 1e9) return `${(count / 1e6).toFixed(1)} MB`;
  return `${(count / 1e9).toFixed(2)} GB`;
}

function durationText(duration) {
  const seconds = Math.max(0, duration); // a member's clock can be a little ahead of this page's
  const hours = Math.floor(seconds / 3600);
  const minutes = Math.floor(seconds / 60) % 60;
  const rest = String(Math.floor(seconds % 60)).padStart(2, "0");
  if (hours) return `${hours}h${String(minutes).padStart(2, "0")}m`;
  if (minutes) return `${minutes}m${rest}s`;
  return `${Math.floor(seconds)}s`;
}

// Return a member's table row. Rows are reused, so that a redraw never swallows a click.
function memberRow(name) {
  const found = at("rows").querySelector(`[data-member="${CSS.escape(name)}"]`);
  if (found) return found;
  const row = make(
    "tr",
    "",
    make("th", "", name, make("div", "small")),
    ...Array.from({ length: 10 }, () => make("td", "")),
  );
  row.firstChild.scope = "row";
  row.dataset.member = name;
  for (const place of [4, 5, 6, 7, 8, 9]) row.children[place].className = "number";
  return row;
}

function writeRow(name, state, maxCommit, t) {
  const row = memberRow(name);
  const isUp = state.state === "up";
  let status = "unreachable";
  if (isUp) status = statusOf(name, state);
  else if (!state.state) status = "no report yet";
  else if (state.state === "unseen") status = "unseen";
  else if (state.seen !== undefined) status = `last seen ${durationText(t - state.seen)} ago`;
  else if (state.state === "paused") status = "paused";
  const texts = state.role
    ? [
        status,
        state.term,
        state.leader || "none",
        state.last,
        state.commit,
        state.applied,
        isUp ? maxCommit - state.applied : "",
        state.disk === undefined ? "" : sizeText(state.disk),
        isUp && state.begun !== undefined ? durationText(t - state.begun) : "",
        isUp ? state.sees || "none" : "",
      ]
    : [status, ...Array(9).fill("")];
  texts.forEach((text, place) => {
    if (row.children[place + 1].textContent !== String(text)) row.children[place + 1].textContent = text;
  });
  row.firstChild.lastChild.textContent = state.core ? `runs ${state.core}` : "";
  row.className = isUp ? "" : "gone";
  row.children[1].className = isUp ? `role-${state.role}` : "";
  return row;
}

// Summarize which leader and term each reachable member reports.
function opinionsOf(lanes, states) {
  const groups = new Map();
  lanes.forEach((name, lane) => {
    const state = states[lane];
    if (state?.state !== "up") return;
    const report = state.leader
      ? `${state.leader} leads term ${state.term}`
      : `no leader in term ${state.term}`;
    groups.set(report, [...(groups.get(report) ?? []), name]);
  });
  const sorted = [...groups].sort((a, b) => b[1].length - a[1].length);
  return (
    sorted
      .map(([report, names]) => `${names.join(", ")} ${names.length > 1 ? "report" : "reports"}: ${report}`)
      .join(" \u00b7 ") || "no member is reachable"
  );
}

const memberNames = (lanes, states) => lanes.filter((_, lane) => isMember(states[lane])).sort(inOrder);

// Write the members' `states` at time `t`. Nothing else is read, so a past step looks as it did.
function writeMemberTable(lanes, states, t) {
  const maxCommit = Math.max(0, ...states.map((one) => one.commit));
  const stateOf = (name) => states[lanes.indexOf(name)];
  const rows = memberNames(lanes, states).map((name) => writeRow(name, stateOf(name), maxCommit, t));
  const { children } = at("rows");
  const isSame = children.length === rows.length && rows.every((row, place) => children[place] === row);
  if (!isSame) at("rows").replaceChildren(...rows);
  const opinions = opinionsOf(lanes, states);
  if (at("opinions").textContent !== opinions) at("opinions").textContent = at("opinions").title = opinions;
}
