"use strict";
// The table of what each member reports, and the line that sums it up.

function sizeText(count) {
  if (count < 1e6) return `${(count / 1e3).toFixed(0)} kB`;
  if (count < 1e9) return `${(count / 1e6).toFixed(1)} MB`;
  return `${(count / 1e9).toFixed(2)} GB`;
}

function durationText(seconds) {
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

// `one` is what `followMembers` knows of the member now. It knows nothing of one that has been removed since.
function writeRow(name, one, state, maxCommit, isPaused) {
  const row = memberRow(name);
  const isUp = state.state === "up";
  const about = isPaused ? null : one?.about;
  let status = "unreachable";
  if (isUp) status = statusOf(name, state);
  else if (!state.state) status = "no report yet";
  else if (state.state === "unseen") status = "unseen";
  else if (about) status = `last seen ${durationText(now() - one.seen)} ago`;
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
        about ? sizeText(about.disk) : "",
        isUp && about ? durationText(about.upFrom + now()) : "",
        isUp ? state.sees || "none" : "",
      ]
    : [status, ...Array(9).fill("")];
  texts.forEach((text, place) => {
    if (row.children[place + 1].textContent !== String(text)) row.children[place + 1].textContent = text;
  });
  row.firstChild.lastChild.textContent = one?.about?.core ? `runs ${one.about.core}` : "";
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

function writeMemberTable(members, lanes, states, isPaused) {
  const maxCommit = Math.max(0, ...states.map((one) => one.commit));
  const stateOf = (name) => states[lanes.indexOf(name)];
  const rows = lanes
    .filter((name) => stateOf(name).state !== "removed")
    .sort(inOrder)
    .map((name) => writeRow(name, members.get(name), stateOf(name), maxCommit, isPaused));
  const { children } = at("rows");
  const isSame = children.length === rows.length && rows.every((row, place) => children[place] === row);
  if (!isSame) at("rows").replaceChildren(...rows);
  const opinions = opinionsOf(lanes, states);
  if (at("opinions").textContent !== opinions) at("opinions").textContent = at("opinions").title = opinions;
}
