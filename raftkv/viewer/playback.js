// Moves the cursor: by a jump, by one animated step, or by playing.

// Playback is paced by steps and not by the run's clock, on which a message takes about a millisecond.
const STEP_MILLISECONDS = 500;
const MAX_CHAPTER_MILLISECONDS = 4000;
const READING_MILLISECONDS = 3000;

function playbackOf({ steps }, replay, cursor, paint) {
  const { byChapter, select, stopIndex } = cursor;
  let motion = null; // the animation towards `current`: its start time in the run, its duration, and how much has passed
  let playUntil = null; // while playing: the time in the run at which to stop
  let onPlayed = null; // called when playback reaches `playUntil`

  // Jump to a step, and stop playing.
  function go(number) {
    if (number === undefined) return;
    stopPlaying();
    select(number);
  }

  function move(by) {
    const place = stopIndex(cursor.current);
    if (by < 0) {
      return go(cursor.stops[cursor.stops[place] < cursor.current ? place : Math.max(0, place - 1)]);
    }
    stopPlaying();
    advance();
  }

  function moveToKeyStep(by) {
    for (let place = stopIndex(cursor.current) + by; place >= 0 && place < cursor.stops.length; place += by) {
      if (weight(steps[cursor.stops[place]]) >= 2) return go(cursor.stops[place]);
    }
  }

  // Animate to the next stop. Return whether there is one.
  function advance() {
    const next = cursor.stops.find((i) => i > cursor.current);
    if (next === undefined) return false;
    const duration = byChapter()
      ? clamp((next - cursor.current) * 160, STEP_MILLISECONDS, MAX_CHAPTER_MILLISECONDS)
      : STEP_MILLISECONDS;
    motion = { from: steps[cursor.current].t, duration, passed: 0, clock: performance.now() };
    select(next);
    return true;
  }

  function stopPlaying() {
    motion = playUntil = onPlayed = null;
    paint();
  }

  // Start playing, or freeze the animation where it is.
  function togglePlay(until = Infinity) {
    if (playUntil !== null) {
      playUntil = onPlayed = null;
      if (motion) motion.clock = null;
    } else {
      if (!motion && cursor.current >= cursor.stops.at(-1) && !cursor.following) select(cursor.stops[0]);
      playUntil = until;
      if (motion) motion.clock = performance.now();
      else if (!advance()) playUntil = null;
    }
    paint();
  }

  // Move the animation on, and return the time in the run that it shows.
  function animate() {
    if (!motion) return steps[cursor.current].t;
    if (motion.clock !== null) {
      motion.passed += (performance.now() - motion.clock) * Number(at("speed").value);
      motion.clock = performance.now();
    }
    const share = matchMedia("(prefers-reduced-motion: reduce)").matches
      ? 1
      : motion.passed / motion.duration;
    const t =
      share >= 1 ? steps[cursor.current].t : motion.from + share * (steps[cursor.current].t - motion.from);
    if (
      motion.clock !== null &&
      motion.passed >= motion.duration + (playUntil !== null && byChapter() ? READING_MILLISECONDS : 0)
    ) {
      if (playUntil === null || steps[cursor.current].t >= playUntil || !advance()) {
        const then = onPlayed;
        stopPlaying();
        then?.();
      }
    }
    return t;
  }

  // Play the steps between two times, and call `then` unless the user interrupts that.
  function playBetween(begin, end, then) {
    go(cursor.stops[stopIndex(replay.stepAt(begin, steps.length - 1))]);
    togglePlay(Math.min(end, steps[cursor.stops[stopIndex(replay.stepAt(end, steps.length - 1))]].t));
    onPlayed = then;
  }

  return {
    go,
    move,
    moveToKeyStep,
    stopPlaying,
    togglePlay,
    animate,
    playBetween,
    isPlaying: () => playUntil !== null,
    isMoving: () => Boolean(motion) && motion.clock !== null,
  };
}
