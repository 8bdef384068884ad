"use strict";
// The live page's requests. Each one ends: with a response, an error, its caller's `signal`, or a timeout.
// A browser opens only six connections to a member, so each part of the page also limits how many of its own wait.

const REQUEST_SECONDS = 15; // longer than a member's own timeout, whose error says more

// The member that served this page. It does so only at its root, so any path is the prefix of a proxy.
const HOME_URL = location.origin + location.pathname.replace(/\/+$/, "");

const PROGRAM = document.body.dataset.program; // the first word of a command

const STATUS = { unauthorized: 401, forbidden: 403, timeout: 408, misdirected: 421, serverError: 500 };
const PROXY_ADVICE =
  "The member refuses pages at this address. Start the cluster with " +
  `--host-whitelist own,${location.hostname} --cors own,${location.origin}`;

let requestWindow = window; // the window that makes requests; members.js replaces it with an iframe that may reach all members

// A member has responded with an error.
class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

async function refusalOf(answer) {
  const isText = answer.headers.get("Content-Type")?.startsWith("text/plain"); // the API's own errors are JSON
  if (isText && [STATUS.forbidden, STATUS.misdirected].includes(answer.status)) {
    return new Refusal(answer.status, PROXY_ADVICE);
  }
  const found = await answer.json().catch(() => ({}));
  const message = found.message ?? found.error?.message ?? found.error;
  if (!message && answer.status >= STATUS.serverError) return new Error("no response"); // only a proxy's
  return new Refusal(answer.status, message ?? `status ${answer.status}`);
}

// Return a signal that ends a request after some seconds, or with `signal`.
const within = (seconds, signal) =>
  AbortSignal.any([AbortSignal.timeout(seconds * 1000), ...(signal ? [signal] : [])]);

// Return a successful response, whose body is still to be read.
async function respond(url, options) {
  const answer = await requestWindow.fetch(url, options).catch(() => {
    throw new Error("no response");
  });
  if (!answer.ok) throw await refusalOf(answer);
  return answer;
}

async function fetchJson(url, { signal, ...options }) {
  const answer = await respond(url, { ...options, signal: within(REQUEST_SECONDS, signal) });
  return answer.json().catch(() => {
    throw new Error("no response");
  });
}

const call = (url, path, body, signal) =>
  fetchJson(`${url}/v3/${path}`, { method: "POST", body: JSON.stringify(body), signal });

// A watch cannot go on, because its next revision is below `revision`, to which the member has compacted.
class Compacted extends Error {
  constructor(revision) {
    super(`the revisions before ${revision} are compacted`);
    this.revision = revision;
  }
}

// Yield a watch's responses. It ends only with an error, or when the caller stops reading.
async function* watching(url, request, signal) {
  const body = JSON.stringify({ create_request: request });
  const headers = { Accept: "text/event-stream" }; // otherwise jupyter-server-proxy waits for the stream's end
  const answer = await respond(`${url}/v3/watch`, { method: "POST", headers, body, signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let rest = ""; ;) {
      const { value, done } = await reader.read().catch(() => ({ done: true }));
      if (done) throw new Error("no response");
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const { result, error } of lines.filter(Boolean).map((one) => JSON.parse(one))) {
        if (error) throw new Refusal(answer.status, error.message);
        if (result.compact_revision) throw new Compacted(Number(result.compact_revision));
        if (result.canceled) {
          throw new Refusal(answer.status, result.cancel_reason ?? "the watch was canceled");
        }
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {}); // which frees the connection
  }
}

// ---------------------------------------------------------------- keys and values, as JSON and on the page

const MAX_VALUE_CHARS = 60;

const base64Of = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
const encoded = (text) => base64Of(new TextEncoder().encode(text));

function decoded(data = "") {
  const bytes = Uint8Array.from(atob(data), (one) => one.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `base64 ${data}`;
  }
}

const short = (text) => clipped(text, MAX_VALUE_CHARS);

// Return etcd's key range for a prefix. The empty prefix covers all keys.
function prefixed(text) {
  if (!text) return { key: "AA==", range_end: "AA==" };
  const end = new TextEncoder().encode(text);
  end[end.length - 1]++; // no byte of UTF-8 is 255
  return { key: encoded(text), range_end: base64Of(end) };
}
