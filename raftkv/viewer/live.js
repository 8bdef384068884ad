"use strict";
// The live page. It connects to every member and shows the state that each one reports.
(() => {
  const DRAW_MILLISECONDS = 100;
  const FIRST_MILLISECONDS = 400;
  const SILENT_SECONDS = 2.5;
  const RETRY_MILLISECONDS = 1000;

  const ELECTION_NEWS_SECONDS = 15;
  const SAME_FAILURE_SECONDS = 1;
  const REPLICATION_SECONDS = 0.6; // after a response, until every member has reported the commit
  const UNREACHABLE = "is unreachable from this page";
  const REPLACED =
    "A new cluster runs at this address, and this page still shows the old one. " +
    'To keep it, press "save page". Then reload to see the new cluster.';
  const LOOPBACK = /^https?:\/\/(127\.|localhost\b|\[::1\])/;
  const HINTS = {
    chaos: "Click a link to cut or heal it, or a member to crash it.",
    plain:
      "Click a member for the commands that kill or pause it. To cut links, start the cluster with --chaos.",
  };

  const recording = new Recording();
  const cluster = new Map(); // name -> see `newMember`
  const pendingUpdates = []; // applied at the next redraw, so that the document is constant between redraws
  let view;
  let faults;
  let store;
  let drawing = 0;
  let isPaused = false;
  let isFrozen = false;
  let clusterId; // from the first frame, which comes from `home`
  let rate = null;
  let hasFaults = null;

  const isReachable = (one) => one.about !== null && one.seen > now() - SILENT_SECONDS && one.source !== null;

  const inOrder = (a, b) => a.localeCompare(b, "en", { numeric: true });

  const members = {
    names: () => [...cluster.keys()].sort(inOrder),
    urlOf: (name) => cluster.get(name)?.urls[0],
    about: (name) => cluster.get(name)?.about,
    reachable: () => members.names().filter((name) => isReachable(cluster.get(name))),
    isConnected: (name) => Boolean(cluster.get(name)?.source), // also true of a paused member
  };

  // ---------------------------------------------------------------- connections

  // `about` and `applied` are what the member has reported, last at the time `seen`. `source` is its open stream.
  const newMember = (name, urls) => ({
    name,
    urls,
    about: null,
    applied: 0,
    seen: -Infinity,
    source: null,
    connectingSince: Infinity,
    isUnseen: false,
  });
  const isRemoved = (one) => one.name !== "" && cluster.get(one.name) !== one;

  // The member that served this page. Its member list decides which others the page may connect to; see HomePage in
  // raftkv/server/api/debug/live.py.
  const home = newMember("", [HOME_URL]);

  // Open an iframe whose policy allows connections to the current members. Older iframes stay, because they own open
  // streams.
  function openWindow(then) {
    const frame = make("iframe", "");
    frame.hidden = true;
    frame.src = `${HOME_URL}/raftkv/v1/window`;
    frame.addEventListener("load", () => {
      if (frame.contentDocument) {
        requestWindow = frame.contentWindow;
        return then();
      }
      frame.remove(); // the member did not respond, so this is the browser's error page
      setTimeout(() => openWindow(then), RETRY_MILLISECONDS);
    });
    document.body.append(frame);
  }

  // Stream frames from a member, whose name may still be unknown. After an error, reconnect at its next URL.
  function listen(one) {
    if (isFrozen) return;
    const source = new requestWindow.EventSource(`${one.urls[0]}/raftkv/v1/live`);
    one.connectingSince = now();
    source.onmessage = (event) => {
      if (isFrozen || (isRemoved(one) && one !== home)) return source.close();
      const frame = JSON.parse(event.data);
      const id = frame.about?.cluster ?? clusterId; // only the first frame of a stream has it
      clusterId ??= id;
      if (id !== clusterId) {
        source.onerror(); // the member of this page's cluster is not there
        if (one === home) onNewCluster();
        return;
      }
      one.source = source;
      onFrame(one, frame);
    };
    source.onerror = () => {
      const wasOpen = one.source !== null;
      source.close();
      one.source = null;
      one.connectingSince = Infinity;
      one.urls.push(one.urls.shift());
      if (!one.name) explainRefusal();
      else if (!isRemoved(one)) markUnreachable(one);
      else if (one !== home) return;
      if (at("asked").value === one.name && wasOpen) at("asked").value = members.reachable()[0] ?? one.name;
      setTimeout(() => listen(one), RETRY_MILLISECONDS);
    };
  }

  const theme = () => getComputedStyle(document.body).color; // each theme has its own text colour

  // Reload, unless that would lose a recording or the step that the user is looking at.
  function onNewCluster() {
    if (recording.since === null && !isPaused) {
      history.replaceState({ theme: theme() }, "");
      location.reload();
    } else {
      view.leave();
      redraw();
      showNotice(REPLACED);
      document.body.classList.add("frozen");
    }
    isFrozen = true; // also while the page reloads
    // Without a member to ask, no request reaches the new cluster.
    for (const one of cluster.values()) one.source = null;
    at("asked").replaceChildren();
  }

  // Return whether a member runs although this page has never reached it, as behind a proxy for a single port.
  const isUnseen = (one) => one.about === null && witnessOf(one.name) !== undefined;
  const witnessOf = (name) =>
    [home, ...cluster.values()].find((one) => isReachable(one) && one.about.sees.includes(name));

  function markUnreachable(one) {
    one.isUnseen = isUnseen(one);
    queueUpdate(() => recording.markUnreachable(one.name, one.isUnseen ? "unseen" : "down", UNREACHABLE));
  }

  // An EventSource does not say why it failed, so ask whether the member refuses this page's host name.
  async function explainRefusal() {
    const answer = await fetch(`${HOME_URL}/raftkv/v1/window`).catch(() => null);
    if (answer?.status === MISDIRECTED) showNotice(PROXY_ADVICE);
  }

  function showNotice(text) {
    if (isFrozen) return;
    if (at("notice").textContent !== text) at("notice").textContent = text;
    at("notice").hidden = !text;
  }

  function onFrame(one, frame) {
    one.about = { ...one.about, ...frame.about };
    if (frame.about?.begun) one.about.upFrom = frame.t - frame.about.begun - now();
    one.seen = now();
    one.isUnseen = false;
    one.applied = frame.set?.applied ?? one.applied;
    if (cluster.get(one.name) !== one) {
      one.name = one.about.name;
      cluster.set(one.name, one);
      writeTargets();
    }
    recording.syncClock(one.name, frame.t);
    followMemberList();
    if (isReachable(home)) connectToNewMembers();
    for (const other of cluster.values()) if (!other.urls.length) markUnreachable(other);
    queueUpdate(() => recording.addFrame(one.name, frame));
  }

  // Follow the member list of the member that has applied the most, since one that is cut off has an old list. A
  // removed member stays for as long as it runs.
  function followMemberList() {
    const [newest] = [...cluster.values()].filter(isReachable).sort((a, b) => b.applied - a.applied);
    if (!newest) return;
    const listed = newest.about.members.map(({ name }) => name).sort(inOrder);
    const added = listed.filter((name) => !cluster.has(name));
    const removed = [...cluster.values()].filter((one) => !listed.includes(one.name) && !isReachable(one));
    if (added.length) queueUpdate(() => listed.forEach((name) => recording.lane(name)));
    for (const name of added) cluster.set(name, newMember(name, []));
    for (const one of removed) {
      cluster.delete(one.name);
      queueUpdate(() => recording.remove(one.name));
    }
    if (added.length || removed.length) writeTargets();
  }

  // Connect to the new members that `home` lists.
  function connectToNewMembers() {
    const fresh = home.about.members.filter(
      ({ name, urls }) => urls.length && cluster.get(name)?.urls.length === 0,
    );
    const others = fresh.map(({ name, urls }) => Object.assign(cluster.get(name), { urls: [...urls] }));
    if (others.length) openWindow(() => others.forEach(listen));
  }

  // Detect paused processes, which accept connections and keep them open, but send nothing. Silence from the start
  // shows that only on this machine: elsewhere, a firewall may be the cause.
  function detectPauses() {
    for (const one of cluster.values()) {
      const isIgnored = one.connectingSince < now() - SILENT_SECONDS && LOOPBACK.test(one.urls[0]);
      if (one.source ? !isReachable(one) : isIgnored) {
        queueUpdate(() => recording.markUnreachable(one.name, "paused", "stopped responding"));
      }
    }
  }

  // ---------------------------------------------------------------- drawing

  function queueUpdate(update) {
    if (isFrozen) return;
    pendingUpdates.push(update);
    drawing ||= setTimeout(redraw, recording.trace.steps.length ? DRAW_MILLISECONDS : FIRST_MILLISECONDS);
  }

  function redraw() {
    clearTimeout(drawing);
    drawing = 0;
    const { steps } = recording.trace;
    const shown = steps[view.shown()];
    for (const update of pendingUpdates.splice(0)) update();
    recording.tick();
    view.refresh(recording.changed, steps.lastIndexOf(shown));
    if (recording.prune(view.statesAfter)) view.refresh(0, steps.lastIndexOf(shown));
    recording.changed = Infinity;
  }

  function bytes(count) {
    if (count < 1e6) return `${(count / 1e3).toFixed(0)} kB`;
    if (count < 1e9) return `${(count / 1e6).toFixed(1)} MB`;
    return `${(count / 1e9).toFixed(2)} GB`;
  }

  function time(seconds) {
    const hours = Math.floor(seconds / 3600);
    const minutes = Math.floor(seconds / 60) % 60;
    const rest = String(Math.floor(seconds % 60)).padStart(2, "0");
    if (hours) return `${hours}h${String(minutes).padStart(2, "0")}m`;
    if (minutes) return `${minutes}m${rest}s`;
    return `${Math.floor(seconds)}s`;
  }

  // Return a member's table row. Rows are reused, so that a redraw never swallows a click.
  function rowOf(name) {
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

  function writeRow(name, state, maxCommit) {
    const one = cluster.get(name);
    const row = rowOf(name);
    const isUp = state?.state === "up";
    let status = "unreachable";
    if (isUp) status = state.role;
    else if (state?.state === "unseen") status = "unseen";
    else if (state?.state === "paused" && !one.about) status = "paused";
    else if (!isPaused && one.about) status = `last seen ${time(now() - one.seen)} ago`;
    const about = isPaused ? null : one.about;
    const texts =
      state?.state && one.about
        ? [
            status,
            state.term,
            state.leader || "none",
            state.last,
            state.commit,
            state.applied,
            isUp ? maxCommit - state.applied : "",
            about ? bytes(about.disk) : "",
            isUp && about ? time(about.upFrom + now()) : "",
            isUp ? state.sees || "none" : "",
          ]
        : [status, ...Array(9).fill("")];
    texts.forEach((text, place) => {
      if (row.children[place + 1].textContent !== String(text)) row.children[place + 1].textContent = text;
    });
    row.firstChild.lastChild.textContent = one.about?.core ? `runs ${one.about.core}` : "";
    row.className = isUp ? "" : "gone";
    row.children[1].className = isUp ? `role-${state.role}` : "";
    return row;
  }

  const isChaos = () => [...cluster.values()].some((one) => one.about?.chaos);

  // Summarize which leader and term each reachable member reports.
  function opinionsOf(states) {
    const groups = new Map();
    recording.trace.lanes.forEach((name, lane) => {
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

  function writeTable(states) {
    const { lanes } = recording.trace;
    const maxCommit = Math.max(0, ...states.map((one) => one.commit));
    const rows = members.names().map((name) => writeRow(name, states[lanes.indexOf(name)], maxCommit));
    const { children } = at("rows");
    const isSame = children.length === rows.length && rows.every((row, place) => children[place] === row);
    if (!isSame) at("rows").replaceChildren(...rows);
    const opinions = opinionsOf(states);
    if (at("opinions").textContent !== opinions) at("opinions").textContent = at("opinions").title = opinions;
    at("faults").hidden = at("heal").hidden = !isChaos();
    if (hasFaults !== isChaos()) at("outcome").textContent = isChaos() ? HINTS.chaos : HINTS.plain;
    hasFaults = isChaos();
  }

  // Keep a recent election in the caption, until a write follows it. Say so if it did not wait for a timer.
  function writeElection() {
    const { steps, lanes, entries } = recording.trace;
    const recent = steps.slice(steps.findLastIndex((one) => one.t < now() - ELECTION_NEWS_SECONDS) + 1);
    const won = recent.findLast((one) => one.set?.role === "leader" && !one.set.state);
    const isWrite = (entry) => isCommand(entry) && !isInternal(entry);
    if (!won || recent.some((one) => one.t > won.t && one.add?.some((place) => isWrite(entries[place])))) {
      return;
    }
    const gone = recent.find(
      (one) => one.text === UNREACHABLE && Math.abs(won.t - one.t) < SAME_FAILURE_SECONDS,
    );
    const shortcut = gone
      ? ` The followers saw ${lanes[gone.lane]}'s connections close, and did not wait for their timers.`
      : "";
    at("caption-count").textContent = `${won.t.toFixed(3)} s`;
    at("caption-text").textContent = at("caption-text").title =
      `${lanes[won.lane]} has won an election.${shortcut}`;
  }

  function writeUnseen() {
    const unseen = members.names().filter((name) => cluster.get(name).isUnseen);
    const witness = witnessOf(unseen[0]) ?? home;
    const text =
      `This is the view of ${members.reachable().join(", ")} only. ${witness.name} is connected to ` +
      `${unseen.join(", ")}, which this page cannot reach.`;
    if (home.about) showNotice(unseen.length ? text : "");
  }

  function onPaint(states, step) {
    if (isRemoved(home)) {
      showNotice(`${home.name} was removed. To send requests, open another member's page.`);
    } else {
      writeUnseen();
    }
    writeTable(states);
    if (!isPaused) writeElection();
    if (!isPaused) return store.showRevisions(null);
    at("note").textContent = `Showing the past: ${time(now() - step.t)} ago`;
    store.showRevisions(new Map(recording.trace.lanes.map((name, lane) => [name, states[lane].revision])));
  }

  function writeTargets() {
    const { value } = at("asked");
    at("asked").replaceChildren(...members.names().map((name) => make("option", "", name)));
    if (cluster.has(value)) at("asked").value = value;
  }

  // Show writes per second, computed from the revisions that members report.
  function writeRate() {
    const revision = Math.max(0, ...[...cluster.values()].map((one) => one.about?.revision ?? 0));
    const t = now();
    if (rate) {
      at("rate").textContent =
        `revision ${revision}, ${Math.round((revision - rate.revision) / (t - rate.t))} writes/s`;
    }
    rate = { revision, t };
  }

  // ---------------------------------------------------------------- pausing, recording and saving

  function setLive(isLive) {
    if (isLive && isFrozen) return;
    isPaused = !isLive;
    at("live").textContent = isLive ? "live" : "paused";
    at("live").setAttribute("aria-pressed", isLive);
    if (!isLive) return;
    at("note").textContent = "";
    view.follow();
  }

  // Replay a completed request in slow motion, once the members' frames about it have arrived.
  function replayRequest({ begin, end }) {
    setTimeout(() => {
      redraw();
      view.playBetween(begin, end + REPLICATION_SECONDS, () => setLive(true));
    }, REPLICATION_SECONDS * 1000);
  }

  function record() {
    if (isFrozen) return;
    recording.since = recording.since === null ? now() : null;
    recording.trace.notes = [];
    at("record").setAttribute("aria-pressed", recording.since !== null);
    at("record").textContent = recording.since === null ? "record" : "recording";
  }

  function save() {
    const facts = [
      ["members", members.names().join(", ")],
      ["saved", new Date().toISOString()],
    ];
    const found = recording.document("raftkv live recording", facts, view.statesAfter);
    const link = make("a", "");
    link.href = URL.createObjectURL(new Blob([pageOf(found)], { type: "text/html" }));
    link.download = `raftkv-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.html`;
    link.click();
    URL.revokeObjectURL(link.href);
  }

  // ---------------------------------------------------------------- keyboard

  const KEYS = {
    " ": () => (isPaused ? setLive(true) : view.leave()),
    "?": () => at("help").showModal(),
    r: record,
    s: save,
    "/": () => at("filter").focus(),
  };

  function listenToKeys() {
    document.addEventListener("keydown", (event) => {
      const isTaken = event.target.matches(
        "input:not([type=range], [type=checkbox]), select, textarea, dialog *",
      );
      const presses = event.key === " " && event.target.matches("button, input, summary, a");
      if (!KEYS[event.key] || isTaken || presses || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      KEYS[event.key]();
    });
    const buttons = { live: " ", record: "r", save: "s", "show-help": "?" };
    for (const [id, key] of Object.entries(buttons)) at(id).addEventListener("click", KEYS[key]);
  }

  store = showStore(members, recording, replayRequest);
  faults = showFaults(members, recording.crashed);
  view = drawRun(recording.trace, onPaint, () => setLive(false), {
    onMember: faults.showMember,
    onLink: faults.toggleLink,
    canCut: isChaos,
  });
  listenToKeys();
  if (history.state && history.state.theme !== theme()) at("theme").click(); // as before the reload
  history.replaceState(null, "");
  setLive(true);
  listen(home);
  setInterval(detectPauses, 500);
  setInterval(() => queueUpdate(() => {}), 1000); // keeps "last seen" up to date
  setInterval(writeRate, 1000);
})();
