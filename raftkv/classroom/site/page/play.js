// The playground's controls. The run is its script: every action adds a move to it, and Python runs that.
// All actions wait in one queue, and each is computed at its turn. The run is kept; see runs.js.
import { Film, isSameMessage } from "./film.js";
import { linkTo, scriptIn } from "./link.js";
import { addMove, contactOf, linkMove, memberMoves, messageMoves } from "./moves.js";
import { python } from "./python.js";
import { createQueue } from "./queue.js";
import { keepRun, newRunId, runWithId, savedRuns } from "./runs.js";
import { onSaved } from "./storage.js";
import { button, notify, showMenu } from "./widgets.js";
import { isSaved, isStarted, workOn } from "./work.js";

const MAX_MEMBERS = 9;
const OWN_CODE = "own"; // in a link, in place of the core, when the run was on the sender's code
const TIME_PASSES = /^(tick |deliver$|stabilize$)/; // the moves that do not tell one run from another
const OLD_CODE = "old"; // in the list of cores, while the run is on an answer that has been edited since

export function playView({ cores, exercises, invariants, scenarios }) {
  let runId;
  let isOwn = false; // whether the reader has made a move in this run
  let isVisit = false; // whether it is a link or a scenario that the reader has only looked at
  let script = [];
  let core = "raftkv"; // as in calls.py: the name of a core, or an answer
  let parts = []; // the core's features
  let isOpen = false;
  let isRunning = false;
  let isStepping = false;
  let address; // the page's address while it is that of this run
  let askedFor; // the exercise that the address has asked for, even if its answer is not started
  let waiting = 0; // the tasks in the queue
  let openings = 0; // how often an address has been opened
  let menus = 0; // how many have been opened
  const inTurn = createQueue();

  const film = new Film(
    at("play-cluster"),
    {
      canCut: () => true,
      onMember: showMember,
      onLink: (one, other, isCut) => act(() => linkMove(one, other, isCut, film.frame.cut)),
      onMessage: showMessage,
    },
    showFrame,
  );
  film.markOf = (position) => {
    const violation = film.frames[position].violations.findLast((one) => one.lane !== undefined);
    return violation && { server: film.members[violation.lane].name, index: violation.index };
  };
  const exerciseOf = (number) =>
    exercises.find((one) => one.hasCore && String(one.number) === String(number));
  const soFar = () => script.slice(0, film.position + 1);
  const knownCore = (name) => (Object.hasOwn(cores, name) ? name : "raftkv");

  // ---------------------------------------------------------------- running

  // Run a task at its turn. Resolves to whether it has succeeded.
  // A failure leaves the earlier run in place, so its notice ends when the reader goes on with that run.
  async function enqueue(task) {
    if (film.frame && at("notice").dataset.kind === "playground failure") notify("");
    at("play-cluster").setAttribute("aria-busy", ++waiting > 0);
    try {
      await inTurn(() => {
        film.skip(); // a task begins at a whole frame
        return task();
      });
      return true;
    } catch (error) {
      isRunning = false;
      if (isOpen) notify(`The playground cannot continue: ${error.message}`, "playground failure");
      return false;
    } finally {
      at("play-cluster").setAttribute("aria-busy", --waiting > 0);
      paint();
      if (!isRunning) save();
    }
  }

  async function load(moves, chosen = core, options = {}) {
    const update = await python("play", chosen, moves, options);
    parts = update.parts;
    core = chosen;
    film.extend(update);
    script = [...moves, ...film.frames.slice(moves.length).map((one) => one.move)];
  }

  function jump(position) {
    film.show(clamp(position, 0, film.lastPosition));
    paint();
  }

  // Save the run if it has changed. While time passes, only a move of the reader's or leaving the page calls this.
  const saveIfNew = onlyIfNew(keepRun);
  function save() {
    if (!film.frame) return;
    const run = { id: runId, core, script, position: film.position, isRunning, isOwn, isVisit };
    saveIfNew(JSON.stringify(run), run);
  }

  // Save the run, and make the address that of this run. A random run has none.
  async function writeAddress(isRandom = address === "#play") {
    save();
    let wanted = "#play";
    if (core.number !== undefined) wanted = `#play/code/${core.number}`;
    else if (!isRandom) wanted = await linkTo(core, script);
    if (location.hash === address) history.replaceState({ runId }, "", (address = wanted));
  }

  // Make the move that `moveOf` returns at its turn, if any. If steps came after that moment, their run is saved too.
  function act(moveOf) {
    enqueue(async () => {
      if (!film.frame || film.frame.stopped) return notify("That move was not made: no cluster is running.");
      const move = moveOf();
      if (!move) return notify("That move was not made: after the earlier ones, it is no longer possible.");
      const before = soFar();
      const laterSteps = script.length - before.length;
      if (at("notice").dataset.kind === "playground branch") notify("");
      [isOwn, isVisit] = [true, false];
      if (laterSteps > 0) save();
      await load([...before, move], core, { restart: laterSteps > 0 });
      jump(before.length);
      if (laterSteps > 0) {
        const text = `The run now goes on from step ${before.length - 1}. Its later steps are under Saved runs.`;
        notify(text, "playground branch");
      }
      await writeAddress();
    });
  }

  async function forward() {
    const menusBefore = menus;
    let moved;
    await enqueue(async () => {
      if (!film.frame) return;
      const needsMove = film.position === film.lastPosition && !film.frame.stopped;
      if (needsMove) await load(script, core, { advance: true });
      if (menus !== menusBefore) return; // the menu's move is meant for the frame that is shown
      if (film.position === film.lastPosition) {
        isRunning = false;
        return;
      }
      const { violations } = film.frames[film.position + 1];
      if (violations.length > film.frame.violations.length) isRunning = false;
      moved = film.step(Number(at("pace").value));
    });
    await moved;
  }

  async function setRunning(wanted) {
    isRunning = wanted;
    paint();
    save();
    if (isStepping) return;
    isStepping = true;
    while (isRunning && isOpen && film.frame && !at("menu").open) await forward();
    isStepping = false;
  }

  // Pause, and run a task that begins another run. Resolves to whether it has.
  function begin(task) {
    save();
    isRunning = false;
    notify("");
    return enqueue(task);
  }

  // Run a script from its start, and show it at `position`. Without an `id`, it is a new run.
  async function replay(moves, chosen, { position = Infinity, id = newRunId(), ...origin } = {}) {
    await load(moves, chosen, { restart: true });
    runId = id;
    ({ isOwn = false, isVisit = false } = origin);
    jump(position);
  }

  async function replayRandom(coreName) {
    await replay([`cluster 5 chance ${Math.floor(Math.random() * 1000)}`, "tick all 8"], coreNamed(coreName));
    isRunning = true;
    await writeAddress(true);
  }

  async function restore(run) {
    const isOffered = Object.hasOwn(exerciseOf(run.core.number)?.tasks ?? {}, run.core.twist);
    await replay(run.script, isOffered ? run.core : knownCore(run.core), run);
    isRunning = run.isRunning;
  }

  // Another entry of the history may name the saved run's id, and mean an earlier state of it.
  const restoreCopy = (run) => restore({ ...run, id: newRunId() });

  async function returnTo(run) {
    await begin(async () => {
      await restoreCopy({ ...run, isRunning: false });
      await writeAddress(true);
    });
  }

  async function newRun() {
    await begin(() => replayRandom(core.number ?? core));
    setRunning(isRunning);
  }

  // Repeat the run so far on another core. If it is saved, it stays so on the earlier core.
  async function replayOn(coreName) {
    if (!film.frame) return replayRandom(coreName);
    isRunning = false;
    await replay(script, coreNamed(coreName), { position: film.position, id: runId, isOwn });
    await writeAddress();
  }

  async function useCore(name) {
    await begin(() => replayOn(name));
    setRunning(isRunning);
  }

  // An answer is taken as it is saved now.
  function coreNamed(name) {
    const exercise = exerciseOf(name);
    if (!exercise) return knownCore(name);
    const { source, twist } = workOn(exercise);
    return { number: exercise.number, source, twist };
  }

  // ---------------------------------------------------------------- drawing

  let shownFrame;
  function showFrame(position) {
    if (film.frame === shownFrame) return;
    shownFrame = film.frame;
    writeNews(position);
    paint();
  }

  function writeNews(position) {
    const latest = film.frames.findLast((frame, place) => place <= position && frame.news.length > 0);
    const news = latest?.news.slice(-3) ?? ["No member leads yet, and the election timers are running"];
    at("news").textContent = `${news.join("; ").replace(/^a /, "A ")}.`;
  }

  function writeViolations(violations) {
    const items = violations.toReversed().map(({ rule, source, detail, move }) => {
      return make(
        "li",
        "",
        make("strong", "", `\u2717 Step ${move}: ${rule}`),
        ` ${detail} `,
        make("span", "small", source),
      );
    });
    at("invariants").className = items.length ? "broken" : "";
    at("invariants").replaceChildren(
      items.length
        ? make("ul", "", ...items)
        : `\u2713 All ${invariants.length} invariants (conditions that must always be true) have held at every step.`,
    );
  }

  function listInvariants() {
    const broken = film.frame?.violations.map((violation) => violation.name) ?? [];
    at("invariant-list").replaceChildren(
      ...invariants.map(({ name, text, source }) => {
        const isBroken = broken.includes(name);
        return make(
          "li",
          isBroken ? "broken" : "",
          `${isBroken ? "\u2717 Violated: " : ""}${text} `,
          make("span", "small", `${name}; ${source}`),
        );
      }),
    );
    at("invariants-dialog").showModal();
  }

  function runItem(run) {
    const { number } = run.core;
    const title = number === undefined ? cores[knownCore(run.core)].title : `my code, exercise ${number}`;
    const moves = run.script.slice(1).filter((move) => !TIME_PASSES.test(move));
    const time =
      run.time && new Date(run.time).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
    const choose = () => {
      at("runs-dialog").close();
      returnTo(run);
    };
    const item = button(make("strong", "", `Up to step ${run.script.length - 1}; core: ${title}`), choose);
    item.append(
      make(
        "code",
        "",
        [...(moves.length > 3 ? ["\u2026"] : []), ...moves.slice(-3)]
          .map((move) => clipped(move, 40))
          .join(", "),
      ),
      make("span", "small", time ?? ""),
    );
    return make("li", "", item);
  }

  function listRuns() {
    const items = savedRuns().map(runItem);
    at("no-runs").hidden = items.length > 0;
    at("run-list").replaceChildren(...items);
    if (isOpen) at("runs-dialog").showModal();
  }

  const writeCores = onlyIfNew((own, isOld) => {
    const group = (label, options) => Object.assign(make("optgroup", "", ...options), { label });
    const named = (isFlawed) =>
      Object.entries(cores)
        .filter(([, one]) => one.isFlawed === isFlawed)
        .map(([name, one]) => new Option(one.title, name));
    const answers = own.map(
      (exercise) => new Option(`Use my code: exercise ${exercise.number}`, exercise.number),
    );
    if (isOld) {
      const text = `Exercise ${core.number} before your last edit`;
      answers.push(Object.assign(new Option(text, OLD_CODE), { disabled: true }));
    }
    if (answers.length === 0) {
      answers.push(Object.assign(new Option("Use my code: write some first"), { disabled: true }));
    }
    at("core").replaceChildren(
      group("Correct", named(false)),
      group("Flawed: try to break these", named(true)),
      group("Yours", answers),
    );
  });

  function paintCores() {
    const running = exerciseOf(core.number);
    const own = exercises.filter(
      (one) => one.hasCore && (isStarted(one) || [askedFor, running].includes(one)),
    );
    const isOld = Boolean(running) && !isSaved(running, core);
    writeCores([isOld && core.number, ...own.map((one) => one.number)].join(), own, isOld);
    const value = isOld ? OLD_CODE : String(core.number ?? core);
    if (at("core").value !== value && waiting === 0) at("core").value = value; // a choice may wait for its turn
  }

  const canAddMember = () =>
    parts.includes("membership") && film.members.filter((member) => member.state).length < MAX_MEMBERS;

  let painted = {};
  function paint() {
    at("run").textContent = isRunning ? "Pause" : "Run";
    paintCores();
    if (!film.frame) return;
    const { move, violations, held } = film.frame;
    const keys = { violations: JSON.stringify(violations), held: JSON.stringify(held) };
    Object.assign(at("moment"), { max: film.lastPosition, value: film.position });
    at("move").textContent = `${film.position}: ${clipped(move, 28)}`;
    at("read").disabled = !parts.includes("read_index");
    at("add-member").disabled = !canAddMember();
    if (keys.violations !== painted.violations) writeViolations(violations);
    if (keys.held !== painted.held) at("held").replaceChildren(...held.map(releaseButton));
    painted = keys;
  }

  function releaseButton({ kind, from, to, address: label }) {
    const moveOf = () => film.frame.held.some((one) => one.address === label) && `release ${label}`;
    return button(`Release ${kind} ${from} \u2192 ${to}`, () => act(moveOf));
  }

  // Open a menu with an item for each move that `offers` returns. The run waits at the frame that is shown.
  function showMoves(anchor, menu, offers) {
    const moveNamed = (label) => offers().find((offer) => offer.label === label)?.move;
    const items = offers().map(({ label }) => ({ label, action: () => act(() => moveNamed(label)) }));
    menus++;
    film.stop();
    showMenu(anchor, { ...menu, items });
  }

  function showMember(name, anchor) {
    film.skip(); // a move from the middle of a step would make Python repeat the whole run
    const command = at("command").checkValidity() ? at("command").value : "";
    const exists = () => film.members.some((member) => member.name === name);
    const offers = () =>
      exists() ? memberMoves(name, film.members, film.frame.removed, parts, command) : [];
    const text = name in film.frame.removed ? "It was removed from the cluster, and cannot rejoin." : "";
    showMoves(anchor, { title: name, text, facts: film.picture.factsOf(name, film.frame) }, offers);
  }

  function showMessage({ flight }, anchor) {
    // A message's address is its place on its link, which an earlier move can change.
    const offers = () => {
      const same = film.frame.flights.filter((one) => isSameMessage(one, flight));
      const found = same.find((one) => one.address === flight.address) ?? same[0];
      return found ? messageMoves(found, soFar()) : [];
    };
    const title = `${flight.kind} from ${flight.from} to ${flight.to}`;
    showMoves(anchor, { title, facts: Object.entries(flight.fields) }, offers);
  }

  // ---------------------------------------------------------------- input

  async function share() {
    const isOwnCode = typeof core !== "string";
    at("link").value = new URL(await linkTo(isOwnCode ? OWN_CODE : core, soFar()), location.href);
    at("shared-own").hidden = !isOwnCode;
    at("script").textContent = soFar().join("\n");
    if (isOpen) at("shared").showModal();
    at("link").select();
  }

  // Pause the run, and then act.
  function whenPaused(action) {
    setRunning(false);
    enqueue(() => film.frame && action());
  }

  const CLICKS = {
    run: () => setRunning(!isRunning),
    back: () => whenPaused(() => jump(film.position - 1)),
    forward() {
      setRunning(false);
      forward();
    },
    share: () => whenPaused(share),
    "new-run": newRun,
    "list-runs"() {
      setRunning(false);
      enqueue(save).then(listRuns);
    },
    "list-invariants": listInvariants,
    heal: () => act(() => "heal"),
    read: () => act(() => parts.includes("read_index") && `read ${contactOf(film.members).name}`),
    "add-member": () => act(() => canAddMember() && addMove(film.members)),
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("moment").addEventListener("input", () => {
    const position = Number(at("moment").value);
    whenPaused(() => jump(position));
  });
  at("core").addEventListener("change", () => useCore(at("core").value));
  at("write-form").addEventListener("submit", (event) => {
    event.preventDefault();
    const command = at("command").value;
    act(() => `propose ${contactOf(film.members).name} ${command}`);
    at("command").value = at("command")
      .value.replace(/\d+$/, (number) => Number(number) + 1)
      .slice(0, 12);
  });
  at("menu").addEventListener("close", () => {
    if (isOpen) setRunning(isRunning);
  });
  const KEYS = { " ": CLICKS.run, ArrowLeft: CLICKS.back, ArrowRight: CLICKS.forward };
  onShortcut(({ key }) => isOpen && KEYS[key]);

  onSaved(paintCores);

  // `step` is the step of the scenario's own page, if that showed every message.
  async function openScenario({ script: moves, core: coreName, ends }, chapter, step) {
    const movesSoFar = ends[Number(chapter) - 1] ?? 1;
    await replay(moves, knownCore(coreName), { position: movesSoFar - 1, isVisit: true });
    if (!step || film.frame.step <= Number(step)) return;
    jump(film.frames.findLastIndex((frame) => frame.step <= Number(step)));
    if (film.frame.step < Number(step)) {
      notify("The playground takes larger steps, so it begins shortly before the message that you saw.");
    }
  }

  async function openLink(coreName, packedScript, member) {
    await replay(await scriptIn(packedScript ?? ""), knownCore(coreName), { isVisit: true });
    if (coreName === OWN_CODE) {
      notify(
        "This run was made on its sender's own code, which a link does not hold. Here the same steps run on raftkv's core, so the outcome may differ.",
      );
    }
    const anchor = [...at("play-cluster").querySelectorAll("[data-member]")].find(
      (one) => one.dataset.member === member,
    );
    if (anchor && isOpen) showMember(member, anchor);
    if (anchor) isRunning = true;
  }

  // Go on with the run of this entry of the history, or else with the reader's last one. An answer that it runs on
  // may have changed since.
  async function resume(kept, exercise, wasRunning) {
    const [last] = savedRuns();
    if (kept && kept.id !== runId) await restore(kept);
    else if (!kept && last && (!film.frame || (isVisit && !exercise))) await restoreCopy(last);
    else isRunning = wasRunning;
    const wanted = exercise ?? exerciseOf(core.number);
    if (wanted && (wanted.number !== core.number || !isSaved(wanted, core))) await replayOn(wanted.number);
    else if (!film.frame) await replayRandom(core);
  }

  // Routes: nothing, `code/N`, `scenario/NAME/CHAPTER` with an optional step, or `run/CORE/SCRIPT` with an optional
  // member to select. An address that was open before has its own run by now.
  async function open(kind, name, detail, last) {
    const opening = ++openings;
    const kept = runWithId(history.state?.runId);
    isOpen = true;
    address = location.hash;
    askedFor = kind === "code" ? exerciseOf(name) : undefined;
    paint();
    const wasRunning = isRunning;
    let task = () => resume(kept, kept ? undefined : askedFor, wasRunning);
    if (!kept && kind === "run") task = () => openLink(name, detail, last);
    if (!kept && kind === "scenario" && Object.hasOwn(scenarios, name)) {
      task = () => openScenario(scenarios[name], detail, last);
    }
    const hasBegun = await begin(task);
    if (hasBegun && opening === openings && location.hash === address) history.replaceState({ runId }, "");
    setRunning(isRunning);
    if (!film.frame) at("invariants").textContent = "No cluster is running. Press New run to start one.";
  }

  // Two entries of the history can have the same address, and then the site's router hears of no change.
  window.addEventListener("popstate", () => {
    if (!isOpen || location.hash !== address) return;
    if (history.state?.runId !== runId) open(...address.split("/").slice(1));
  });
  window.addEventListener("pagehide", save);
  document.addEventListener("visibilitychange", save); // a phone ends a hidden page without an event

  return {
    open,
    close() {
      isOpen = false;
      save();
    },
  };
}
