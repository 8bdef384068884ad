// The text and the buttons of a challenge. challenge.js has its state.
import { button, markup, withNamesMarked } from "./widgets.js";

export const box = (kind, title, html) =>
  make("p", `box ${kind}`, make("strong", "", `${title} `), markup("span", "", html));

export const actions = (...buttons) => make("p", "actions", ...buttons);

// A disabled button cannot keep the focus, so this one only says that it is.
export function tool(label, action, disabled, kind) {
  const onClick = () => {
    if (!disabled) action();
  };
  const found = button(label, onClick, kind);
  found.setAttribute("aria-disabled", disabled);
  return found;
}

// Return what an attempt's present move has done up to a frame. `allowed` are the challenge's kinds of moves.
export function captionAt({ ends, moves, film, turningPoint }, position, allowed) {
  const turn = ends.findIndex((end) => end >= position);
  if (turn <= 0) {
    const hasMessages = allowed.includes("messages");
    const targets = ["a server", hasMessages && "a message", allowed.includes("cut") && "a line"];
    const opening = hasMessages ? "" : "Your move. "; // the prompt must fit into one line of a phone
    const prompt = `${opening}Click ${targets.filter(Boolean).join(", ")} or a button.`;
    return [make("span", "prompt", turningPoint ? "" : prompt)];
  }
  let text = film.frames[position].caption;
  if (!text) {
    if (moves[turn - 1] === "wait") text = "Time passes.";
    else if (position === ends[turn]) text = "The messages arrive, and nothing changes.";
  }
  return [make("span", "counter", `Move ${turn}`), withNamesMarked(make("span", "", text))];
}

function nearMissOf({ nearMiss, deadEnd }) {
  const miss = (title, text) => [make("p", "box miss", make("strong", "", `${title} `), text)];
  if (deadEnd) return miss("The goal is out of reach now.", `${deadEnd} Undo, or start over.`);
  return nearMiss ? miss("Not yet.", nearMiss) : [];
}

// The hints lead along the solution, and may not work once the reader has left it.
function startOfHints({ solution }, attempt, hintCount) {
  if (hintCount === 0 || attempt.moves.every((move, turn) => move === solution.moves[turn])) return [];
  const text = "The hints assume the opening position. Start over takes you back to it.";
  return [make("p", "prompt about-hints", text)];
}

// Some moves put the goal out of reach, and the picture does not show that.
function wayOut({ solution }, { harm, deadEnd, moves }) {
  const needed = solution.moves.length;
  if (harm || deadEnd || moves.length <= needed) return [];
  const text = `Stuck? You can undo moves, or start over. From the start, ${needed} moves are enough.`;
  return [make("p", "prompt", text)];
}

// Return the goal, and the help that fits the reader's attempt.
export function guidance(task, attempt, hintCount) {
  return [
    ...nearMissOf(attempt),
    box("goal", "Your goal:", task.goal),
    ...task.hints.slice(0, hintCount).map((hint, position) => box("hint", `Hint ${position + 1}:`, hint)),
    ...startOfHints(task, attempt, hintCount),
    ...wayOut(task, attempt),
  ];
}

// Return the solution as a list of clicks, of which `turn` have been shown.
export function solutionClicks({ clicks }, turn) {
  const items = clicks.map(({ target, label }) => {
    const [, from, to] = /^(n\d)->(n\d)/.exec(target) ?? [];
    const where = from ? `The message from ${from} to ${to}` : target;
    return make("li", "", where ? `${where}: ${label}` : label);
  });
  items[turn - 1]?.setAttribute("aria-current", "step");
  return Object.assign(make("ol", "", ...items), { id: "solution-clicks" });
}

// Replace the panel and the toolbar. The keyboard's focus moves to the button that takes the old one's place.
export function writeParts(panel, toolbar) {
  const hadFocus = document.activeElement.closest("#learn-activity, #learn-moves")?.id;
  const focusedLabel = document.activeElement.textContent.replace(/\d+$/, "");
  at("learn-activity").replaceChildren(...panel);
  at("learn-moves").replaceChildren(...toolbar);
  const buttons = hadFocus ? [...at(hadFocus).querySelectorAll("button")] : [];
  buttons.find((one) => one.textContent.startsWith(focusedLabel))?.focus({ preventScroll: true });
}
