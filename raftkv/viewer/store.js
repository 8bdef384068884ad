"use strict";
// The key-value panel: requests, keys, versions, leases and watches, all through the ordinary client API.

const MAX_KEYS = 50;
const MAX_EVENTS = 50;
const MAX_VALUE_CHARS = 60;
const LEASE_REFRESH_SECONDS = 5;

// The member that served this page. It does so only at its root, so any path is the prefix of a proxy.
const HOME_URL = location.origin + location.pathname.replace(/\/+$/, "");

const FORBIDDEN = 403;
const MISDIRECTED = 421;
const PROXY_ADVICE =
  "The member refuses pages at this address. Start the cluster with " +
  `--host-whitelist own,${location.hostname} --cors own,${location.origin}`;

let requestWindow = window; // the window that makes requests; live.js replaces it with an iframe that may reach all members

const encoded = (text) => btoa(String.fromCharCode(...new TextEncoder().encode(text)));

function decoded(data = "") {
  const bytes = Uint8Array.from(atob(data), (one) => one.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `base64 ${data}`;
  }
}

const short = (text) =>
  text.length > MAX_VALUE_CHARS ? `${text.slice(0, MAX_VALUE_CHARS - 1)}\u2026` : text;

// Return etcd's key range for a prefix. The empty prefix covers all keys.
function prefixed(text) {
  if (!text) return { key: "AA==", range_end: "AA==" };
  const end = new TextEncoder().encode(text);
  end[end.length - 1]++; // no byte of UTF-8 is 255
  return { key: encoded(text), range_end: btoa(String.fromCharCode(...end)) };
}

async function call(url, path, body) {
  const answer = await requestWindow
    .fetch(`${url}/v3/${path}`, { method: "POST", body: JSON.stringify(body) })
    .catch(() => {
      throw new Error("no response");
    });
  const isText = answer.headers.get("Content-Type")?.startsWith("text/plain"); // the API's own errors are JSON
  if (isText && [FORBIDDEN, MISDIRECTED].includes(answer.status)) throw new Error(PROXY_ADVICE);
  const found = await answer.json();
  if (!answer.ok) throw new Error(found.message ?? found.error ?? answer.statusText);
  return found;
}

// Yield a watch's responses until it is aborted or its member disconnects.
async function* watching(url, request, signal) {
  const body = JSON.stringify({ create_request: request });
  const headers = { Accept: "text/event-stream" }; // otherwise jupyter-server-proxy waits for the stream's end
  const answer = await requestWindow.fetch(`${url}/v3/watch`, { method: "POST", headers, body, signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) if (line) yield JSON.parse(line).result;
  }
}

const changeText = ({ type, kv }) =>
  `rev ${kv.mod_revision} ${type === "DELETE" ? "DELETE" : "PUT"} ${short(decoded(kv.key))} ${type === "DELETE" ? "" : short(decoded(kv.value))}`;

