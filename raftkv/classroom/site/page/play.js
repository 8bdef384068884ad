// The playground's controls. The run is its script: every action adds a move to it, and Python runs that.
import { Film } from "./film.js";
import { linkTo, scriptIn } from "./link.js";
import { addMove, contactOf, linkMove, memberMoves, messageMoves } from "./moves.js";
import { python } from "./python.js";
import { button, isShortcut, notify, showMenu } from "./widgets.js";
import { isStarted, workOn } from "./work.js";

const MAX_MEMBERS = 9;
const OWN_CODE = "own"; // in a link, in place of the core, when the run was on the sender's code

export function playView({ cores, exercises, invariants, scenarios }) {
  let script = [];
  let core = "raftkv"; // as in calls.py: the name of a core, or an answer
  let parts = []; // the core's features
  let isOpen = false;
  let isRunning = false;
  let isStepping = false;
  let tasks = Promise.resolve();

  const film = new Film(
    at("play-cluster"),
    {
      canCut: () => true,
      onMember: showMember,
      onLink: (one, other, isCut) => act(linkMove(one, other, isCut, film.frame.cut)),
      onMessage: showMessage,
    },
    writeNews,
  );
  film.markOf = (position) => {
    const violation = film.frames[position].violations.findLast((one) => one.lane !== undefined);
    return violation && { server: film.members[violation.lane].name, index: violation.index };
  };
  const showCore = () => {
    at("core").value = core.number ?? core;
  };
  const soFar = () => script.slice(0, film.position + 1);
  const knownCore = (name) => (Object.hasOwn(cores, name) ? name : "raftkv");

  // ---------------------------------------------------------------- running

  // Run tasks one after the other, because each starts from the script that the previous one left.
  function enqueue(task) {
    tasks = tasks
      .then(task)
      .catch((error) => {
        isRunning = false;
        notify(`The playground cannot continue: ${error.message}`);
        showCore();
      })
      .then(paint);
    return tasks;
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

  // Make a move now. It replaces whatever came after this moment.
  function act(move) {
    if (!film.frame) return;
    const before = soFar();
    enqueue(async () => {
      await load([...before, move]);
      jump(before.length);
    });
  }

  async function forward() {
    await enqueue(async () => {
      const needsMove = film.position === film.lastPosition && !film.frame.stopped;
      if (needsMove) await load(script, core, { advance: true });
    });
    if (at("menu").open) return;
    if (film.position >= film.lastPosition) return setRunning(false);
    const known = film.frame.violations.length;
    const moved = film.step(Number(at("pace").value));
    if (film.frame.violations.length > known) isRunning = false;
    paint();
    await moved;
  }

  async function setRunning(wanted) {
    isRunning = wanted;
    paint();
    if (isStepping) return;
    isStepping = true;
    while (isRunning && isOpen && film.frame && !at("menu").open) await forward();
    isStepping = false;
  }

  // Run a script from its start, and show it at `position`. Without `chosen`, the core stays.
  function begin(moves, chosen, position = Infinity) {
    isRunning = false;
    notify("");
    return enqueue(async () => {
      await load(moves, chosen, { restart: true });
      showCore();
      jump(position);
    });
  }

  async function newRun(chosen) {
    const seed = Math.floor(Math.random() * 1000);
    await begin([`cluster 5 chance ${seed}`, "tick all 8"], chosen);
    const hasStarted = at("notice").hidden;
    await setRunning(hasStarted);
  }

  function coreNamed(name) {
    const exercise = exercises.find((one) => one.hasCore && String(one.number) === name);
    if (!exercise) return knownCore(name);
    const { source, twist } = workOn(exercise);
    return { number: exercise.number, source, twist };
  }

  // ---------------------------------------------------------------- drawing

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

  function writeCores(own) {
    const group = (label, options) => Object.assign(make("optgroup", "", ...options), { label });
    const named = (isFlawed) =>
      Object.entries(cores)
        .filter(([, one]) => one.isFlawed === isFlawed)
        .map(([name, one]) => new Option(one.title, name));
    const answers = own.map(
      (exercise) => new Option(`Use my code: exercise ${exercise.number}`, exercise.number),
    );
    if (answers.length === 0) {
      answers.push(Object.assign(new Option("Use my code: write some first"), { disabled: true }));
    }
    at("core").replaceChildren(
      group("Correct", named(false)),
      group("Flawed: try to break these", named(true)),
      group("Yours", answers),
    );
  }

  let painted = {};
  function paint() {
    at("run").textContent = isRunning ? "Pause" : "Run";
    if (!film.frame) return;
    const { move, violations, held } = film.frame;
    const keys = { violations: JSON.stringify(violations), held: JSON.stringify(held) };
    const memberCount = film.members.filter((member) => member.state).length;
    Object.assign(at("moment"), { max: film.lastPosition, value: film.position });
    at("move").textContent = `${film.position}: ${clipped(move, 28)}`;
    at("read").disabled = !parts.includes("read_index");
    at("add-member").disabled = !parts.includes("membership") || memberCount >= MAX_MEMBERS;
    if (keys.violations !== painted.violations) writeViolations(violations);
    if (keys.held !== painted.held) at("held").replaceChildren(...held.map(releaseButton));
    painted = keys;
  }

  const releaseButton = ({ kind, from, to, address }) =>
    button(`Release ${kind} ${from} \u2192 ${to}`, () => act(`release ${address}`));

  // The run is paused while the menu is open.
  const menuItems = (moves) => moves.map(({ label, move }) => ({ label, action: () => act(move) }));

  function showMember(name, anchor) {
    const command = at("command").checkValidity() ? at("command").value : "";
    const items = menuItems(memberMoves(name, film.members, parts, command));
    showMenu(anchor, { title: name, facts: film.picture.factsOf(name, film.frame), items });
  }

  function showMessage({ flight }, anchor) {
    const title = `${flight.kind} from ${flight.from} to ${flight.to}`;
    showMenu(anchor, {
      title,
      facts: Object.entries(flight.fields),
      items: menuItems(messageMoves(flight, soFar())),
    });
  }

  // ---------------------------------------------------------------- input

  async function share() {
    setRunning(false);
    const isOwnCode = typeof core !== "string";
    at("link").value = new URL(await linkTo(isOwnCode ? OWN_CODE : core, soFar()), location.href);
    at("shared-own").hidden = !isOwnCode;
    at("script").textContent = soFar().join("\n");
    at("shared").showModal();
    at("link").select();
  }

  // Return a handler that pauses the run before it acts.
  const paused = (action) => () => {
    setRunning(false);
    if (film.frame) action();
  };
  const CLICKS = {
    run: () => setRunning(!isRunning),
    back: paused(() => jump(film.position - 1)),
    forward: paused(forward),
    share: paused(share),
    "new-run": () => newRun(),
    "list-invariants": listInvariants,
    heal: () => act("heal"),
    read: () => act(`read ${contactOf(film.members).name}`),
    "add-member": () => act(addMove(film.members)),
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("moment").addEventListener("input", () => {
    const position = Number(at("moment").value);
    setRunning(false);
    if (film.frame) jump(position);
  });
  at("core").addEventListener("change", () => useCore(coreNamed(at("core").value)));
  at("write-form").addEventListener("submit", (event) => {
    event.preventDefault();
    if (!film.frame) return;
    act(`propose ${contactOf(film.members).name} ${at("command").value}`);
    at("command").value = at("command")
      .value.replace(/\d+$/, (number) => Number(number) + 1)
      .slice(0, 12);
  });
  at("menu").addEventListener("close", () => {
    if (isOpen) setRunning(isRunning);
  });
  document.addEventListener("keydown", (event) => {
    const action = { " ": CLICKS.run, ArrowLeft: CLICKS.back, ArrowRight: CLICKS.forward }[event.key];
    if (!isOpen || !action || !isShortcut(event)) return;
    event.preventDefault();
    action();
  });

  // Repeat the run so far on another core.
  const useCore = (chosen) => (film.frame ? begin(script, chosen, film.position) : newRun(chosen));

  async function openLink(coreName, packedScript, member) {
    const moves = await scriptIn(packedScript ?? "").catch((error) =>
      notify(`The playground cannot start: ${error.message}.`),
    );
    if (!moves) return;
    await begin(moves, knownCore(coreName));
    if (coreName === OWN_CODE && at("notice").hidden) {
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

  // Routes: nothing, `code/N`, `scenario/NAME/STEP`, or `run/CORE/SCRIPT` with an optional member to select.
  async function open(kind, name, detail, member) {
    isOpen = true;
    const isAskedFor = (exercise) => kind === "code" && String(exercise.number) === name;
    const isOffered = (exercise) =>
      isStarted(exercise) || isAskedFor(exercise) || exercise.number === core.number;
    writeCores(exercises.filter((exercise) => exercise.hasCore && isOffered(exercise)));
    history.replaceState(null, "", "#play");
    showCore();
    paint();
    if (kind === "scenario" && Object.hasOwn(scenarios, name)) {
      const scenario = scenarios[name];
      const movesSoFar = scenario.ends[Number(detail) - 1] ?? 1;
      await begin(scenario.script, scenario.core, movesSoFar - 1);
    } else if (kind === "run") {
      await openLink(name, detail, member);
    } else if (kind === "code" || core.number !== undefined) {
      await useCore(coreNamed(kind === "code" ? name : String(core.number))); // the answer may have changed
    }
    if (film.frame) setRunning(isRunning);
    else if (at("notice").hidden) await newRun();
    if (!film.frame) at("invariants").textContent = "No cluster is running. Press New run to start one.";
  }

  return {
    open,
    close() {
      isOpen = false;
    },
  };
}
