// Draws a viewer document; raftkv/viewer/__init__.py describes the format.

// Draw a run. The live page changes its document in place and then calls `refresh`. `onPaint` is called with the
// states and the number of each step that is drawn, and `onPause` when the user stops following a live run.
// `actions` go to `clusterView`.
function drawRun(trace, onPaint = () => {}, onPause = () => {}, actions = {}) {
  const { steps, failure, chapters } = trace;
  const replay = replayOf(trace);
  const { statesAfter } = replay;
  const cursor = cursorOf(trace, { paint, refresh, onPause });
  const playback = playbackOf(trace, replay, cursor, paint);
  const stage = stagePanel(trace, replay, cursor, playback, actions, writeTables);
  const diagram = diagramPanel(trace, cursor);
  const writeStep = stepPanel(trace, cursor, playback.go);
  const writeLogs = logTable(trace, cursor);
  let paintScheduled = false;

  // Schedule a paint, at most one per animation frame.
  function paint() {
    if (paintScheduled) return;
    paintScheduled = true;
    requestAnimationFrame(() => {
      paintScheduled = false;
      paintNow();
    });
  }

  // The tables show the step that the cluster view does. During an animation, that is not yet the cursor's.
  function writeTables(number, states) {
    writeLogs(states, number);
    writeClients(trace, diagram.clients(), steps[number].t);
    onPaint(states, number);
  }

  function paintNow() {
    for (const button of document.querySelectorAll("nav button:not(#theme), #diagram button")) {
      button.disabled = !steps.length;
    }
    if (!steps.length) return;
    const { current, following } = cursor;
    const before = statesAfter(current - 1);
    const states = statesAfter(following ? steps.length - 1 : current);
    stage.writeCaption();
    diagram.paint(states);
    writeStep(before);
    at("position").value = cursor.stopIndex(current);
    at("position").setAttribute("aria-valuetext", `step ${current + 1}`);
    document.body.dataset.step = current;
    stage.paint();
  }

  // Update the view after the steps from number `from` on have changed. `shown` is the current step's new number.
  function refresh(from = Infinity, shown = cursor.current) {
    replay.invalidate(from);
    diagram.measure();
    cursor.update(shown);
    paint();
  }

  function follow() {
    playback.stopPlaying();
    cursor.following = true;
    refresh();
  }

  if (at("trace")) writeHead(trace);
  at("detail-label").hidden = !chapters;
  document.body.classList.toggle("failing", Boolean(failure));
  document.body.classList.toggle("narrated", Boolean(chapters) && !failure);
  listenToControls(trace, cursor, playback, paint);
  listenToPointer(diagram, cursor, playback.go, paint);
  diagram.measure();
  cursor.begin();
  paintNow();
  window.addEventListener("resize", paint);
  // In a frame, this script can run before the page has a size, and no resize event follows.
  new ResizeObserver(paint).observe(at("cluster"));
  return {
    refresh,
    follow,
    leave: cursor.leave,
    playBetween: playback.playBetween,
    statesAfter,
    stepAt: replay.stepAt,
    shown: () => cursor.current,
  };
}

if (at("trace")) drawRun(JSON.parse(at("trace").textContent));
