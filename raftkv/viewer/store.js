"use strict";
// The live page's keys with their versions and leases, and its watch. All use the ordinary client API.

const MAX_KEYS = 50;
const MAX_EVENTS = 50;
const MAX_LEASES = 20;
const LEASE_REFRESH_SECONDS = 5;
const LEASE_WAIT_SECONDS = 2; // only the leader knows a lease's time, and a member may have none
const POLL_MILLISECONDS = 500;

// Return a key or a value for the page. A long one unfolds.
function readable(data) {
  const text = decoded(data);
  if (short(text) === text) return text;
  return make("details", "", make("summary", "", make("span", "", short(text))), text);
}

function changeItem({ type, kv }) {
  const isDelete = type === "DELETE";
  const head = `rev ${kv.mod_revision} ${isDelete ? "DELETE" : "PUT"} `;
  return make("li", "", head, readable(kv.key), " ", isDelete ? "" : readable(kv.value));
}

const remark = (text) => make("li", "", text);

// Return a key's versions up to `kv`, newest first, as list items.
async function versionsOf(url, kv, compacted, signal) {
  const changes = [];
  if (compacted > 0) {
    const request = { key: kv.key, revision: compacted, serializable: true };
    const { kvs = [] } = await call(url, "kv/range", request, signal);
    changes.push(...kvs.map((oldest) => ({ kv: oldest })));
  }
  if (Number(kv.mod_revision) > compacted) {
    for await (const { events = [] } of watching(
      url,
      { key: kv.key, start_revision: compacted + 1 },
      signal,
    )) {
      const known = events.filter((event) => Number(event.kv.mod_revision) <= Number(kv.mod_revision));
      changes.push(...known);
      if (events.some((event) => Number(event.kv.mod_revision) >= Number(kv.mod_revision))) break;
    }
  }
  const items = changes.slice(-MAX_EVENTS).reverse().map(changeItem);
  if (changes.length > MAX_EVENTS) return [...items, remark("Older versions are left out.")];
  if (compacted === 0) return items;
  return [...items, remark(`Older versions, if any, were compacted at revision ${compacted}.`)];
}

