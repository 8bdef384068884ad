// The reader's place in a run: the current step, and the interval of time that the diagram shows.

const MIN_SPAN_SECONDS = 0.0005;

const minWeight = () => (at("beats").checked ? 0 : 1);

// `paint` schedules a paint of all panels, and `refresh` and `onPause` are as in `drawRun`.
function cursorOf(trace, { paint, refresh, onPause }) {
  const { steps, failure, chapters } = trace;
  const view = { from: trace.begin, to: trace.end };
  const cursor = {
    current: 0, // the number of the step that is shown
    stops: [], // the numbers of the steps that the controls can reach
    following: false, // whether it stays at the end of a live run
    view,
  };
  let liveSeconds = 20; // a live run shows its last `liveSeconds`

  const byChapter = () => chapters && !at("detail").checked;

  function chooseStops() {
    const ends = new Set([failure?.step, ...(chapters ?? []).map((one) => one.step)]);
    cursor.stops = [...steps.keys()].filter(
      (i) => ends.has(i) || (!byChapter() && weight(steps[i]) >= minWeight()),
    );
    if (!cursor.stops.length) cursor.stops = [...steps.keys()];
    at("position").max = Math.max(0, cursor.stops.length - 1);
  }

  // Return the position in `stops` of the last stop at or before step `number`.
  function stopIndex(number) {
    let low = 0;
    let high = cursor.stops.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (cursor.stops[middle] <= number) low = middle + 1;
      else high = middle;
    }
    return Math.max(0, low - 1);
  }

  function select(number) {
    leave();
    cursor.current = number;
    const t = steps[cursor.current].t;
    const span = view.to - view.from;
    if (t < view.from + 0.06 * span || t > view.to - 0.06 * span) show(t - span / 2, t + span / 2);
    paint();
  }

  function leave() {
    if (cursor.following) onPause();
    cursor.following = false;
  }

  function show(from, to) {
    const whole = trace.end - trace.begin || 1;
    const span = Math.min(Math.max(to - from, MIN_SPAN_SECONDS), whole * 1.04);
    const middle = (from + to) / 2;
    const edge = 0.02 * whole;
    view.from = Math.max(trace.begin - edge, Math.min(middle - span / 2, trace.end + edge - span));
    view.to = view.from + span;
  }

  function zoom(factor, around) {
    if (cursor.following) {
      liveSeconds = Math.min(factor * (view.to - view.from), 3600);
      return refresh();
    }
    const share = (around - view.from) / (view.to - view.from);
    const span = (view.to - view.from) * factor;
    show(around - share * span, around + (1 - share) * span);
    paint();
  }

  // Open at the failing step and the steps just before it. If nothing failed, show the whole run and open at
  // the step that it was saved at, the first chapter or the first election.
  function begin() {
    chooseStops();
    if (failure) {
      const place = stopIndex(failure.step);
      const t = steps[failure.step].t;
      const span = Math.min(0.5, Math.max(0.03, t - steps[cursor.stops[Math.max(0, place - 25)]].t));
      cursor.current = failure.step;
      show(t - span, t + span / 8);
    } else {
      cursor.current =
        trace.shown ??
        chapters?.[0].step ??
        Math.max(
          0,
          steps.findIndex((step) => step.set?.role === "leader"),
        );
      show(trace.begin, trace.end);
    }
  }

  // Adjust to changed steps. `shown` is the current step's new number.
  function update(shown) {
    chooseStops();
    cursor.current = Math.max(0, cursor.following ? (cursor.stops.at(-1) ?? 0) : shown);
    if (cursor.following) show(trace.end - liveSeconds, trace.end);
  }

  return Object.assign(cursor, {
    byChapter,
    chooseStops,
    stopIndex,
    select,
    leave,
    show,
    zoom,
    begin,
    update,
  });
}
