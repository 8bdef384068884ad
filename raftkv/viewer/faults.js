"use strict";
// Fault injection for members started with --chaos. Network faults go through each member's fault API. Only the
// command line can kill, pause or start a process, so for those the page shows the command. It simulates a crash by
// cutting all links of a member, and adds the member's name to the recording's `crashed`.

const PROCESS_COMMANDS = {
  up: ["kill", "stop", "pause", "restart"],
  paused: ["resume", "kill", "restart"],
  down: ["restart"],
};
const NEEDS_TOKEN = `Faults need this cluster's token. Run \`${PROGRAM} up\` again, and open the address that it prints, which ends in #token=...`;

function showFaults(members, recording, returnToPresent) {
  const lastRequests = new Map(); // by member; each waits for the one before it, so that faults apply in order
  let actions = 0; // only the newest may write its outcome
  let token;
  function readToken() {
    token = new URLSearchParams(location.hash.slice(1)).get("token") ?? sessionStorage.getItem("token") ?? "";
    if (token) sessionStorage.setItem("token", token);
    if (location.hash) history.replaceState(null, "", location.pathname); // keep the token off the projector
    at("token").value = token;
  }
  readToken();
  window.addEventListener("hashchange", readToken); // pasting the address into this tab does not reload the page

  // Every action begins with this.
  function showCommand(command) {
    returnToPresent();
    actions++;
    at("member-commands").replaceChildren();
    at("command").textContent = command && `$ ${PROGRAM} ${command}`;
    at("copy").hidden = !command;
    at("outcome").textContent = "";
  }

  const number = (name) => name.replace(/^n(?=\d+$)/, "");

  // Resolve "1" or "n1" to a member's name.
  function resolve(text) {
    const word = text.trim();
    const found = members.names().find((name) => name === word || name === `n${word}`);
    if (!found) {
      throw new Error(`there is no member ${word || "without a name"}: ${members.names().join(", ")}`);
    }
    return found;
  }

  async function chaos(name, spec) {
    const request = {
      headers: { Authorization: `Bearer ${token}` },
      ...(spec && { method: "POST", body: JSON.stringify(spec) }),
    };
    return fetchJson(`${members.urlOf(name)}/raftkv/v1/chaos`, request).catch((error) => {
      throw error.status === STATUS.unauthorized ? new Error(NEEDS_TOKEN) : error;
    });
  }

  // Return a warning about the members that a fault does not reach. One that is down has no faults to change.
  function skippedText(reached) {
    const mayRun = (name) => members.isConnected(name) || recording.stateOf(name) !== "down";
    const skipped = members.names().filter((name) => !reached.includes(name) && mayRun(name));
    if (skipped.length === 0) return "";
    return ` (skipped ${skipped.join(", ")}: no response, so repeat this later)`;
  }

  // Run `part` for every reachable member and show the outcome, and the equivalent `command` if any.
  // Return whether it succeeded everywhere.
  async function inject(command, part, done) {
    showCommand(command);
    const action = actions;
    const names = members.reachable();
    const skipped = skippedText(names);
    const errors = new Set(names.length ? [] : ["no member is reachable"]);
    const report = (name, { message }) =>
      errors.add(message === NEEDS_TOKEN ? message : `${name}: ${message}`);
    at("outcome").textContent = "waiting \u2026";
    for (const name of names) {
      const before = lastRequests.get(name) ?? Promise.resolve();
      lastRequests.set(
        name,
        before.then(() => part(name)).catch((error) => report(name, error)),
      );
    }
    await Promise.all(names.map((name) => lastRequests.get(name)));
    const outcome = [...errors].join("; ") || done || `applied by ${names.join(", ")}`;
    if (action === actions) at("outcome").textContent = outcome + skipped;
    return !errors.size;
  }

  // Update a member's links. `edit` returns the fields to change, and the other fields are preserved.
  async function updateLinks(name, edit) {
    const { links } = await chaos(name);
    const peers = members.about(name).members; // a member refuses names that it does not know
    const others = peers.map((peer) => peer.name).filter((other) => other !== name);
    const wanted = others
      .flatMap((other) => [
        [name, other],
        [other, name],
      ])
      .map(([from, to]) => {
        const { effects, seconds_left, ...known } = links.find(
          (one) => one.from === from && one.to === to,
        ) ?? { from, to };
        return { ...known, ...(seconds_left && { seconds: seconds_left }), ...edit(from, to) };
      });
    return chaos(name, { links: wanted });
  }

  // Cut exactly the links between groups, at both ends. A single group is isolated from all other members.
  function partition() {
    const groups = at("groups")
      .value.split("|")
      .map((group) => group.split(",").map(resolve));
    const placed = groups.flat();
    if (new Set(placed).size < placed.length) {
      throw new Error("list each member only once, for example 1|2,3");
    }
    const command = `partition "${groups.map((group) => group.map(number).join(",")).join("|")}"`;
    if (groups.length === 1) groups.push(members.names().filter((name) => !placed.includes(name)));
    const groupOf = (name) => groups.findIndex((group) => group.includes(name));
    const isCut = (from, to) => groupOf(from) >= 0 && groupOf(to) >= 0 && groupOf(from) !== groupOf(to);
    return inject(command, (name) => updateLinks(name, (from, to) => ({ cut: isCut(from, to) })));
  }

  // Delay or drop messages on a link. Only the sender applies the fault, or it would apply twice.
  function link(action, value, fault) {
    const ends = at("link").value.split("-").map(resolve);
    if (ends.length !== 2 || ends[0] === ends[1]) {
      throw new Error("a link needs two different members, for example 1-2");
    }
    return inject(`${action} ${ends.map(number).join("-")} ${value}`, (name) =>
      updateLinks(name, (from, to) =>
        from === name && ends.includes(from) && ends.includes(to) ? fault : {},
      ),
    );
  }

  function numberIn(id, name) {
    const field = at(id);
    if (!field.checkValidity()) throw new Error(`${name} must be a number from ${field.min} to ${field.max}`);
    return field.valueAsNumber;
  }

  const ACTIONS = {
    partition,
    slow() {
      const milliseconds = numberIn("delay", "the delay");
      return link("slow", `${milliseconds}ms`, { delay_ms: milliseconds, jitter_ms: 0 });
    },
    drop() {
      const percent = numberIn("share", "the percentage");
      return link("drop", `${percent}%`, { drop: percent / 100 });
    },
    heal: () => inject("heal", (name) => chaos(name, { heal: true })),
  };

  for (const [id, action] of Object.entries(ACTIONS)) {
    at(id).addEventListener("click", async () => {
      try {
        await action();
      } catch (error) {
        showCommand("");
        at("outcome").textContent = error.message;
      }
    });
  }
  at("fault-form").addEventListener("submit", (event) => event.preventDefault());
  at("token").addEventListener("input", () => {
    token = at("token").value.trim();
    sessionStorage.setItem("token", token);
  });
  at("copy").addEventListener("click", () => {
    getSelection().selectAllChildren(at("command"));
    navigator.clipboard?.writeText(at("command").textContent.slice(2)); // plain HTTP has no clipboard API, only the selection
  });

  // Cut a link in both directions, or restore it.
  function toggleLink(a, b, isCut) {
    const edit = (from, to) => ([a, b].includes(from) && [a, b].includes(to) ? { cut: !isCut } : {});
    return inject(
      "",
      (name) => updateLinks(name, edit),
      `The link between ${a} and ${b} is ${isCut ? "healed" : "cut"}.`,
    );
  }

  async function setCrashed(name, cut) {
    const isCrashed = (one) => (one === name ? cut : recording.isCrashed(one));
    const edit = (from, to) => ([from, to].includes(name) ? { cut: isCrashed(from) || isCrashed(to) } : {});
    const done = cut
      ? `${name} has crashed as far as its peers can tell: its links are cut, and its process runs on.`
      : `${name} is back.`;
    const isApplied = await inject("", (one) => updateLinks(one, edit), done);
    if (isApplied && cut) recording.crashed.add(name);
  }

  // Show the commands that apply to a member's process, and a button for a simulated crash.
  function showMember(name) {
    const isCrashed = recording.isCrashed(name);
    const crash = make("button", "alarm", isCrashed ? `bring ${name} back` : `crash ${name}`);
    crash.hidden = !members.about(name)?.chaos || !members.reachable().includes(name);
    crash.addEventListener("click", () => setCrashed(name, !isCrashed));
    const commands = (!isCrashed && PROCESS_COMMANDS[recording.stateOf(name)]) || PROCESS_COMMANDS.up;
    const buttons = commands.map((action) => {
      const button = make("button", "", action);
      button.setAttribute("aria-label", `${action} ${name}`);
      button.addEventListener("click", () => {
        at("command").textContent = `$ ${PROGRAM} ${action} ${name}`;
        for (const one of buttons) one.setAttribute("aria-pressed", one === button);
      });
      return button;
    });
    showCommand(`${commands[0]} ${name}`);
    buttons[0].click();
    at("member-commands").append(crash, ` commands for ${name}:`, ...buttons);
    at("outcome").textContent = "Run it in a terminal, with your --data, if any.";
  }

  return { toggleLink, showMember };
}
