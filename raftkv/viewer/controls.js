// The keys, buttons and pointer gestures of a run's page.

// Return a function that switches between the light and the dark theme.
function themeSwitch() {
  const darkRules = [...document.styleSheets]
    .flatMap((sheet) => [...sheet.cssRules])
    .filter((rule) => rule.media?.mediaText.includes("dark"));
  let isDark = matchMedia("(prefers-color-scheme: dark)").matches;

  return () => {
    isDark = !isDark;
    for (const rule of darkRules) rule.media.mediaText = isDark ? "all" : "not all";
    document.documentElement.style.colorScheme = isDark ? "dark" : "light";
  };
}

function listenToControls(trace, cursor, { go, move, moveToKeyStep, togglePlay }, paint) {
  const { steps, failure } = trace;
  const KEYS = {
    p: () => togglePlay(),
    d: themeSwitch(),
    ...(at("trace") && { " ": () => togglePlay() }),
    ArrowLeft: () => move(-1),
    ArrowRight: () => move(1),
    PageUp: () => moveToKeyStep(-1),
    PageDown: () => moveToKeyStep(1),
    Home: () => go(cursor.stops[0]),
    End: () => go(cursor.stops.at(-1)),
    f: () => go(failure?.step),
    "+": () => cursor.zoom(0.5, steps[cursor.current].t),
    "=": () => cursor.zoom(0.5, steps[cursor.current].t),
    "-": () => cursor.zoom(2, steps[cursor.current].t),
    0: () => {
      cursor.leave();
      cursor.show(trace.begin, trace.end);
      paint();
    },
  };

  onShortcut(({ key }) => (steps.length > 0 || key === "d") && KEYS[key]);
  const buttons = {
    play: "p",
    theme: "d",
    first: "Home",
    "previous-big": "PageUp",
    previous: "ArrowLeft",
    next: "ArrowRight",
    "next-big": "PageDown",
    last: "End",
    failing: "f",
    out: "-",
    in: "+",
    all: "0",
  };
  for (const [id, key] of Object.entries(buttons)) at(id).addEventListener("click", KEYS[key]);
  at("position").addEventListener("input", (event) => go(cursor.stops[Number(event.target.value)]));
  for (const id of ["beats", "detail"]) {
    at(id).addEventListener("change", () => {
      cursor.chooseStops();
      paint();
    });
  }
}

function listenToPointer({ nearest, timeOf }, cursor, go, paint) {
  const svg = at("picture");
  const { view } = cursor;
  let drag = null;
  svg.addEventListener(
    "wheel",
    (event) => {
      if (!cursor.stops.length) return;
      event.preventDefault();
      if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) {
        cursor.leave();
        const by = timeOf(event.deltaX || event.deltaY);
        cursor.show(view.from + by, view.to + by);
        return paint();
      }
      cursor.zoom(
        1.0015 ** event.deltaY,
        view.from + timeOf(event.clientX - svg.getBoundingClientRect().left - GUTTER),
      );
    },
    { passive: false },
  );
  svg.addEventListener("pointerdown", (event) => {
    if (!cursor.stops.length) return;
    drag = { x: event.clientX, from: view.from, to: view.to, moved: false };
    svg.setPointerCapture(event.pointerId);
  });
  svg.addEventListener("pointermove", (event) => {
    if (!drag || (!drag.moved && Math.abs(event.clientX - drag.x) < 4)) return;
    drag.moved = true;
    cursor.leave();
    const by = timeOf(drag.x - event.clientX);
    cursor.show(drag.from + by, drag.to + by);
    paint();
  });
  svg.addEventListener("pointerup", (event) => {
    if (drag && !drag.moved) go(nearest(event));
    drag = null;
  });
  svg.addEventListener("pointercancel", () => {
    drag = null;
  });
}
