// The chapters: one screen at a time, with its text beside a cluster. The address is `#learn/CHAPTER/SCREEN`.
import { Challenge } from "./challenge.js";
import { Film } from "./film.js";
import { requestItems } from "./picture.js";
import { noteDone, notePlace } from "./progress.js";
import { Steps } from "./steps.js";
import { isShortcut, link, markup, notify, showMenu } from "./widgets.js";

export function learnView({ chapters, exercises, scenarios }) {
  let chapter, number; // the screen's number counts from 1; the one after the last is the chapter's summary
  let activity = null; // a Steps or a Challenge, while this view is open
  let arrivesBackwards = false;

  const film = new Film(
    at("learn-cluster"),
    {
      onMember: showServer,
      onMessage: showMessage,
      canCut: () => activity?.canCut ?? false,
      onLink: (one, other) => activity.itemsFor(`${one}-${other}`)[0]?.action(),
    },
    showFrame,
  );

  // ---------------------------------------------------------------- the picture

  let shownFrame;
  function showFrame(position) {
    const frame = film.frames[position];
    if (frame === shownFrame) return;
    shownFrame = frame;
    at("requests").replaceChildren(...requestItems(frame));
    activity?.onFrame?.(position);
  }

  function showServer(name, anchor) {
    film.skip();
    showMenu(anchor, {
      title: name,
      facts: film.picture.factsOf(name, film.frame),
      items: activity.itemsFor(name),
    });
  }

  function showMessage({ flight, kind }, anchor) {
    if (film.isPlaying) return; // it will be gone when the move ends
    showMenu(anchor, {
      title: `${kind.startsWith("message") ? "Message" : kind} from ${flight.from} to ${flight.to}`,
      text: `\u201c${flight.says}\u201d`,
      facts: film.picture.knows("consistency check") ? Object.entries(flight.fields) : [],
      items: activity.itemsFor(flight.address),
    });
  }

  // ---------------------------------------------------------------- the text

  const address = (to, screenNumber) => `#learn/${to.name}/${screenNumber}`;
  const neighbour = (offset) => chapters[chapters.indexOf(chapter) + offset];
  const isSummary = () => number > chapter.screens.length;

  function section(title, items) {
    return items.length
      ? [make("h3", "", title), make("ul", "", ...items.map((item) => make("li", "", item)))]
      : [];
  }

  const rulesOf = ({ screens }) => screens.filter((screen) => screen.task).map((screen) => screen.task.rule);

  function summary() {
    const rules = rulesOf(chapter).map((rule) => markup("p", "box rule", rule));
    const recap = neighbour(1) ? [] : chapters.flatMap(rulesOf).map((rule) => markup("span", "", rule));
    const own = exercises.filter((exercise) => chapter.exercises.includes(exercise.number));
    return [
      ...rules,
      make(
        "p",
        "",
        neighbour(1)
          ? `Next comes \u201c${neighbour(1).title}\u201d.`
          : "You have reached the end of the path.",
      ),
      ...section(
        "Exercises, now or later",
        own.map((one) => link(`#write/${one.number}`, `${one.number}. ${one.title} (${one.minutes} min)`)),
      ),
      ...section(
        "Watch more",
        chapter.scenarios.map((name) => link(`#watch/${name}`, scenarios[name].title)),
      ),
      ...section("All the rules", recap),
    ];
  }

  function writeWords() {
    const earlier = chapters.slice(0, chapters.indexOf(chapter)).flatMap((one) => one.screens);
    const screens = [...earlier, ...chapter.screens.slice(0, number)];
    const words = screens
      .flatMap((screen) => Object.entries(screen.definitions))
      .sort(([one], [other]) => one.localeCompare(other));
    at("words-list").replaceChildren(
      ...words.flatMap(([word, html]) => {
        const definition = markup("dd", "", html);
        const asWritten = [...definition.querySelectorAll("strong")].find(
          (bold) => bold.textContent.toLowerCase() === word,
        );
        return [make("dt", "", asWritten?.textContent ?? word), definition];
      }),
    );
    at("words-dialog").showModal();
  }

  function writeDots() {
    const titles = [...chapter.screens.map((screen) => screen.title), "Summary"];
    at("dots").replaceChildren(
      ...titles.map((title, position) => {
        const dot = Object.assign(link(address(chapter, position + 1)), {
          title,
          ariaLabel: `Screen ${position + 1}: ${title}`,
        });
        if (position + 1 === number) dot.setAttribute("aria-current", "step");
        return dot;
      }),
    );
  }

  // Called whenever the activity has changed.
  function writeNext() {
    const { label, isPrimary = true, isDisabled = false } = activity.next;
    const onward = neighbour(1) ? "Next chapter" : "To the exercises";
    at("learn-next").textContent = `${isSummary() ? onward : label} \u2192`;
    at("learn-next").className = isPrimary ? "primary" : "";
    at("learn-next").disabled = isDisabled;
  }

  // ---------------------------------------------------------------- moving along the path

  function next() {
    if (activity.next.isDisabled || activity.forward()) return;
    if (!isSummary()) location.hash = address(chapter, number + 1);
    else location.hash = neighbour(1) ? address(neighbour(1), 1) : "#write";
  }

  function back() {
    if (!isSummary() && activity.backward()) return;
    const previous = neighbour(-1);
    arrivesBackwards = number > 1;
    if (number > 1) location.hash = address(chapter, number - 1);
    else location.hash = previous ? address(previous, previous.screens.length + 1) : "";
  }

  function open(name = "", screenNumber) {
    chapter = chapters.find((one) => [one.name, encodeURIComponent(one.name)].includes(name));
    if (!chapter && name) {
      notify(`There is no chapter \u201c${clipped(name, 30)}\u201d on this site, so here is the first one.`);
    }
    chapter ??= chapters[0];
    number = clamp(Number.parseInt(screenNumber, 10) || 1, 1, chapter.screens.length + 1);
    history.replaceState(null, "", address(chapter, number));
    notePlace(`${chapter.name}/${number}`);
    if (isSummary()) noteDone(chapter);

    const screen = chapter.screens[number - 1] ?? chapter.screens.at(-1);
    at("chapter-title").textContent =
      `Chapter ${chapters.indexOf(chapter) + 1} of ${chapters.length}: ${chapter.title}`;
    at("screen-title").textContent = isSummary() ? "What you found out" : screen.title;
    at("screen-text").hidden = false;
    at("screen-text").replaceChildren(...(isSummary() ? summary() : [markup("div", "", screen.text)]));
    for (const id of ["activity", "moves", "caption"]) at(`learn-${id}`).replaceChildren();
    at("learn-cluster").dataset.mood = "";
    at("flaw").textContent = screen.flaw && `Flaw: ${screen.flaw}`;
    writeDots();
    if (isSummary()) {
      const recording = screen.film ?? screen.task.repetition.film;
      activity = new Steps(
        { film: recording, unknown: screen.unknown, steps: [], choices: [] },
        film,
        writeNext,
      );
    } else {
      activity = screen.task ? new Challenge(screen, film, writeNext) : new Steps(screen, film, writeNext);
    }
    activity.begin(arrivesBackwards || isSummary());
    arrivesBackwards = false;
    at("lesson").scrollTop = 0;
    window.scrollTo(0, 0);
  }

  at("learn-next").addEventListener("click", next);
  at("learn-back").addEventListener("click", back);
  at("words").addEventListener("click", writeWords);
  document.addEventListener("keydown", (event) => {
    const action = { ArrowLeft: back, ArrowRight: next }[event.key];
    if (!activity || !action || !isShortcut(event)) return;
    event.preventDefault();
    action();
  });
  return {
    open,
    close() {
      activity?.end();
      activity = null;
      film.stop();
    },
  };
}