// Set up the list of keys. `members` comes from `followMembers`.
function showKeys(members) {
  const leases = new Map(); // id -> remaining TTL, and when it was fetched
  let shown = ""; // what the list shows, or is being loaded for
  let loading = null; // the request for the list, with the `question` that it answers
  let history = null; // ends the request for a key's versions
  let isFetchingLease = false;
  let pastStates = null; // while paused: each member's state at the displayed step

  function leaseText(id) {
    if (!id || id === "0") return "";
    if (pastStates) return "yes"; // only the time that is left now is known
    const known = leases.get(id);
    if (!known || known.left === null || now() - known.at > 2 * LEASE_REFRESH_SECONDS) return "\u2026";
    return known.left < 0 ? "expired" : `${Math.max(0, Math.ceil(known.left - (now() - known.at)))} s`;
  }

  // Ask for the leases that are due, one at a time.
  async function fetchLeases(url, ids) {
    isFetchingLease = true;
    for (const id of ids.filter((one) => !(now() - leases.get(one)?.at < LEASE_REFRESH_SECONDS))) {
      const found = await call(url, "lease/timetolive", { ID: id }, within(LEASE_WAIT_SECONDS)).catch(
        () => null,
      );
      leases.set(id, { left: found && Number(found.TTL ?? 0), at: now() });
      if (!found) break;
    }
    isFetchingLease = false;
  }

  function writeLeases(name) {
    const cells = [...at("key-rows").querySelectorAll(".lease")];
    const ids = new Set(cells.map((one) => one.dataset.lease).filter((id) => id && id !== "0"));
    if (!isFetchingLease) fetchLeases(members.urlOf(name), [...ids].slice(0, MAX_LEASES));
    for (const cell of cells) cell.textContent = leaseText(cell.dataset.lease);
  }

  // A row stays while its key is unchanged, and so does what the reader has unfolded in it.
  function rowOf(name, kv) {
    const version = [name, kv.key, kv.mod_revision].join(" ");
    const shownRow = [...at("key-rows").children].find((row) => row.dataset.version === version);
    if (shownRow) return shownRow;
    const key = decoded(kv.key);
    const past = make("button", "", "history");
    past.title = `Show the uncompacted versions of ${key}`;
    past.addEventListener("click", () => showHistory(name, kv));
    const lease = make("td", "number lease", leaseText(kv.lease));
    lease.dataset.lease = kv.lease ?? "";
    const found = make(
      "tr",
      "",
      make("th", "", readable(kv.key)),
      make("td", "", readable(kv.value)),
      make("td", "number", kv.version),
      make("td", "number", kv.mod_revision),
      lease,
      make("td", "", past),
    );
    found.firstChild.scope = "row";
    found.dataset.version = version;
    return found;
  }

  function writeKeys(text, rows = []) {
    at("as-of").textContent = text;
    at("key-rows").replaceChildren(...rows);
  }

  // Show the keys of member `name`, as `source` has them. `revision` is 0 for the newest.
  async function loadKeys(name, source, filter, revision, signal) {
    const request = { ...prefixed(filter), limit: MAX_KEYS, serializable: true, revision };
    const { kvs = [], count, header } = await call(members.urlOf(source), "kv/range", request, signal);
    if (signal.aborted) return;
    const of = count > kvs.length ? ` of ${count}` : "";
    const keys = Number(count) === 1 ? "key" : "keys";
    writeKeys(
      `${kvs.length}${of} ${keys} on ${name} at ${revision ? "past " : ""}revision ${revision || header.revision}`,
      kvs.map((kv) => rowOf(source, kv)),
    );
  }

  // All members have the same keys at a revision, so another can stand in for one that is gone by now.
  function sourceOf(name, revision) {
    const hasIt = (one) => members.reachable().includes(one) && members.about(one).revision >= revision;
    return [name, ...members.names()].find(hasIt) ?? name;
  }

  // Reload the selected member's keys if they may have changed. Only a member that reports is asked: a paused one
  // would not respond, and a new cluster may have taken the port of a dead one.
  async function refresh() {
    const name = at("asked").value;
    if (!name) return;
    const filter = at("filter").value;
    const then = pastStates?.get(name);
    const past = then ? (then.revision ?? -1) : 0;
    const source = then ? sourceOf(name, past) : name;
    const isReachable = members.reachable().includes(source) && !(then?.state && then.state !== "up");
    const { revision, compacted, caught_up: hasCaughtUp } = members.about(source) ?? {};
    const isRefused = Boolean(members.get(source)?.refusal);
    const question = [name, source, isReachable, isRefused, hasCaughtUp, past, filter].join(" ");
    if (isReachable) writeLeases(source);
    if (loading?.question === question) return;
    const wanted = [question, past ? compacted : revision].join(" ");
    if (wanted === shown) return;
    shown = wanted;
    loading?.ending.abort();
    loading = null;
    if (isRefused) return writeKeys(`${name} refuses this page`);
    if (!isReachable) return writeKeys(`${name}: no response`);
    if (hasCaughtUp === false) return writeKeys(`${source} has not caught up with a leader yet`);
    if (past < 0) return writeKeys(`${name} had not reported at this step`);
    if (past && past < compacted) return writeKeys(`${name}: revision ${past} is compacted`);
    const ending = new AbortController();
    loading = { question, ending };
    try {
      await loadKeys(name, source, filter, past, ending.signal);
    } catch (error) {
      if (ending.signal.aborted) return;
      writeKeys(`${name}: ${error.message}`);
      shown = "";
    }
    if (!ending.signal.aborted) loading = null;
  }

  async function showHistory(name, kv) {
    history?.abort();
    const mine = (history = new AbortController());
    at("history").hidden = false;
    at("history-title").textContent = `Versions of ${short(decoded(kv.key))} on ${name}, when you asked`;
    at("versions").replaceChildren(remark(`waiting for ${name} \u2026`));
    const signal = within(REQUEST_SECONDS, mine.signal);
    const compacted = Math.max(0, members.about(name)?.compacted ?? 0); // it is -1 before the first compaction
    const items = await versionsOf(members.urlOf(name), kv, compacted, signal).catch((error) => [
      remark(`${name}: ${error.message}`),
    ]);
    if (history === mine) at("versions").replaceChildren(...items);
  }

  for (const id of ["filter", "asked"]) at(id).addEventListener("input", refresh);
  setInterval(refresh, POLL_MILLISECONDS);
  return {
    showPast(states) {
      pastStates = states;
    },
  };
}

