// What the browser remembers: the one source of saved work, from which every view in every tab is painted.
// If the storage is full, a value goes to the tab's own storage, which outlasts a reload. If that fails too, the
// value lasts as long as the page.

// Sites on one host share the storage, so the keys have the site's path.
const keyOf = (name) => `raftkv ${new URL(".", location.href).pathname} ${name}`;
const inPageOnly = new Map();
const listeners = [];

// Return the result of an access to a storage, or `otherwise` if the storage is blocked, full or damaged.
function attempt(access, otherwise) {
  try {
    return access();
  } catch {
    return otherwise;
  }
}

function write(storageName, key, value) {
  return attempt(() => {
    window[storageName].setItem(key, JSON.stringify(value));
    return true;
  }, false);
}

const read = (storageName, key) => attempt(() => JSON.parse(window[storageName].getItem(key)), null);

export function recall(name) {
  const key = keyOf(name);
  return inPageOnly.get(key) ?? read("sessionStorage", key) ?? read("localStorage", key);
}

export function remember(name, value) {
  const key = keyOf(name);
  inPageOnly.delete(key);
  if (write("localStorage", key, value)) attempt(() => sessionStorage.removeItem(key));
  else if (!write("sessionStorage", key, value)) inPageOnly.set(key, value);
  announce(false);
}

// What only this tab needs after a reload. It is not the reader's work, so no warning is about it.
const tabKeyOf = (name) => `tab ${keyOf(name)}`;
export const recallInTab = (name) => read("sessionStorage", tabKeyOf(name));
export const rememberInTab = (name, value) => write("sessionStorage", tabKeyOf(name), value);

// Return the names of the values that closing the tab would lose.
export function namesAtRisk() {
  const keys = new Set([...inPageOnly.keys(), ...attempt(() => Object.keys(sessionStorage), [])]);
  return [...keys].filter((key) => key.startsWith(keyOf(""))).map((key) => key.slice(keyOf("").length));
}

// Call `listener` after every save. Its argument says whether another tab has made it.
export const onSaved = (listener) => listeners.push(listener);

function announce(isFromAnotherTab) {
  for (const listener of listeners) listener(isFromAnotherTab);
}

window.addEventListener("storage", () => announce(true));
window.addEventListener("pageshow", () => announce(true)); // a page in the browser's history gets no events
