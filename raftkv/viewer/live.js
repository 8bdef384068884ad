"use strict";
// The live page: draws what the members report, and pauses, records and saves that.
(() => {
  const DRAW_MILLISECONDS = 100;
  const FIRST_MILLISECONDS = 400;
  const ELECTION_NEWS_SECONDS = 15;
  const SAME_FAILURE_SECONDS = 1;
  const REPLICATION_SECONDS = 0.6; // after a response, until every member has reported the commit
  const REPLACED =
    "A new cluster runs at this address, and this page still shows the old one. " +
    'To keep it, press "save page". Then reload to see the new cluster.';
  const DROPPED =
    "The step that you were looking at was dropped to make room for new ones, so the page is live again.";
  const HINTS = {
    chaos: "Click a link to cut or heal it, or a member to crash it.",
    plain:
      "Click a member for the commands that kill or pause it. To cut links, start the cluster with --chaos.",
  };

  const recording = new Recording();
  const members = followMembers(recording, queueUpdate, onNewCluster);
  const pendingUpdates = []; // applied at the next redraw, so that the document is constant between redraws
  let view;
  let faults;
  let store;
  let watch;
  let drawing = 0;
  let isPaused = false;
  let isFrozen = false;
  let wasDropped = false; // whether the last pause has ended because its step was dropped
  let hasFaults = null;

  const theme = () => getComputedStyle(document.body).color; // each theme has its own text colour

  // Reload, unless that would lose a recording or the step that the user is looking at.
  function onNewCluster() {
    if (recording.since === null && !isPaused) {
      history.replaceState({ theme: theme() }, "");
      location.reload();
    } else {
      redraw();
      view.leave();
      showNotice(REPLACED);
      document.body.classList.add("frozen");
    }
    isFrozen = true; // also while the page reloads
    members.stop();
  }

  function showNotice(text) {
    if (isFrozen) return;
    if (at("notice").textContent !== text) at("notice").textContent = text;
    at("notice").hidden = !text;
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
    if (recording.prune(view.statesAfter, isPaused)) view.refresh(0, steps.lastIndexOf(shown));
    recording.changed = Infinity;
    if (isPaused && !steps.includes(shown)) {
      setLive(true);
      wasDropped = true;
    }
    showNotice(members.problem() || (wasDropped && DROPPED) || (isPaused ? "" : members.waitText()));
    at("save").disabled = !steps.length;
    if (!steps.length && members.problem()) at("opinions").textContent = "no member is reachable";
  }

  const isChaos = () => members.names().some((name) => members.about(name)?.chaos);

  function writeFaultHint() {
    at("faults").hidden = at("heal").hidden = !isChaos();
    if (hasFaults !== isChaos()) at("outcome").textContent = isChaos() ? HINTS.chaos : HINTS.plain;
    hasFaults = isChaos();
  }

  // Keep a recent election in the caption, until a write follows it or its winner no longer leads. Say so if it did
  // not wait for a timer, which takes the death of a leader.
  function writeElection(states) {
    const { steps, lanes, entries } = recording.trace;
    const recent = steps.slice(steps.findLastIndex((one) => one.t < now() - ELECTION_NEWS_SECONDS) + 1);
    const won = recent.findLast((one) => one.set?.role === "leader" && !one.set.state);
    if (!won || recent.some((one) => one.t > won.t && one.add?.some((place) => isCommand(entries[place])))) {
      return;
    }
    if (states[won.lane].state !== "up" || states[won.lane].role !== "leader") return;
    const isDeadLeader = ({ state, role }) => state === "down" && role === "leader";
    const gone = recent.find(
      ({ text, lane, t }) =>
        text === UNREACHABLE && isDeadLeader(states[lane]) && Math.abs(won.t - t) < SAME_FAILURE_SECONDS,
    );
    const shortcut = gone
      ? ` The followers saw ${lanes[gone.lane]}'s connections close, and did not wait for their timers.`
      : "";
    at("caption-count").textContent = `${won.t.toFixed(3)} s`;
    at("caption-text").textContent = at("caption-text").title =
      `${lanes[won.lane]} has won an election.${shortcut}`;
  }

  const revisionIn = (states) => Math.max(0, ...states.map((one) => one.revision ?? 0));

  function onPaint(states, number) {
    const { lanes, steps, end } = recording.trace;
    const t = isPaused ? steps[number].t : end;
    writeMemberTable(lanes, states, t);
    writeRate(revisionIn(states), revisionIn(view.statesAfter(view.stepAt(t - 1, number))));
    writeFaultHint();
    if (!isPaused) return writeElection(states);
    at("note").textContent = `Showing the past: ${durationText(now() - t)} ago`;
    members.showPast(memberNames(lanes, states));
    store.showPast(new Map(lanes.map((name, lane) => [name, states[lane]])));
    watch.showUpTo(revisionIn(states));
  }

  // Show the revision, and how much it has grown since the one of a second before.
  function writeRate(revision, earlier) {
    at("rate").textContent = revision
      ? `revision ${revision}, ${revision - (earlier || revision)} writes/s`
      : "";
  }

  // ---------------------------------------------------------------- pausing, recording and saving

  function setLive(isLive) {
    if (isLive && isFrozen) return;
    isPaused = !isLive;
    wasDropped = false;
    at("live").textContent = isLive ? "live" : "paused";
    at("live").setAttribute("aria-pressed", isLive);
    if (!isLive) return;
    at("note").textContent = "";
    members.showPast(null);
    store.showPast(null);
    watch.showUpTo(Infinity);
    view.follow();
  }

  // Call this before any action on the cluster. It acts on the present, and the page must show its effect.
  const returnToPresent = () => setLive(true);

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
    if (at("save").disabled) return;
    const facts = [
      ["members", members.names().join(", ")],
      ["saved", new Date().toISOString()],
    ];
    const found = recording.document("raftkv live recording", facts, view.statesAfter, view.shown());
    const link = make("a", "");
    link.href = URL.createObjectURL(new Blob([pageOf(found)], { type: "text/html" }));
    link.download = `raftkv-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.html`;
    link.click();
    URL.revokeObjectURL(link.href);
  }

  // ---------------------------------------------------------------- keyboard

  function togglePause() {
    if (isPaused) setLive(true);
    else if (recording.trace.steps.length > 0) view.leave();
  }

  const KEYS = {
    " ": togglePause,
    "?": () => at("help").showModal(),
    r: record,
    s: save,
    "/": () => at("filter").focus(),
  };

  function listenToKeys() {
    onShortcut(({ key }) => KEYS[key]);
    const buttons = { live: " ", record: "r", save: "s", "show-help": "?" };
    for (const [id, key] of Object.entries(buttons)) at(id).addEventListener("click", KEYS[key]);
  }

  showRequests(members, recording, replayRequest, returnToPresent);
  watch = showWatch(members, recording, returnToPresent);
  store = showKeys(members);
  faults = showFaults(members, recording, returnToPresent);
  view = drawRun(recording.trace, onPaint, () => setLive(false), {
    onMember: faults.showMember,
    onLink: faults.toggleLink,
    canCut: isChaos,
  });
  listenToKeys();
  if (history.state && history.state.theme !== theme()) at("theme").click(); // as before the reload
  history.replaceState(null, "");
  setLive(true);
  setInterval(() => queueUpdate(() => {}), 1000); // keeps "last seen" up to date
})();
