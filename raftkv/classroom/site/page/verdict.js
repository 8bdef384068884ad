// The result of an exercise's check, as the parts of its panel. Only the build's own texts are inserted as HTML.
import { button, markup } from "./widgets.js";

const OLD = "You have changed the answer since this check began. Press Check for a new verdict.";
const NO_VERDICT = "no_verdict"; // the property of a check that raftkv itself could not finish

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

const endless = ({ message }) => [
  make("h2", "", "\u2717 Wrong. This must hold: Every call returns without blocking."),
  make("pre", "", message),
];

function noVerdict({ number }, { verdict, error }) {
  const command = make("code", "", `raftkv learn check ${number}`);
  return [
    make("h2", "", "No verdict: this page could not check your answer."),
    make("pre", "", error?.message ?? verdict.report.replace(/.*\n/, "")),
    make("p", "", "You can also download your answer, and check it with ", command, "."),
  ];
}

// Return the result of a check that has ended: "right", "wrong" or "no-verdict". "Wrong" needs something that the
// answer has done.
export function resultOf({ verdict, error }) {
  if (error) return error.reason === "endless" ? "wrong" : "no-verdict";
  if (verdict.property === NO_VERDICT) return "no-verdict";
  return verdict.right ? "right" : "wrong";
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
  const result = resultOf(check);
  if (result === "right") return isOld ? ["old", OLD] : [result, ...right(exercise, verdict, actions.next)];
  let parts;
  if (result === "no-verdict") parts = noVerdict(exercise, check);
  else if (error) parts = endless(error);
  else parts = exercise.trace ? wrongAnswer(exercise, verdict) : wrong(exercise, check, actions);
  return isOld ? ["old", make("p", "", OLD), ...parts] : [result, ...parts]; // it stays in view during the repair
}
