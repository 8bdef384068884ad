// The exercise view: the task, the editor and the verdict. All of it is painted from the saved work.
import { editorLoader } from "./editor-loader.js";
import { python, stopChecks } from "./python.js";
import { createQueue } from "./queue.js";
import { onSaved } from "./storage.js";
import { createTrace } from "./trace.js";
import { article, panelOf, resultOf } from "./verdict.js";
import { chapterLinks, notify } from "./widgets.js";
import { download, isSaved, isStarted, save, upload, workOn } from "./work.js";

export function writeView({ chapters, exercises }) {
  let exercise;
  let editor; // once it has loaded
  let trace; // replaces the editor in the exercise without code; created when that is first opened
  let showsSolution = false;
  const checks = new Map(); // each exercise's last check, with the `source` and `twist` that it judges
  const inTurn = createQueue();

  // ---------------------------------------------------------------- painting

  function choiceText(one) {
    const started = isStarted(one) ? " \u2013 started" : "";
    return `${one.number}. ${one.title} (${one.minutes} min)${workOn(one).passed ? " \u2713 passed" : started}`;
  }

  const writeChoices = onlyIfNew((texts) => {
    at("exercise").replaceChildren(...exercises.map((one, place) => new Option(texts[place], one.number)));
  });

  const writeTask = onlyIfNew((html) => at("task").replaceChildren(article(html)));

  const writeHints = onlyIfNew((hints, count) => {
    const hint = (html, place) =>
      make("aside", "", make("h2", "", `Hint ${place + 1} of ${hints.length}`), article(html));
    at("hints").replaceChildren(...hints.slice(0, count).map(hint));
    at("next-hint").disabled = count >= hints.length;
  });

  function resultPanel(check) {
    if (showsSolution) {
      const solution = exercise.solutions[workOn(exercise).twist];
      return ["", make("h2", "", "Reference solution"), make("pre", "", solution)];
    }
    if (!check && exercise.trace) return ["", "Step through the run, tick your answers, and press Check."];
    if (!check) return ["", "Press Check, or Ctrl-Enter in the editor."];
    return panelOf(exercise, check, {
      next: exercises[exercises.indexOf(exercise) + 1],
      stop,
      showDiagram: () => showDiagram(exercise.number, check),
      showLine: (line) => editor?.mark(line),
    });
  }

  // The student reads a report while repairing the answer, so it keeps its place and what is unfolded in it.
  let shownReport;
  function writePanel(report, kind, parts) {
    const panel = at("result");
    const isSame = Boolean(report) && report === shownReport;
    const wereOpen = [...panel.querySelectorAll("details")].map((one) => one.open);
    const { scrollTop, scrollHeight } = panel;
    shownReport = report;
    panel.className = kind;
    panel.replaceChildren(...parts);
    if (isSame) panel.querySelectorAll("details").forEach((one, place) => (one.open = wereOpen[place]));
    panel.scrollTop = isSame && scrollTop > 0 ? scrollTop + panel.scrollHeight - scrollHeight : 0;
  }

  const writeResult = onlyIfNew((check) => {
    const [kind, ...parts] = resultPanel(check);
    writePanel(showsSolution ? null : check?.verdict, kind, parts);
    const verdict = kind === "wrong" ? check.verdict : null;
    editor?.mark(verdict?.line);
    trace?.mark(verdict?.method);
    const traceLine = exercise.trace && Number(/Line (\d+) of the trace/.exec(verdict?.got)?.[1]);
    if (traceLine) trace.showLine(traceLine);
  });

  function paint(isFromAnotherTab = false) {
    for (const [one, check] of checks) check.isOld ||= !isSaved(one, check);
    const { source, twist, hints: hintCount } = workOn(exercise);
    const check = checks.get(exercise);
    const method = Object.hasOwn(exercise.hints, check?.verdict?.method) ? check.verdict.method : "";
    const choices = exercises.map(choiceText);
    writeChoices(choices.join(), choices);
    at("exercise").value = exercise.number;
    at("twist").value = twist;
    writeTask(exercise.tasks[twist], exercise.tasks[twist]);
    writeHints([exercise.number, method, hintCount].join(), exercise.hints[method], hintCount);
    if (exercise.trace) trace.open(source);
    editor?.show(source, !isFromAnotherTab);
    const state = [
      exercise.number,
      twist,
      showsSolution,
      check?.verdict,
      check?.error?.message,
      check?.isOld,
    ];
    writeResult(JSON.stringify(state), check);
  }

  // ---------------------------------------------------------------- checking

  async function showDiagram(number, { source, twist }) {
    const place = make("p", "", "Drawing the failure\u2026"); // a later diagram takes it out of the dialog
    at("diagram-dialog").replaceChildren(at("diagram-dialog").firstChild, place);
    at("diagram-dialog").showModal();
    try {
      const { page } = await python("check", number, source, { twist, page: true });
      const frame = { title: "Failure report", sandbox: "allow-scripts", srcdoc: page };
      place.replaceWith(Object.assign(make("iframe", ""), frame));
    } catch (error) {
      place.textContent = `The failure could not be drawn. ${error.message}`;
    }
  }

  const isWaiting = (check) => check !== undefined && !check.verdict && !check.error;

  function stop() {
    for (const check of [...checks.values()].filter(isWaiting)) {
      check.error = { reason: "stopped", message: "" };
    }
    stopChecks();
    paint();
  }

  async function judge(checked, check) {
    if (checks.get(checked) !== check || !isWaiting(check)) return; // it was replaced or stopped before its turn
    try {
      check.verdict = await python("check", checked.number, check.source, { twist: check.twist });
    } catch (error) {
      check.error = error;
    }
    check.isOld = !isSaved(checked, check);
    const result = resultOf(check);
    if (result !== "no-verdict" && !check.isOld) save(checked, { passed: result === "right" });
    paint();
    if (checks.get(exercise) === check && !check.isOld) showResult();
  }

  // On a phone, the result is below the screen.
  const showResult = () => at("result").scrollIntoView({ block: "nearest" });

  // Return a check of an exercise's saved answer. Its `ended` resolves when it has a result.
  function checkOf(checked) {
    const { source, twist } = workOn(checked);
    const last = checks.get(checked);
    if (isWaiting(last) && isSaved(checked, last)) return last;
    const check = { source, twist, isOld: false };
    checks.set(checked, check);
    check.ended = inTurn(() => judge(checked, check));
    return check;
  }

  function startCheck() {
    checkOf(exercise);
    showsSolution = false;
    paint();
    showResult();
  }

  // A file does not say whether it has passed. Check one at a time, so that the student's own check comes next.
  async function checkUploaded(loaded = []) {
    for (const one of loaded) {
      if (workOn(one).passed || !isStarted(one)) continue;
      const check = checkOf(one);
      paint();
      await check.ended;
      if (check.error?.reason === "stopped") return;
    }
  }

  // ---------------------------------------------------------------- input

  function noteEdit(source) {
    if (source !== workOn(exercise).source) save(exercise, { source, passed: false });
  }

  const loadEditor = editorLoader(at("editor"), {
    onChange: noteEdit,
    onCheck: startCheck,
    onLoad(loaded) {
      editor = loaded;
      editor.open(workOn(exercise).source);
    },
  });

  function showSolution() {
    const mayShow =
      workOn(exercise).passed || confirm("You have not passed this exercise. Show the solution anyway?");
    if (!mayShow) return;
    showsSolution = true;
    paint();
    showResult();
  }

  function open(number) {
    const named = exercises.find((one) => String(one.number) === number);
    const firstUnpassed = exercises.find((one) => !workOn(one).passed);
    const chosen = named ?? exercise ?? firstUnpassed ?? exercises[0];
    if (number && String(chosen.number) !== number) {
      notify(`There is no exercise ${clipped(number, 20)} on this site.`);
    }
    history.replaceState(null, "", `#write/${chosen.number}`);
    loadEditor();
    if (chosen === exercise) return paint();
    exercise = chosen;
    showsSolution = false;
    at("twist").replaceChildren(
      ...Object.keys(exercise.tasks).map((name) => new Option(name || "none", name)),
    );
    at("twist-label").hidden = at("twist").length < 2;
    at("solution").hidden = !exercise.solutions;
    at("use").hidden = !exercise.hasCore;
    at("pages").scrollTop = 0;
    at("exercise-chapters").replaceChildren(
      ...chapterLinks(chapters, (chapter) => chapter.exercises.includes(exercise.number)),
    );
    at("editor").hidden = Boolean(exercise.trace);
    for (const id of ["trace", "questions"]) at(`exercise-${id}`).hidden = !exercise.trace;
    if (exercise.trace) trace ??= createTrace(exercise.trace, noteEdit);
    editor?.open(workOn(exercise).source);
    paint();
    python("prepare", exercise.number).catch(() => {}); // a check reports any problem
  }

  const CLICKS = {
    check: startCheck,
    solution: showSolution,
    download: () => download(exercises),
    upload: () => at("files").click(),
    use: () => {
      location.hash = `play/code/${exercise.number}`;
    },
    "next-hint"() {
      save(exercise, { hints: workOn(exercise).hints + 1 });
      at("hints").lastChild.scrollIntoView();
    },
    reset() {
      if (!confirm(`Replace ${exercise.file} with the starting file?`)) return;
      checks.delete(exercise);
      showsSolution = false;
      save(exercise, { source: exercise.stub, passed: false });
    },
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("exercise").addEventListener("change", () => {
    location.hash = `write/${at("exercise").value}`;
  });
  at("twist").addEventListener("change", () => save(exercise, { twist: at("twist").value, passed: false }));
  at("files").addEventListener("change", () => {
    const files = [...at("files").files];
    at("files").value = "";
    upload(exercises, files).then(checkUploaded);
  });
  onSaved(paint);
  return { open };
}
