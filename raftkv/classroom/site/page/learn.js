// The chapters: one screen at a time, with its text beside a picture. The address is `#learn/CHAPTER/SCREEN`.
// With `/notes` after it, the screen's notes are open. Next and Back keep to the main path: they skip optional screens.
//
// This file is the frame. An activity fills it for one kind of screen. It is made with `(screen, film, onChange)`,
// writes into #learn-activity, #learn-caption and #learn-moves, and has:
//   begin(isAtEnd), end()
//   next        the Next button: its `label`, and perhaps `isPrimary` and `isDisabled`
//   forward()   what that button does; false leaves the screen. backward() is the same for Back
//   present()   optional: what a key does in place of forward(). A presenter has no mouse, so it never waits for one
//   stepWithin(direction)   optional: what Space and Enter do on a screen that they must not leave
//   onSaved(isFromAnotherTab)   optional: paints what has changed in the saved work
import { Challenge } from "./challenge.js";
import { addCopyButtons, colourPython } from "./code.js";
import { addressOf, fetchScripts, reloadIfOutdated } from "./course.js";
import { Film } from "./film.js";
import { notePlace, noteShown, progress, shownPlaces } from "./progress.js";
import { Steps, firstChoice, forgetAnswer, wasRevealed } from "./steps.js";
import { onSaved } from "./storage.js";
import { button, link, markup, notify, showMenu } from "./widgets.js";

// A screen that has only text, and can be printed.
class Page {
  next = { label: "Next" };
  begin() {
    at("learn-activity").replaceChildren(button("Print this page", () => print()));
    addCopyButtons(at("screen-text"));
  }
  end() {}
  forward = () => false;
  backward = () => false;
}

// Takes the place of a screen with programs until their code has arrived.
class Loading extends Page {
  next = { label: "Next", isDisabled: true }; // it would skip a screen that the reader has not seen
  begin() {
    at("learn-activity").replaceChildren(make("p", "prompt", "Loading the programs\u2026"));
  }
}

const ACTIVITIES = { steps: Steps, challenge: Challenge, page: Page }; // by a screen's kind

// The keys that clickers send.
const DIRECTIONS = { ArrowRight: 1, PageDown: 1, " ": 1, Enter: 1, ArrowLeft: -1, PageUp: -1 };

const hasPrograms = (screen) => screen.kind === "programs";