// Set up the watch, which moves to another member when its own stops reporting.
function showWatch(members, recording, returnToPresent) {
  let watch = null; // its `range` of keys, the `next` revision that it needs, and the `member` that serves it

  let shownRevision = Infinity; // the log hides what came after it
  let loggedRevision = 0;

  const log = (text) => logItem(remark(text));

  function logItem(item, revision = loggedRevision) {
    item.dataset.revision = loggedRevision = revision;
    item.hidden = revision > shownRevision;
    at("changes-seen").prepend(item);
    while (at("changes-seen").childElementCount > MAX_EVENTS) at("changes-seen").lastChild.remove();
  }

  function logProblem(mine, text) {
    if (mine.problem !== text) log(text); // the same one comes again at each retry
    mine.problem = text;
  }

  // A learner refuses a watch.
  function candidates() {
    const isLearner = (name) => members.about(name).members.some((one) => one.name === name && one.learner);
    return members.reachable().filter((name) => !isLearner(name) && !recording.isCrashed(name));
  }

  async function follow(mine, name) {
    const request = { ...mine.range, ...(mine.next && { start_revision: mine.next }) };
    const responses = watching(members.urlOf(name), request, mine.ending.signal);
    for await (const { created, events = [], header } of responses) {
      if (watch !== mine) return;
      if (created) {
        mine.problem = "";
        log(
          mine.next
            ? `resumed on ${name} from revision ${mine.next}`
            : `watching on ${name} after revision ${header.revision}`,
        );
      }
      mine.next ||= Number(header.revision) + 1;
      for (const event of events) logItem(changeItem(event), Number(event.kv.mod_revision));
      if (events.length) mine.next = Number(events.at(-1).kv.mod_revision) + 1;
    }
  }

  async function keepWatching() {
    const mine = watch;
    if (!mine) return;
    const names = candidates();
    if (mine.member && !names.includes(mine.member)) mine.ending.abort();
    if (mine.member) return;
    if (names.length === 0) return logProblem(mine, "waiting for a voter that this page can reach");
    const name = names.includes(at("asked").value) ? at("asked").value : names[0];
    Object.assign(mine, { member: name, ending: new AbortController() });
    try {
      await follow(mine, name);
    } catch (error) {
      if (watch !== mine) return;
      if (error instanceof Compacted) {
        log(`gap: revisions ${mine.next} to ${error.revision - 1} are compacted, so their events are lost`);
        mine.next = error.revision;
      } else {
        logProblem(mine, `interrupted on ${name}: ${error.message}`);
      }
    }
    mine.member = null;
  }

  at("watch-form").addEventListener("submit", (event) => {
    event.preventDefault();
    watch?.ending?.abort();
    if (watch) log("stopped watching");
    else returnToPresent();
    watch = watch ? null : { range: prefixed(at("watched").value), next: 0, member: null };
    at("watch").setAttribute("aria-pressed", watch !== null);
    at("watched").readOnly = watch !== null;
    keepWatching();
  });
  setInterval(keepWatching, POLL_MILLISECONDS);
  return {
    showUpTo(revision) {
      shownRevision = revision;
      for (const item of at("changes-seen").children) item.hidden = Number(item.dataset.revision) > revision;
    },
  };
}
