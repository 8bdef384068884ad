// The result of an exercise's check, as the parts of its panel. Only the build's own texts are inserted as HTML.
import { Interrupted } from "./python.js";
import { button, markup } from "./widgets.js";

const OLD = "You have changed the answer since this check began. Press Check for a new verdict.";
const STUCK =
  "A call did not return, so Python was restarted. Look for a loop that catches every exception, or for a function such as sum that is given an endless sequence.";

export const article = (html) => markup("div", "prose", html);
const folded = (title, content) => make("details", "", make("summary", "", title), content);

function reasonFor(exercise, property) {
  const reason = exercise.reasons[property];
  return reason ? [folded("Why this must hold", article(reason))] : [];
}

function right(exercise, { warnings, sandbox_rules: rules }, next) {
  const goOn = () => {
    location.hash = `write/${next.number}`;
  };
  return [
    make("h2", "", `\u2713 Right: ${exercise.title}`),
    ...warnings.map((text) => make("p", "warning", make("strong", "", "Warning: "), text)),
    make("p", "actions", next ? button(`Next: ${next.title}`, goOn) : ""),
    ...(warnings.length ? [folded("What grading allows", make("p", "", rules))] : []),
  ];
}

function wrong(exercise, { verdict, isOld }, { showDiagram, showLine }) {
  const { rule, property, report, line, summary, diagram } = verdict;
  const actions = make("p", "actions");
  if (diagram) actions.append(button("Show the diagram", showDiagram));
  if (line && !isOld) actions.append(button(`Go to line ${line}`, () => showLine(line)));
  actions.append(make("span", "small", summary));
  return [
    make("h2", "", `\u2717 Wrong. This must hold: ${rule}`),
    actions,
    make("pre", "", report),
    ...reasonFor(exercise, property),
  ];
}

// The check names a question by its variable.
function wrongAnswer(exercise, { method, got }) {
  const question = exercise.trace.questions.find(({ name }) => name === method);
  return [
    make("h2", "", `\u2717 ${question?.text ?? "Not yet"}`),
    make("p", "", question ? got.replace(question.name, "This question") : got),
    ...reasonFor(exercise, method),
  ];
}

function interruption({ reason, message }) {
  const [title, text] =
    reason === "stuck"
      ? ["Wrong. This must hold: Every call returns without blocking.", STUCK]
      : ["The check could not finish.", `Python failed and was restarted: ${message}`];
  return [make("h2", "", `\u2717 ${title}`), make("pre", "", text)];
}

// Return the panel's class, and then its parts. `check` has a `verdict` or an `error` once it has ended, and
// `isOld` if the answer has changed since it began. `actions` has `stop`, `showDiagram`, `showLine`, and the `next`
// exercise, if any.
export function panelOf(exercise, check, actions) {
  const { verdict, error, isOld } = check;
  if (!verdict && !error) {
    return ["busy", make("p", "actions", "Checking\u2026", button("Stop", actions.stop))];
  }
  if (error?.reason === "stopped") return ["", "The check was stopped."];
  if (error && !(error instanceof Interrupted)) return ["", error.message];
  if (verdict?.right) return isOld ? ["old", OLD] : ["right", ...right(exercise, verdict, actions.next)];
  let parts;
  if (error) parts = interruption(error);
  else parts = exercise.trace ? wrongAnswer(exercise, verdict) : wrong(exercise, check, actions);
  return isOld ? ["old", make("p", "", OLD), ...parts] : ["wrong", ...parts]; // it stays in view during the repair
}
