// The panel with the cluster view of a run, and its caption.

const LIVE_FLIGHT_MILLISECONDS = 450;

// Show a second run below this one. Return a function that paints it at the same point of the same chapter, and
// returns the span of log indexes that both runs show.
function referenceView(trace) {
  const { steps, chapters, reference } = trace;
  const own = replayOf(reference);
  const paintOwn = clusterView(at("reference"), reference);
  const endOf = (run, chapter) => (chapter < 0 ? run.begin : run.steps[run.chapters[chapter].step].t);
  at("stage").append(make("h2", "", "Your code"));
  at("reference").append(make("h2", "", "Reference solution"));
  at("reference").hidden = false;
  document.body.classList.add("compared");
  return (t, states, offence) => {
    const chapter = Math.min(
      reference.chapters.length - 1,
      chapters.filter((one) => steps[one.step].t < t).length,
    );
    const share = (t - endOf(trace, chapter - 1)) / (endOf(trace, chapter) - endOf(trace, chapter - 1));
    const chapterBegin = endOf(reference, chapter - 1);
    const chapterEnd = endOf(reference, chapter);
    const time = share >= 1 ? chapterEnd : chapterBegin * (1 - share) + chapterEnd * share;
    const ownStates = own.statesAfter(own.stepAt(time, reference.chapters[chapter].step));
    const span = logSpan([...states, ...ownStates], offence);
    paintOwn(ownStates, time, own.flightsAt(time, minWeight()), undefined, span);
    return span;
  };
}

// `onStep` is called with the number of the step that is drawn, and the states after it.
function stagePanel(trace, replay, cursor, playback, actions, onStep) {
  const { lanes, steps, messages, failure, chapters } = trace;
  const { statesAfter } = replay;
  const paintCluster = clusterViewOfMembers(at("stage"), trace, actions);
  const paintReference = trace.reference && referenceView(trace);
  const firstSeen = new WeakMap(); // when each live message was first drawn
  let frameRequested = false;
  let drawnStep = null; // the number that `onStep` has got since the last paint of all panels

  // A live message has arrived before the page learns of it. Show it afterwards in slow motion, and its reply next.
  function liveFlights() {
    const clock = performance.now();
    const flights = [];
    for (let i = messages.length - 1; i >= 0 && messages[i].sent > trace.end - 1.5; i--) {
      const one = messages[i];
      if (weight(one) < minWeight()) continue;
      if (!firstSeen.has(one)) firstSeen.set(one, clock + (isReply(one) ? LIVE_FLIGHT_MILLISECONDS : 0));
      const share = (clock - firstSeen.get(one)) / LIVE_FLIGHT_MILLISECONDS;
      if (share < 1) flights.unshift([one, share * (one.arrived === undefined ? 0.4 : 1)]);
    }
    return flights;
  }

  function drawStep(number) {
    const states = statesAfter(number);
    if (number !== drawnStep) onStep(number, states);
    drawnStep = number;
    return states;
  }

  // Paint the cluster view, and keep repainting it while anything moves.
  function paintStage() {
    let isMoving;
    if (cursor.following) {
      const flights = liveFlights();
      paintCluster(
        drawStep(steps.length - 1),
        trace.end,
        flights.filter(([, share]) => share >= 0),
      );
      isMoving = flights.length > 0;
    } else {
      const t = playback.animate();
      const number = replay.stepAt(t, cursor.current);
      const received = number === cursor.current ? messages[steps[cursor.current].message] : undefined;
      const offence =
        number === failure?.step
          ? { lane: failure.lane ?? steps[number].lane, index: failure.index }
          : undefined;
      const states = drawStep(number);
      paintCluster(
        states,
        t,
        replay.flightsAt(t, minWeight(), received),
        offence,
        paintReference?.(t, states, offence),
      );
      isMoving = playback.isMoving();
    }
    at("cluster").dataset.moving = isMoving;
    if (!isMoving || frameRequested) return;
    frameRequested = true;
    requestAnimationFrame(() => {
      frameRequested = false;
      paintStage();
    });
  }

  function writeCaption() {
    const step = steps[cursor.current];
    const chapter = chapters?.findIndex((one) => one.step >= cursor.current) ?? -1;
    const isNarrated = chapter >= 0 && cursor.byChapter();
    const time = isTimed(trace) ? `${step.t.toFixed(3)} s` : "";
    at("caption-count").textContent = chapter >= 0 ? `step ${chapter + 1} of ${chapters.length}` : time;
    at("caption-text").textContent = at("caption-text").title = isNarrated
      ? chapters[chapter].text
      : memberPrefix(lanes, step) + step.text;
    if (chapter >= 0) document.body.dataset.chapter = chapter + 1;
    at("caption").setAttribute("aria-live", isNarrated ? "polite" : "off");
    at("play").textContent = playback.isPlaying() ? "pause" : "play";
  }

  writeClusterLegend(at("cluster"), {
    hasOffence: Boolean(failure?.index),
    hasInternal: !chapters,
    hasPreVote: !chapters || messages.some((one) => /PreVote/.test(one.kind)),
  });
  return {
    paint() {
      drawnStep = null;
      paintStage();
    },
    writeCaption,
  };
}
