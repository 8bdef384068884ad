// The playground's controls. The run is its script: every action adds a move to it, and Python runs that.
import { Film } from "./film.js";
import { linkTo, scriptIn } from "./link.js";
import { addMove, contactOf, linkMove, memberMoves, messageMoves } from "./moves.js";
import { python } from "./python.js";
import { isStarted, notify, workOn } from "./work.js";

const CORES = { raftkv: "raftkv's, with PreVote", paper: "the paper's Figure 2" };
const MAX_MEMBERS = 9;

export function playView({ exercises, scenarios }) {
  let script = [], core = "raftkv", parts = [], rules = 0; // `core` is as in calls.py
  let isOpen = false, isRunning = false, isStepping = false, tasks = Promise.resolve();
  const film = new Film(at("play-cluster"), {
    canCut: () => true, onMember: showMember,
    onLink: (a, b, isCut) => act(linkMove(a, b, isCut, film.frame.cut)),
    onMessage: (one, symbol) => showMenu(`${one.kind}, ${one.ends.join(" \u2192 ")}`, one.text, messageMoves(one, soFar()), symbol),
  });
  const showCore = () => { at("core").value = core.number ?? core; };
  const soFar = () => script.slice(0, film.position + 1);

  // ---------------------------------------------------------------- running

  // Run tasks one after the other, because each starts from the script that the previous one left.
  function enqueue(task) {
    tasks = tasks.then(task).catch((error) => {
      isRunning = false;
      notify(`The playground cannot continue: ${error.message}`);
      showCore();
    }).then(paint);
    return tasks;
  }

  async function load(moves, chosen = core, options = {}) {
    const update = await python("play", chosen, moves, options);
    ({ parts, rules } = update);
    core = chosen;
    film.extend(update);
    script = [...moves, ...film.frames.slice(moves.length).map((one) => one.move)];
  }

  function jump(position) {
    film.show(clamp(position, 0, film.frames.length - 1));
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
    await enqueue(() => film.position === film.frames.length - 1 && !film.frame.stopped && load(script, core, { advance: true }));
    if (at("menu").open) return;
    if (film.position >= film.frames.length - 1) return setRunning(false);
    const known = film.frame.violations.length, moved = film.step(Number(at("pace").value));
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

  const newRun = (chosen) => begin([`cluster 5 chance ${Math.floor(Math.random() * 1000)}`, "tick all 8"], chosen).then(() => setRunning(at("notice").hidden));

  function coreNamed(name) {
    const exercise = exercises.find((one) => one.hasCore && String(one.number) === name);
    if (!exercise) return Object.hasOwn(CORES, name) ? name : "raftkv";
    const { source, twist } = workOn(exercise);
    return { number: exercise.number, source, twist };
  }

  // ---------------------------------------------------------------- drawing

  function writeInvariants(violations) {
    const items = violations.toReversed().map(({ rule, source, detail, move }) => make("li", "", make("strong", "", `\u2717 Step ${move}: ${rule}`), ` ${detail} `, make("span", "small", source)));
    at("invariants").className = items.length ? "broken" : "";
    at("invariants").replaceChildren(items.length ? make("ul", "", ...items) : `\u2713 All ${rules} invariants have held at every step.`);
  }

  let painted = {};
  function paint() {
    at("run").textContent = isRunning ? "Pause" : "Run";
    if (!film.frame) return;
    const { move, violations, held } = film.frame, keys = { violations: JSON.stringify(violations), held: JSON.stringify(held) };
    Object.assign(at("moment"), { max: film.frames.length - 1, value: film.position });
    at("move").textContent = `${film.position}: ${clipped(move, 28)}`;
    at("read").disabled = !parts.includes("read_index");
    at("add-member").disabled = !parts.includes("membership") || film.members.filter((one) => one.state).length >= MAX_MEMBERS;
    if (keys.violations !== painted.violations) writeInvariants(violations);
    if (keys.held !== painted.held) at("held").replaceChildren(...held.map((one) => moveButton(`Release ${one.kind} ${one.from} \u2192 ${one.to}`, `release ${one.address}`)));
    painted = keys;
  }

  function moveButton(label, move) {
    const found = make("button", "", label);
    found.addEventListener("click", () => {
      act(move);
      at("menu").close();
    });
    return found;
  }

  // The run is paused while the menu is open.
  function showMenu(title, text, moves, anchor) {
    const { right, top } = anchor.getBoundingClientRect(), menu = at("menu");
    at("menu-title").textContent = title;
    at("menu-text").textContent = text;
    at("menu-items").replaceChildren(...moves.map((one) => moveButton(...one)));
    menu.showModal();
    menu.style.left = `${clamp(right + 6, 0, innerWidth - menu.offsetWidth - 6)}px`;
    menu.style.top = `${clamp(top, 0, innerHeight - menu.offsetHeight - 6)}px`;
  }

  function showMember(name, anchor) {
    const member = film.members.find((one) => one.name === name), command = at("command").checkValidity() && at("command").value;
    showMenu(name, `${roleText(member)}, term ${member.term}`, memberMoves(name, film.members, parts, command), anchor);
  }

  // ---------------------------------------------------------------- input

  async function share() {
    setRunning(false);
    at("link").value = new URL(await linkTo(typeof core === "string" ? core : "raftkv", soFar()), location.href);
    at("script").textContent = soFar().join("\n");
    at("shared").showModal();
    at("link").select();
  }

  const paused = (action) => () => {
    setRunning(false);
    if (film.frame) action();
  };
  const CLICKS = {
    run: () => setRunning(!isRunning), back: paused(() => jump(film.position - 1)), forward: paused(forward), share: paused(share),
    "new-run": () => newRun(), heal: () => act("heal"),
    read: () => act(`read ${contactOf(film.members).name}`), "add-member": () => act(addMove(film.members)),
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("moment").addEventListener("input", () => {
    const position = Number(at("moment").value);
    paused(() => jump(position))();
  });
  at("core").addEventListener("change", () => (film.frame ? begin(script, coreNamed(at("core").value), film.position) : newRun(coreNamed(at("core").value))));
  at("write-form").addEventListener("submit", (event) => {
    event.preventDefault();
    if (!film.frame) return;
    act(`propose ${contactOf(film.members).name} ${at("command").value}`);
    at("command").value = at("command").value.replace(/\d+$/, (number) => Number(number) + 1).slice(0, 12);
  });
  at("menu").addEventListener("pointerdown", (event) => event.target === at("menu") && at("menu").close());
  at("menu").addEventListener("close", () => setRunning(isRunning));
  document.addEventListener("keydown", (event) => {
    const action = { " ": CLICKS.run, ArrowLeft: CLICKS.back, ArrowRight: CLICKS.forward }[event.key];
    const isTaken = event.target.closest(`input, select, dialog${event.key === " " ? ", button, a" : ""}`);
    if (!isOpen || !action || isTaken || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    action();
  });

  // Routes: nothing, `code/N`, `scenario/NAME/STEP`, or `run/CORE/SCRIPT` with an optional member to select.
  async function open(kind, name, detail, member) {
    isOpen = true;
    const own = exercises.filter((one) => one.hasCore && (isStarted(one) || (kind === "code" && String(one.number) === name) || one.number === core.number));
    at("core").replaceChildren(
      ...Object.entries(CORES).map(([key, text]) => new Option(text, key)),
      ...own.map((one) => new Option(`Use my code: exercise ${one.number}`, one.number)),
    );
    if (!own.length) at("core").append(Object.assign(new Option("Use my code: write some first"), { disabled: true }));
    history.replaceState(null, "", "#play");
    showCore();
    paint();
    if (kind === "scenario" && Object.hasOwn(scenarios, name)) {
      const { script: moves, core: chosen, ends } = scenarios[name];
      await begin(moves, chosen, (ends[Number(detail) - 1] ?? 1) - 1);
    } else if (kind === "run") {
      const moves = await scriptIn(detail ?? "").catch((error) => notify(`The playground cannot start: ${error.message}.`));
      if (moves) await begin(moves, Object.hasOwn(CORES, name) ? name : "raftkv");
      const anchor = [...at("play-cluster").querySelectorAll("[data-member]")].find((one) => one.dataset.member === member);
      if (anchor && isOpen) showMember(member, anchor);
      if (anchor) isRunning = true;
    } else if (kind === "code" || core.number !== undefined) {
      const chosen = coreNamed(kind === "code" ? name : String(core.number)); // the answer may have changed
      await (film.frame ? begin(script, chosen, film.position) : newRun(chosen));
    }
    if (film.frame) setRunning(isRunning); else if (at("notice").hidden) await newRun();
    if (!film.frame) at("invariants").textContent = "No cluster is running. Press New run to start one.";
  }

  return { open, close() { isOpen = false; } };
}
