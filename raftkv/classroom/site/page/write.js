// The exercise view: the task, the editor and the verdict. Only the build's own texts are inserted as HTML.
import { Interrupted, python, stopChecks } from "./python.js";
import { createTrace } from "./trace.js";
import { button, chapterLinks, markup, notify } from "./widgets.js";
import { download, isStarted, save, upload, workOn } from "./work.js";

const article = (html) => markup("div", "prose", html);
const folded = (title, content) => make("details", "", make("summary", "", title), content);

export function writeView({ chapters, exercises }) {
  let exercise, hints;
  let editor; // once it has loaded
  let trace; // replaces the editor in the exercise without code; created when that is first opened
  let isChecking = false;

  function writeChoices() {
    at("exercise").replaceChildren(
      ...exercises.map((one) => {
        const started = isStarted(one) ? " \u2013 started" : "";
        const state = workOn(one).passed ? " \u2713 passed" : started;
        return new Option(
          `${one.number}. ${one.title} (${one.minutes} min)${state}`,
          one.number,
          false,
          one === exercise,
        );
      }),
    );
  }

  function showWelcome() {
    trace?.mark(null);
    showResult(
      "",
      exercise.trace
        ? "Step through the run, tick your answers, and press Check."
        : "Press Check, or Ctrl-Enter in the editor.",
    );
  }

  function noteEdit(source) {
    if (source !== workOn(exercise).source) save(exercise, { source, passed: false });
  }

  function writeHints() {
    const shown = hints.slice(0, workOn(exercise).hints);
    at("hints").replaceChildren(
      ...shown.map((html, place) =>
        make("aside", "", make("h2", "", `Hint ${place + 1} of ${hints.length}`), article(html)),
      ),
    );
    at("next-hint").disabled = shown.length === hints.length;
  }

  function showResult(kind, ...parts) {
    at("result").className = kind;
    at("result").replaceChildren(...parts);
    at("result").scrollTop = 0;
  }

  function showRight({ warnings, sandbox_rules: rules }) {
    const next = exercises[exercises.indexOf(exercise) + 1];
    const actions = make("p", "actions");
    if (next) {
      actions.append(
        button(`Next: ${next.title}`, () => {
          location.hash = `write/${next.number}`;
        }),
      );
    }
    const notes = warnings.map((text) => make("p", "warning", make("strong", "", "Warning: "), text));
    showResult("right", make("h2", "", `\u2713 Right: ${exercise.title}`), ...notes, actions);
    if (notes.length) at("result").append(folded("What grading allows", make("p", "", rules)));
  }

  // `request` has what was checked.
  function showWrong(verdict, request) {
    const { rule, property, report, line, summary, diagram } = verdict;
    const actions = make("p", "actions");
    if (diagram) actions.append(button("Show the diagram", () => showDiagram(request)));
    if (line) actions.append(button(`Go to line ${line}`, () => editor.mark(line)));
    actions.append(make("span", "small", summary));
    showResult(
      "wrong",
      make("h2", "", `\u2717 Wrong. This must hold: ${rule}`),
      actions,
      make("pre", "", report),
      ...reasonFor(property),
    );
  }

  // The check names a question by its variable, and points to a line of the trace.
  function showWrongAnswer({ method, got }) {
    const question = exercise.trace.questions.find(({ name }) => name === method);
    const lineNumber = Number(/Line (\d+) of the trace/.exec(got)?.[1]);
    trace.mark(method);
    if (lineNumber) trace.showLine(lineNumber);
    const text = question ? got.replace(question.name, "This question") : got;
    showResult(
      "wrong",
      make("h2", "", `\u2717 ${question?.text ?? "Not yet"}`),
      make("p", "", text),
      ...reasonFor(method),
    );
  }

  function reasonFor(property) {
    const reason = exercise.reasons[property];
    return reason ? [folded("Why this must hold", article(reason))] : [];
  }

  async function showDiagram({ number, source, twist }) {
    const frame = make("iframe", "");
    frame.title = "Failure report";
    frame.sandbox = "allow-scripts";
    at("diagram-dialog").replaceChildren(
      at("diagram-dialog").firstChild,
      make("p", "", "Drawing the failure\u2026"),
    );
    at("diagram-dialog").showModal();
    frame.srcdoc = (await python("check", number, source, { twist, page: true })).page;
    at("diagram-dialog").lastChild.replaceWith(frame);
  }

  function showInterruption({ reason, message }) {
    if (reason === "stopped") return showResult("", "The check was stopped.");
    if (reason === "stuck") {
      const advice =
        "A call did not return, so Python was restarted. Look for a loop that catches every exception, or for a function such as sum that is given an endless sequence.";
      return showResult(
        "wrong",
        make("h2", "", "\u2717 Wrong. This must hold: Every call returns without blocking."),
        make("pre", "", advice),
      );
    }
    showResult(
      "wrong",
      make("h2", "", "\u2717 The check could not finish."),
      make("pre", "", `Python failed and was restarted: ${message}`),
    );
  }

  async function check() {
    if (isChecking) return;
    const checked = exercise;
    const { source, twist } = workOn(checked);
    isChecking = true;
    editor?.mark(null);
    trace?.mark(null);
    showResult("busy", make("p", "actions", "Checking\u2026", button("Stop", stopChecks)));
    try {
      const verdict = await python("check", checked.number, source, { twist });
      const now = workOn(checked);
      const isCurrent = now.source === source && now.twist === twist;
      if (isCurrent) save(checked, { passed: verdict.right });
      writeChoices();
      if (checked !== exercise) return;
      if (verdict.right) showRight(verdict);
      else if (checked.trace) showWrongAnswer(verdict);
      else showWrong(verdict, { number: checked.number, source, twist });
      if (isCurrent) editor?.mark(verdict.line);
      else at("result").prepend(make("p", "small", "You have edited the file since this check began."));
      hints = exercise.hints[Object.hasOwn(exercise.hints, verdict.method) ? verdict.method : ""];
      writeHints();
    } catch (error) {
      if (checked !== exercise) return;
      if (error instanceof Interrupted) showInterruption(error);
      else showResult("", error.message);
    } finally {
      isChecking = false;
    }
  }

  // Put another text into the editor. The verdict was about the old one.
  function replace(source) {
    if (exercise.trace) trace.open(source);
    if (!editor?.replace(source)) return;
    editor.mark(null);
    if (!isChecking) showWelcome();
    writeChoices();
  }

  function showSolution() {
    const { passed, twist } = workOn(exercise);
    if (!passed && !confirm("You have not passed this exercise. Show the solution anyway?")) return;
    showResult("", make("h2", "", "Reference solution"), make("pre", "", exercise.solutions[twist]));
  }

  function open(number) {
    const named = exercises.find((one) => String(one.number) === number);
    const firstUnpassed = exercises.find((one) => !workOn(one).passed);
    const chosen = named ?? exercise ?? firstUnpassed ?? exercises[0];
    if (number && String(chosen.number) !== number) {
      notify(`There is no exercise ${clipped(number, 20)} on this site.`);
    }
    history.replaceState(null, "", `#write/${chosen.number}`);
    if (chosen === exercise) return;
    exercise = chosen;
    hints = exercise.hints[""];
    const { source, twist } = workOn(exercise);
    at("twist").replaceChildren(
      ...Object.keys(exercise.tasks).map((name) => new Option(name || "none", name, false, name === twist)),
    );
    at("twist-label").hidden = at("twist").length < 2;
    at("solution").hidden = !exercise.solutions;
    at("use").hidden = !exercise.hasCore;
    at("task").replaceChildren(article(exercise.tasks[twist]));
    at("pages").scrollTop = 0;
    at("exercise-chapters").replaceChildren(
      ...chapterLinks(chapters, (chapter) => chapter.exercises.includes(exercise.number)),
    );
    at("editor").hidden = Boolean(exercise.trace);
    for (const id of ["trace", "questions"]) at(`exercise-${id}`).hidden = !exercise.trace;
    if (exercise.trace) {
      trace ??= createTrace(exercise.trace, (text) => {
        noteEdit(text);
        editor?.open(text); // the hidden editor holds the file, as for any exercise
      });
      trace.open(source);
    }
    editor?.open(source);
    writeChoices();
    writeHints();
    showWelcome();
    python("prepare", exercise.number).catch(() => {}); // a check reports any problem
  }

  const CLICKS = {
    check,
    solution: showSolution,
    download: () => download(exercises),
    upload: () => at("files").click(),
    use: () => {
      location.hash = `play/code/${exercise.number}`;
    },
    "next-hint"() {
      save(exercise, { hints: workOn(exercise).hints + 1 });
      writeHints();
      at("hints").lastChild.scrollIntoView();
    },
    reset() {
      if (confirm(`Replace ${exercise.file} with the starting file?`)) replace(exercise.stub);
    },
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("exercise").addEventListener("change", () => {
    location.hash = `write/${at("exercise").value}`;
  });
  at("twist").addEventListener("change", () => {
    save(exercise, { twist: at("twist").value, passed: false });
    if (!isChecking) showWelcome();
    at("task").replaceChildren(article(exercise.tasks[at("twist").value]));
    writeChoices();
  });
  const reload = () => {
    replace(workOn(exercise).source);
    writeChoices();
  };
  at("files").addEventListener("change", async () => {
    const files = [...at("files").files];
    at("files").value = "";
    await upload(exercises, files);
    reload();
  });
  window.addEventListener("storage", reload); // another tab has saved

  import("./editor.js").then(({ createEditor }) => {
    editor = createEditor(at("editor"), noteEdit, check);
    editor.open(workOn(exercise).source);
  });
  return { open };
}