export function learnView(course) {
  const { chapters, exercises, scenarios } = course;
  let programsLoading = null;
  let chapter, number; // the screen's position counts from 1; the one after the last is the chapter's summary
  let activity = null; // while this view is open
  let arrivesBackwards = false;
  let openPart; // the end of the address: "notes", or nothing

  const film = new Film(
    at("learn-cluster"),
    {
      onMember: showServer,
      onMessage: showMessage,
      canCut: () => activity?.canCut ?? false,
      onLink: cutOrRestore,
    },
    showFrame,
  );

  // ---------------------------------------------------------------- the picture

  let shownFrame;
  function showFrame(position) {
    const frame = film.frames[position];
    if (frame === shownFrame) return;
    shownFrame = frame;
    at("menu").close(); // it was about the frame before
    activity?.onFrame?.(position);
  }

  function cutOrRestore(one, other) {
    const [item] = activity.itemsFor(`${one}-${other}`);
    if (item) item.action();
    else notify("No move is possible here. Undo, or start over.");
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

  // A screen with a name takes no number, so that the links to the others stay as they were.
  const lastNumber = ({ screens }) => screens.filter((screen) => Number(screen.address)).length + 1;
  const placeOf = (to, position) => to.screens[position - 1]?.id ?? `${to.name}/${lastNumber(to)}`;
  const address = (to, position) => `#learn/${placeOf(to, position)}`;
  const neighbour = (offset) => chapters[chapters.indexOf(chapter) + offset];
  const isSummary = () => number > chapter.screens.length;
  // A page with the name "end", as the last screen, takes the place of the summary.
  const isEnd = ({ kind, address: name }) => kind === "page" && name === "end";
  const lastPosition = ({ screens }) => screens.length + (isEnd(screens.at(-1)) ? 0 : 1);
  const isLast = () => number === lastPosition(chapter);

  const requiredScreens = () => chapter.screens.filter((screen) => !screen.isOptional);
  const isDone = () => progress().done.includes(chapter.name);

  // Return the screens that the reader needs to finish the chapter.
  function missingScreens() {
    const shown = shownPlaces();
    return isDone() ? [] : requiredScreens().filter((screen) => !shown.includes(screen.id));
  }

  const linkTo = (screen) => link(`#learn/${screen.id}`, screen.title);

  // Return the position of the main path's next screen (1) or its previous one (-1).
  function onPath(direction) {
    let position = number + direction;
    while (chapter.screens[position - 1]?.isOptional) position += direction;
    return position;
  }

  function section(title, items) {
    return items.length
      ? [make("h3", "", title), make("ul", "", ...items.map((item) => make("li", "", item)))]
      : [];
  }

  const rulesOf = ({ screens }) => screens.map((screen) => screen.rule).filter(Boolean);
  // The course's last screen lists the rules of all chapters.
  const recap = () => (isLast() && !neighbour(1) ? chapters.flatMap(rulesOf) : []);

  // Return the result of the chapter's self-test, if it has one. Only the first answer to a question counts.
  function score() {
    const tests = chapter.screens.filter((screen) => screen.isTest);
    if (tests.length === 0) return [];
    const missed = tests.filter((screen) => !firstChoice(screen)?.isRight);
    const items = missed.map((screen) => {
      const advice = screen.review && ` (see ${screen.review})`;
      const unanswered = wasRevealed(screen) ? " (the answer was shown)" : " (no answer)";
      return make("li", "", linkTo(screen), markup("span", "", firstChoice(screen) ? advice : unanswered));
    });
    const again = () => {
      tests.forEach(forgetAnswer);
      go(chapter, chapter.screens.indexOf(tests[0]) + 1);
    };
    const result = make("strong", "", `Self-test: ${tests.length - missed.length} of ${tests.length} right.`);
    return [make("div", "box score", result, make("ul", "", ...items), button("Take it again", again))];
  }

  function summary() {
    const rules = rulesOf(chapter).map((rule) => markup("p", "box rule", rule));
    const allRules = recap().map((rule) => markup("span", "", rule));
    const own = exercises.filter((exercise) => chapter.exercises.includes(exercise.number));
    return [
      ...section("Still to see in this chapter", missingScreens().map(linkTo)),
      ...score(),
      ...rules,
      make(
        "p",
        "",
        neighbour(1)
          ? `Next comes \u201c${neighbour(1).title}\u201d. `
          : "You have reached the end of the path.",
        markup("span", "", neighbour(1)?.summary ?? ""),
      ),
      ...section(
        "Exercises, now or later",
        own.map((one) => link(`#write/${one.number}`, `${one.number}. ${one.title} (${one.minutes} min)`)),
      ),
      ...section("Optional screens", chapter.screens.filter((screen) => screen.isOptional).map(linkTo)),
      ...section(
        "Watch more",
        chapter.scenarios.map((name) => link(`#watch/${name}`, scenarios[name].title)),
      ),
      ...section("All the rules", allRules),
    ];
  }

  // A page that takes the place of the last summary has all rules as a note.
  function recapNotes() {
    const items = isSummary() ? [] : recap().map((rule) => `<li>${rule}</li>`);
    return items.length ? [{ title: "All the rules", text: `<ul>${items.join("")}</ul>` }] : [];
  }

  // Write the second layer: the screen's notes, and links to the optional screens that Next skips.
  function writeNotes({ notes = [] }, open) {
    const folded = [...notes, ...recapNotes()].map(({ title, text }) =>
      Object.assign(make("details", "", markup("summary", "", title), markup("div", "", text)), { open }),
    );
    const skipped = chapter.screens.slice(number, onPath(1) - 1).map(linkTo);
    const items = [...folded, ...skipped];
    at("learn-notes").replaceChildren(
      ...(items.length ? [make("h3", "", "If you want more"), ...items] : []),
    );
    at("more").textContent = `More (${items.length})`;
    at("more").hidden = items.length === 0;
    at("more").setAttribute("aria-expanded", open && items.length > 0);
  }

  function writeWords() {
    const earlier = chapters.slice(0, chapters.indexOf(chapter)).flatMap((one) => one.screens);
    const screens = [...earlier, ...chapter.screens.slice(0, number)];
    const newest = Object.assign({}, ...screens.map((screen) => screen.definitions));
    const words = Object.entries(newest).sort(([one], [other]) => one.localeCompare(other));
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
    const screens = [...chapter.screens, { title: "Summary" }].slice(0, lastPosition(chapter));
    at("dots").replaceChildren(
      ...screens.map(({ title, isOptional }, position) => {
        const dot = Object.assign(link(address(chapter, position + 1)), {
          title,
          className: isOptional ? "optional" : "",
          ariaLabel: `Screen ${position + 1}${isOptional ? ", optional" : ""}: ${title}`,
        });
        dot.addEventListener("click", () => notePlace(placeOf(chapter, position + 1)));
        if (position + 1 === number) dot.setAttribute("aria-current", "step");
        return dot;
      }),
    );
  }

  // The summary shows saved work: the result of the self-test, and whether the reader has finished the chapter.
  const savedResults = () =>
    JSON.stringify([
      isDone(),
      missingScreens().length,
      chapter.screens.map((one) => one.isTest && firstChoice(one)?.text),
    ]);
  let paintedResults;

  function writeSummary() {
    paintedResults = savedResults();
    at("screen-text").replaceChildren(...summary());
    at("learn-caption").replaceChildren(
      isDone() ? "\u2713 You have finished this chapter." : "This is the end of the chapter.",
    );
  }

  // Called whenever the activity has changed.
  function writeNext() {
    const { label, isPrimary = true, isDisabled = false } = activity.next;
    const afterPath = isSummary() ? "To the exercises" : "All chapters";
    const onward = neighbour(1) ? "Next chapter" : afterPath;
    at("learn-next").textContent = `${isLast() ? onward : label} \u2192`;
    at("learn-next").className = isPrimary ? "primary" : "";
    at("learn-next").disabled = isDisabled;
  }

  // ---------------------------------------------------------------- moving along the path

  // The reader's own way to a screen moves the bookmark, as their work on it does. A link that looks something up
  // does not.
  function go(to, position) {
    notePlace(placeOf(to, position));
    location.hash = address(to, position);
  }

  // Going back does not take the bookmark into another chapter.
  function goBack(to, position) {
    if (progress().place.startsWith(`${to.name}/`)) notePlace(placeOf(to, position));
    location.hash = address(to, position);
  }

  function leave() {
    if (!isLast()) go(chapter, onPath(1));
    else if (neighbour(1)) go(neighbour(1), 1);
    else location.hash = isSummary() ? "#write" : "";
  }

  // On a phone, open notes would cover the step that Next or Back shows.
  const closeNotes = () => at("more").setAttribute("aria-expanded", false);

  function next() {
    closeNotes();
    if (!activity.next.isDisabled && !activity.forward()) leave();
  }

  function present() {
    closeNotes();
    if (!activity.present) next();
    else if (!activity.present()) leave();
  }

  function back() {
    closeNotes();
    if (!isSummary() && activity.backward()) return;
    const previous = neighbour(-1);
    arrivesBackwards = number > 1;
    if (number > 1) goBack(chapter, onPath(-1));
    else if (previous) goBack(previous, lastPosition(previous));
    else location.hash = "";
  }

  function positionOf(screenAddress) {
    const found = chapter.screens.findIndex((screen) => screen.address === screenAddress) + 1;
    return found || (Number.parseInt(screenAddress, 10) >= lastNumber(chapter) ? lastPosition(chapter) : 1);
  }

  // Return the summary as a screen. It keeps the chapter's last picture of a correct cluster or program.
  function summaryScreen() {
    const filmOf = (screen) =>
      screen.task?.repetition.film ?? (screen.question && screen.steps?.length === 0 ? null : screen.film);
    const last = chapter.screens.findLast(
      (screen) => !screen.isOptional && (screen.task || !hasPrograms(screen)) && filmOf(screen),
    );
    const title = "What you found out";
    if (chapter.screens.some(hasPrograms) && !ACTIVITIES.programs) return { kind: "programs", title };
    if (!last) return { kind: "page", title };
    return {
      kind: hasPrograms(last) ? "programs" : "steps",
      title,
      film: filmOf(last),
      unknown: last.unknown,
      flaw: last.task ? "" : last.flaw,
      steps: [],
      choices: [],
    };
  }

  async function loadPrograms() {
    reloadIfOutdated(); // the files that come now must fit those that came with the page
    try {
      await fetchScripts(["programs.js", "programs-film.js", "repair.js"].map(addressOf));
      ACTIVITIES.programs = await (await import("./programs.js")).load(course);
    } catch (error) {
      programsLoading = null;
      notify(`The programs did not load (${error.message}). Check the connection, and reload the page.`);
      if (activity instanceof Loading) at("learn-activity").replaceChildren();
      return;
    }
    // If the address has just changed, its event is on its way, and opening this screen would undo it.
    const isStillHere = new URL(address(chapter, number), location).hash === location.hash;
    if (activity instanceof Loading && isStillHere) open(...placeOf(chapter, number).split("/"), openPart);
  }

  function open(name = "", screenAddress, part) {
    activity = null;
    openPart = part;
    chapter = chapters.find((one) => [one.name, encodeURIComponent(one.name)].includes(name));
    if (!chapter && name) {
      notify(`There is no chapter \u201c${clipped(name, 30)}\u201d on this site, so here is the first one.`);
    }
    chapter ??= chapters[0];
    number = positionOf(screenAddress);
    history.replaceState(null, "", address(chapter, number));
    if (!progress().place) notePlace(placeOf(chapter, number));

    const screen = chapter.screens[number - 1] ?? summaryScreen();
    const Activity = ACTIVITIES[screen.kind] ?? Loading;
    if (Activity === Loading) programsLoading ??= loadPrograms();
    at("learn-view").dataset.kind = Activity === Loading ? "page" : screen.kind;
    // Once the picture shows commit indexes, the questions are about positions in the logs.
    const asksAboutLogs = screen.isTest || (screen.question && !screen.unknown.includes("commit index"));
    at("learn-cluster").classList.toggle("asks-about-logs", Boolean(asksAboutLogs));
    at("chapter-title").textContent =
      `Chapter ${chapters.indexOf(chapter) + 1} of ${chapters.length}: ${chapter.title}`;
    at("screen-title").textContent = screen.title;
    at("screen-title").className = screen.isOptional ? "optional" : "";
    at("screen-text").hidden = false;
    at("screen-text").replaceChildren(markup("div", "", screen.text ?? ""));
    for (const id of ["activity", "moves", "caption"]) at(`learn-${id}`).replaceChildren();
    at("learn-cluster").dataset.mood = "";
    at("learn-cluster").setAttribute("aria-busy", false);
    at("flaw").textContent = screen.flaw ? `Flaw: ${screen.flaw}` : "";
    writeNotes(screen, part === "notes");
    colourPython(at("lesson"));
    at("unfold").setAttribute("aria-expanded", false);
    writeDots();
    activity = new Activity(screen, film, writeNext);
    activity.begin(arrivesBackwards || isSummary());
    if (Activity !== Loading) {
      const required = [...requiredScreens().map(({ id }) => id), placeOf(chapter, lastPosition(chapter))];
      noteShown(placeOf(chapter, number), chapter, required);
    }
    if (isSummary()) writeSummary();
    writeNext();
    arrivesBackwards = false;
    at("lesson").scrollTop = 0;
    document.querySelector("main").scrollIntoView(); // a phone has no room for the site's header
  }

  onSaved((isFromAnotherTab) => {
    activity?.onSaved?.(isFromAnotherTab);
    if (activity && isSummary() && paintedResults !== savedResults()) writeSummary();
  });
  at("learn-next").addEventListener("click", next);
  at("learn-back").addEventListener("click", back);
  at("words").addEventListener("click", writeWords);
  // On a phone, these two show the notes, and the rest of a challenge's text.
  for (const toggle of [at("more"), at("unfold")]) {
    toggle.addEventListener("click", () => {
      toggle.setAttribute("aria-expanded", toggle.getAttribute("aria-expanded") !== "true");
    });
  }
  at("screen-text").addEventListener("click", () => at("unfold").setAttribute("aria-expanded", true));
  // A menu or a sheet that a click has opened gives way to the presentation.
  onShortcut(
    ({ key, shiftKey }) => {
      const isPress = key === " " || key === "Enter";
      const direction = isPress && shiftKey ? -1 : DIRECTIONS[key];
      if (!activity || !direction) return null;
      return () => {
        for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
        if (isPress && activity.stepWithin) activity.stepWithin(direction);
        else if (direction > 0) present();
        else back();
      };
    },
    { overDialogs: true },
  );
  return {
    open,
    close() {
      activity?.end();
      activity = null;
      film.stop();
    },
  };
}
