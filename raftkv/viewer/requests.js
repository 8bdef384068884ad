"use strict";
// The live page's put, get and stress.

const MAX_WAITING = 2; // requests per member; another one abandons the oldest
const STRESS_MILLISECONDS = 100;
const NEVER_PROPOSED = /not supported for learner|has not caught up/; // refusals with the status of a timeout

// Return whether an error shows that a put has not been written, and never will be.
function isDefinite({ status, message }) {
  return (status < STATUS.serverError && status !== STATUS.timeout) || NEVER_PROPOSED.test(message);
}

// Set up the form. Requests are added to `recording`. `replay(request)` plays one back.
function showRequests(members, recording, replay, returnToPresent) {
  const waiting = new Set(); // the requests without a response, oldest first
  let newest; // the last request, or the stress: only that one may write the answer line
  let stress = null;
  let count = 0;

  const waitingFor = (name) => [...waiting].filter((one) => one.name === name);

  async function request({ text, line, path, body, describe }, owner, name) {
    if (!members.get(name)) {
      const reason = name ? `${name} is no longer a member` : "this page is not connected to a member";
      at("answer").textContent = `not sent: ${reason}`;
      return null;
    }
    const begun = performance.now();
    const mine = { name, owner, ending: new AbortController() };
    for (const old of waitingFor(name).slice(0, 1 - MAX_WAITING)) old.ending.abort();
    waiting.add(mine);
    const one = recording.addRequest(name, text);
    if (owner === newest) at("answer").textContent = `waiting for ${name} \u2026`;
    let whole; // the answer, where the timeline has a short one
    try {
      const found = await call(members.urlOf(name), path, body, mine.ending.signal);
      Object.assign(one, { outcome: "ok", answer: describe(found, short) });
      whole = describe(found, String);
    } catch (error) {
      one.outcome = path === "kv/put" && !isDefinite(error) ? "unknown" : "fail";
      one.answer = mine.ending.signal.aborted ? "abandoned for a newer request" : error.message;
    }
    waiting.delete(mine);
    one.end = recording.nowAt(name);
    if (owner !== newest) return null;
    at("answer").textContent =
      `${name} after ${(performance.now() - begun).toFixed(1)} ms: ${whole ?? one.answer}`;
    at("answer").title = `$ ${line}`;
    return one;
  }

  // Send a request of the user's. Resolves to its operation, or to null if a newer one has followed.
  function ask(what) {
    const name = at("asked").value; // at a past step, the menu has other members
    members.setTarget(name);
    returnToPresent();
    newest = what;
    return request(what, what, name);
  }

  const quoted = (text) => (/^[\w./:@%+-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

  const putOf = (key, value) => ({
    text: `put ${quoted(short(key))} ${short(value)}`,
    line: `${PROGRAM} put ${quoted(key)} ${quoted(value)}`,
    path: "kv/put",
    body: { key: encoded(key), value: encoded(value) },
    describe: (found) => `revision ${found.header.revision}`,
  });

  const getOf = (key, serializable) => ({
    text: `get ${short(key)}`,
    line: `${PROGRAM} get ${quoted(key)}${serializable ? " --consistency serializable" : ""}`,
    path: "kv/range",
    body: { key: encoded(key), serializable },
    describe({ kvs, header }, shown) {
      const what = kvs ? `${shown(decoded(kvs[0].value))} (revision ${kvs[0].mod_revision})` : "no such key";
      return serializable ? `${what}, as of its revision ${header.revision}, which may be stale` : what;
    },
  });

  const put = () => ask(putOf(at("key").value, at("value").value));
  const get = () => ask(getOf(at("key").value, at("level").value === "serializable"));

  // The stress writes only to a connected member, because a new cluster may have taken the port of any other. It
  // never abandons a request, and leaves room for one of the user's.
  function putStressKey() {
    const name = members.target();
    if (!members.isConnected(name) || waitingFor(name).length >= MAX_WAITING - 1) return;
    request(putOf(`stress/${count % 10}`, String(++count)), stress, name);
  }

  function toggleStress() {
    if (stress) clearInterval(stress.timer);
    stress = stress ? null : { timer: setInterval(putStressKey, STRESS_MILLISECONDS) };
    newest = stress ?? newest;
    if (stress) returnToPresent();
    at("stress").setAttribute("aria-pressed", stress !== null);
  }

  at("put").addEventListener("click", put);
  at("put-replay").addEventListener("click", async () => {
    const done = await put();
    if (done) replay(done);
  });
  at("get").addEventListener("click", get);
  at("stress").addEventListener("click", toggleStress);
  at("key").addEventListener("keydown", ({ key }) => key === "Enter" && get());
  at("value").addEventListener("keydown", ({ key }) => key === "Enter" && put());
}
