// Draws one frame of a run (raftkv/classroom/site/playground.py) in the viewer's cluster view.
// The picture leaves out whatever depends on a word that the reader does not know yet.

export const REST = 0.3; // the share of its link at which a message waits between two moves
const FONT_PIXELS = 15; // the drawing grows and shrinks with a font of another size

export class Picture {
  #root;
  #run = { lanes: [], steps: [], messages: [], entries: [] }; // as Python recorded it
  #shown = { lanes: this.#run.lanes, entries: [], cuts: [], end: 1, chapters: [], version: 0 }; // as the view gets it
  #replay = replayOf(this.#run);
  #paint;
  #trimLegend;
  #hasMembership = false; // whether the core can change its members
  #unknown = null; // in a chapter, the words that later screens define

  constructor(root, actions) {
    this.#root = root;
    this.#paint = clusterView(root.querySelector(".stage"), this.#shown, actions);
    this.#writeLegend();
  }

  knows(word) {
    return !this.#unknown?.includes(word);
  }

  // Replace the run with a chapter's. Call `extend` next.
  simplify(unknown) {
    this.#unknown = unknown;
    this.#shown.heading = this.knows("index") ? undefined : "log";
    this.#writeLegend();
  }

  #writeLegend() {
    this.#trimLegend = writeClusterLegend(this.#root, {
      hasWalls: true,
      dashed: "not known committed",
      hasPreVote: true,
      hasHeartbeats: true,
      knows: (word) => this.knows(word),
    });
  }

  // Add the result of `Playground.update`. With `isNew`, it replaces the run.
  extend(update, isNew) {
    const run = this.#run;
    const knownSteps = isNew ? 0 : run.steps.length;
    for (const key of ["steps", "messages", "entries"]) {
      if (isNew) run[key].length = 0;
      for (const added of update[key]) run[key].push(added);
    }
    this.#hasMembership = update.parts.includes("membership");
    run.lanes.splice(0, Infinity, ...update.lanes);
    this.#shown.entries.splice(0, Infinity, ...run.entries.map((entry) => this.#simpleEntry(entry)));
    this.#shown.version++;
    this.#replay.invalidate(knownSteps);
  }

  // Return the servers' whole states in a frame, each with its name.
  serversIn(frame) {
    return this.#replay
      .statesAfter(frame.step)
      .map((state, lane) => ({ ...state, name: this.#run.lanes[lane] }));
  }

  // Paint a frame. `shareOf` returns how far a message is along its link. `mark` may name a `server`, an `index`
  // of its log, and the `sign` to put before it. `callShare` is how far the client's arrow has come.
  draw(frame, mark, shareOf = () => REST, callShare = 1) {
    const laneOf = (name) => this.#run.lanes.indexOf(name);
    const servers = this.serversIn(frame);
    const { fontSize } = getComputedStyle(this.#root.querySelector(".stage"));
    this.#shown.scale = Number.parseFloat(fontSize) / FONT_PIXELS;
    this.#shown.cuts = frame.cut.map(([from, to]) => ({
      from: laneOf(from),
      to: laneOf(to),
      begin: 0,
      end: 1,
    }));
    const flights = frame.flights.map((flight) => {
      const message = {
        ...this.#simpleMessage(flight),
        from: laneOf(flight.from),
        to: laneOf(flight.to),
        flight,
      };
      return [message, shareOf(flight)];
    });
    let offence;
    if (mark?.server) {
      const lane = laneOf(mark.server);
      offence = {
        lane,
        sign: mark.sign,
        index: mark.index ? this.#columnOf(mark.index, servers) : undefined,
      };
    }
    const states = this.#unknown ? servers.map((server) => this.#simpleState(server, frame)) : servers;
    const { call, verdict } = frame;
    this.#shown.client = frame.hasClient && {
      mood: verdict ? { true: "misled", false: "spared" }[verdict.isHarm] : "",
      call: call && laneOf(call.server) >= 0 && { ...call, lane: laneOf(call.server), share: callShare },
    };
    this.#writeClient(frame);
    this.#paint(states, 0, flights, offence);
    this.#trimLegend();
    this.#highlightNamed();
  }

  // Highlight the servers and entries that are marked in the caption.
  #highlightNamed() {
    const names = [...this.#root.querySelectorAll(".caption mark")].map((mark) => mark.textContent);
    for (const part of this.#root.querySelectorAll(".member, .slot")) {
      const name = part.dataset.member ?? part.querySelector(".label")?.textContent;
      part.toggleAttribute("data-named", names.includes(name));
    }
  }

  // Fill the client's speech bubble, if the page has one: its latest requests, or its verdict on one of them.
  #writeClient({ requests = [], verdict }) {
    const bubble = this.#root.querySelector(".requests");
    const key = JSON.stringify([requests, verdict]);
    if (!bubble || bubble.dataset.key === key) return;
    bubble.dataset.key = key;
    const SIGNS = { answered: "\u2713", waiting: "\u2026", abandoned: "?", misled: "\u2717" };
    const items = requests
      .slice(-3)
      .map(({ client, command, state, text }) =>
        make("li", state, client && `${client}: `, make("code", "", command), ` ${SIGNS[state]} ${text}`),
      );
    bubble.className = `requests${verdict ? ` ${verdict.isHarm ? "is-misled" : "is-spared"}` : ""}`;
    bubble.replaceChildren(...(verdict ? [make("li", "verdict", verdict.text)] : items));
  }

  // ---------------------------------------------------------------- what a beginner sees

  #simpleEntry([index, term, kind, text]) {
    const shownTerm = this.knows("term") ? term : 0;
    if (kind === "configuration" && this.#unknown) {
      const listsMembers = this.knows("member") && this.#hasMembership;
      if (!listsMembers) return [index, shownTerm, kind, text.replace("voters ", "")];
      const voters = text.split(",")[0].match(/\d+/g) ?? [];
      const isRange = voters.length > 3 && voters.at(-1) - voters[0] === voters.length - 1;
      return [
        index,
        shownTerm,
        "command",
        `{${isRange ? `${voters[0]}-${voters.at(-1)}` : voters.join(",")}}`,
      ];
    }
    return [index, shownTerm, kind, text];
  }

  #simpleMessage(flight) {
    if (!this.#unknown) return flight;
    const request = flight.kind.replace(/Reply$/, "");
    if (this.knows("consistency check")) return flight;
    const isRefusal = /refused|no match/.test(flight.text);
    const text = `${flight.says}${isRefusal ? " (refused)" : ""}`;
    if (this.knows(request.toLowerCase())) return { ...flight, text };
    return { ...flight, text, weight: 1, kind: request === flight.kind ? "message" : "messageReply" };
  }

  // Return a server's entries that the picture shows, as pairs of an index and an entry's number.
  #visibleEntries(server) {
    const all = [...server.log].sort(([one], [other]) => one - other);
    return all.filter(([, entry]) => isCommand(this.#run.entries[entry]));
  }

  // Return the column of a log index. It is further left while the logs hide entries.
  #columnOf(index, servers) {
    if (this.knows("no-op")) return index;
    const columns = servers.map(
      (server) => this.#visibleEntries(server).findIndex(([other]) => other === index) + 1,
    );
    return Math.max(...columns) || undefined;
  }

  #simpleState(server, frame) {
    const state = {
      ...server,
      note: clipped(frame.data[server.name] ?? "", 13),
      hidesCommitIndex: !this.knows("commit index") || server.state !== "up",
    };
    if (frame.outline?.servers.includes(server.name)) state.outline = frame.outline.indexes;
    if (!this.knows("no-op")) {
      const visible = this.#visibleEntries(server);
      state.log = new Map(visible.map(([, entry], position) => [position + 1, entry]));
      state.last = visible.length;
      state.commit = visible.filter(([index]) => index <= server.commit).length;
    }
    if (!this.knows("committed")) state.commit = state.last;
    if (!this.knows("leader")) state.role = "up";
    else if (!this.knows("candidate") && state.role === "candidate") state.role = "follower";
    if (!this.knows("term")) Object.assign(state, { term: 0, hiddenTerm: server.term });
    if (!this.knows("vote")) state.vote = "";
    if (!this.knows("election timeout")) state.timeout = 0;
    if (!this.knows("matchindex")) state.progress = undefined;
    return state;
  }

  // Return a server's state as pairs of a name and a value.
  factsOf(name, frame) {
    const server = this.serversIn(frame).find((one) => one.name === name);
    const isUp = server.state === "up";
    const isLeader = isUp && server.role === "leader";
    const vote = frame.savedVotes?.[name] ?? server.vote;
    const shown = this.#unknown ? this.#simpleState(server, frame) : server;
    const entryText = (number) => {
      const [, term, kind, text] = this.#shown.entries[number];
      return `${kind === "command" ? text : kind}${term ? ` (${term})` : ""}`;
    };
    const log = [...shown.log].filter(([index]) => index >= shown.first).map(([, entry]) => entryText(entry));
    const peers = Object.entries(server.progress ?? {});
    const facts = [
      { label: "state", value: roleText(shown) },
      { label: "values", value: isUp && (frame.data[name] || "none") },
      { label: "log", value: `${log.length > 12 ? "\u2026, " : ""}${log.slice(-12).join(", ") || "empty"}` },
      { label: "term", value: server.term, word: "term" },
      { label: "voted for", value: vote || "nobody", word: "vote" },
      { label: "follows", value: isUp && !isLeader && (server.leader || "nobody"), word: "follower" },
      {
        label: "times out in",
        value: isUp && !isLeader && `${server.timeout - server.elapsed} ticks`,
        word: "election timeout",
      },
      { label: "commit index", value: isUp && server.commit, word: "commit index" },
      { label: "applied up to", value: isUp && server.applied, word: "commit index" },
      {
        label: "nextIndex",
        value: isLeader && peers.map(([peer, [, next]]) => `${peer}: ${next}`).join(", "),
        word: "nextindex",
      },
      {
        label: "matchIndex",
        value: isLeader && peers.map(([peer, [match]]) => `${peer}: ${match}`).join(", "),
        word: "matchindex",
      },
      { label: "snapshot up to", value: server.snapshot, word: "snapshot" },
      { label: "members", value: server.voters, word: "member" },
      { label: "learners", value: server.learners, word: "learner" },
    ];
    return facts
      .filter(({ value, word }) => value && this.knows(word))
      .map(({ label, value }) => [label, String(value)]);
  }
}