// Set up the panel. `members` provides `urlOf(name)`, `about(name)`, `reachable()` and `isConnected(name)`.
// Requests are added to `recording`. `replay(request)` plays one back.
function showStore(members, recording, replay) {
  const leases = new Map(); // id -> remaining TTL, and when it was fetched
  let shown = "";
  let busy = false;
  let stress = 0;
  let count = 0;
  let pastRevisions = null; // while paused: each member's revision at the displayed step

  const target = () => at("asked").value;

  // Periodic requests go only to a connected member, because a new cluster may have taken the port of any other.
  // The key list also skips a paused member, since it waits for each response.
  const isReachable = (name) => members.reachable().includes(name);

  // ---------------------------------------------------------------- requests

  async function request(text, line, path, body, describe) {
    const name = target();
    const begun = performance.now();
    if (!name) return;
    const one = recording.addRequest(name, text);
    at("answer").textContent = `waiting for ${name} \u2026`;
    try {
      const found = await call(members.urlOf(name), path, body);
      Object.assign(one, { outcome: "ok", answer: describe(found) });
    } catch (error) {
      Object.assign(one, { outcome: path === "kv/put" ? "unknown" : "fail", answer: error.message });
    }
    one.end = recording.nowAt(name);
    at("answer").textContent = `${name} after ${(performance.now() - begun).toFixed(1)} ms: ${one.answer}`;
    at("answer").title = `$ ${line}`;
    return one;
  }

  const quoted = (text) => (/^[\w./:@%+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

  function put(key, value) {
    const body = { key: encoded(key), value: encoded(value) };
    return request(
      `put ${short(key)} ${short(value)}`,
      `raftkv put ${quoted(key)} ${quoted(value)}`,
      "kv/put",
      body,
      (found) => `revision ${found.header.revision}`,
    );
  }

  function get() {
    const key = at("key").value;
    const level = at("level").value;
    const serializable = level === "serializable";
    const line = `raftkv get ${quoted(key)}${serializable ? " --consistency serializable" : ""}`;
    return request(
      `get ${short(key)}`,
      line,
      "kv/range",
      { key: encoded(key), serializable },
      ({ kvs, header }) => {
        const what = kvs
          ? `${short(decoded(kvs[0].value))} (revision ${kvs[0].mod_revision})`
          : "no such key";
        return serializable ? `${what}, as of its revision ${header.revision}, which may be stale` : what;
      },
    );
  }

  function putStressKey() {
    if (members.isConnected(target())) put(`stress/${count % 10}`, String(++count));
  }

  function toggleStress() {
    if (stress) clearInterval(stress);
    stress = stress ? 0 : setInterval(putStressKey, 100);
    at("stress").setAttribute("aria-pressed", stress > 0);
  }

  // ---------------------------------------------------------------- keys

  function leaseText(id) {
    if (!id || id === "0") return "";
    const known = leases.get(id);
    if (!known || known.left === null) return "\u2026";
    return known.left < 0 ? "expired" : `${Math.max(0, Math.ceil(known.left - (now() - known.at)))} s`;
  }

  async function fetchLeases(url, ids) {
    for (const id of ids) {
      const known = leases.get(id);
      if (known && now() - known.asked < LEASE_REFRESH_SECONDS) continue;
      leases.set(id, { left: null, at: 0, ...known, asked: now() });
      const found = await call(url, "lease/timetolive", { ID: id });
      leases.set(id, { left: Number(found.TTL ?? 0), at: now(), asked: now() });
    }
  }

  function rowOf(kv) {
    const key = decoded(kv.key);
    const past = make("button", "", "history");
    past.title = `Show the uncompacted versions of ${key}`;
    past.addEventListener("click", () => showHistory(kv));
    const lease = make("td", "number lease", leaseText(kv.lease));
    lease.dataset.lease = kv.lease ?? "";
    const found = make(
      "tr",
      "",
      make("th", "", short(key)),
      make("td", "", short(decoded(kv.value))),
      make("td", "number", kv.version),
      make("td", "number", kv.mod_revision),
      lease,
      make("td", "", past),
    );
    found.firstChild.scope = "row";
    return found;
  }

  // Reload the keys from the selected member if they may have changed, at most twice a second.
  async function showKeys() {
    const name = target();
    const about = members.about(name);
    const filter = at("filter").value;
    if (!about || busy) return;
    const revision = pastRevisions ? pastRevisions.get(name) : about.revision;
    const isPast = pastRevisions !== null;
    const wanted = [name, revision, filter, isPast].join(" ");
    if (wanted !== shown) {
      if (isPast && !(revision >= Math.max(1, about.compacted))) {
        at("as-of").textContent = `${name}: revision ${revision ?? "?"} is compacted`;
        return at("key-rows").replaceChildren();
      }
      busy = true;
      try {
        if (!isReachable(name)) throw new Error("no response");
        const found = await call(members.urlOf(name), "kv/range", {
          ...prefixed(filter),
          limit: MAX_KEYS,
          serializable: true,
          revision: isPast ? revision : 0,
        });
        const kvs = found.kvs ?? [];
        const of = found.count > kvs.length ? ` of ${found.count}` : "";
        shown = wanted;
        at("key-rows").replaceChildren(...kvs.map(rowOf));
        at("as-of").textContent =
          `${kvs.length}${of} keys on ${name} at ${isPast ? "past " : ""}revision ${isPast ? revision : found.header.revision}`;
      } catch (error) {
        at("as-of").textContent = `${name}: ${error.message}`;
      } finally {
        busy = false;
      }
    }
    const cells = [...at("key-rows").querySelectorAll(".lease")];
    const ids = new Set(cells.map((one) => one.dataset.lease).filter((id) => id && id !== "0"));
    if (isReachable(name)) fetchLeases(members.urlOf(name), [...ids].slice(0, 20)).catch(() => {});
    for (const cell of cells) cell.textContent = leaseText(cell.dataset.lease);
  }

  async function showHistory(kv) {
    const name = target();
    const since = Math.max(1, (members.about(name)?.compacted ?? 0) + 1);
    const ending = new AbortController();
    const rows = [];
    at("history").hidden = false;
    at("history-title").textContent = `Versions of ${short(decoded(kv.key))}`;
    try {
      for await (const { events = [] } of watching(
        members.urlOf(name),
        { key: kv.key, start_revision: since },
        ending.signal,
      )) {
        rows.push(...events.map((event) => make("li", "", changeText(event))));
        if (events.some((event) => Number(event.kv.mod_revision) >= Number(kv.mod_revision))) break;
      }
    } catch (error) {
      rows.push(make("li", "", error.message));
    }
    ending.abort();
    at("versions").replaceChildren(...rows.reverse().slice(0, MAX_EVENTS));
  }

  // ---------------------------------------------------------------- a watch that resumes on another member

  let watch = null;

  function logEvent(text) {
    at("changes-seen").prepend(make("li", "", text));
    while (at("changes-seen").childElementCount > MAX_EVENTS) at("changes-seen").lastChild.remove();
  }

  async function toggleWatch() {
    watch?.abort();
    const mine = (watch = watch ? null : new AbortController());
    at("watch").setAttribute("aria-pressed", mine !== null);
    let next = 0;
    while (mine !== null && !mine.signal.aborted) {
      const name = [target(), ...members.reachable()].find((one) => members.reachable().includes(one));
      try {
        if (name) {
          const request = { ...prefixed(at("watched").value), ...(next && { start_revision: next }) };
          for await (const { created, events = [], header } of watching(
            members.urlOf(name),
            request,
            mine.signal,
          )) {
            if (created) {
              logEvent(
                next
                  ? `resumed on ${name} from revision ${next}, without a gap`
                  : `watching on ${name} after revision ${header.revision}`,
              );
            }
            next ||= Number(header.revision) + 1;
            for (const event of events) logEvent(changeText(event));
            if (events.length) next = Number(events.at(-1).kv.mod_revision) + 1;
          }
        }
      } catch {
        /* retry on the next reachable member */
      }
      if (!mine.signal.aborted) await new Promise((done) => setTimeout(done, 500));
    }
  }

  // ----------------------------------------------------------------

  at("put").addEventListener("click", () => put(at("key").value, at("value").value));
  at("put-replay").addEventListener("click", async () => {
    const done = await put(at("key").value, at("value").value);
    if (done) replay(done);
  });
  at("get").addEventListener("click", get);
  at("stress").addEventListener("click", toggleStress);
  at("request").addEventListener("submit", (event) => {
    event.preventDefault();
    get();
  });
  at("watch-form").addEventListener("submit", (event) => {
    event.preventDefault();
    toggleWatch();
  });
  for (const id of ["filter", "asked"]) at(id).addEventListener("input", () => showKeys());
  setInterval(showKeys, 500);
  return {
    showRevisions: (revisions) => {
      pastRevisions = revisions;
    },
  };
}
