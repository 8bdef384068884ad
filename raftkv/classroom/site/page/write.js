// The exercise view: the task, the editor and the verdict. Only the build's own texts are inserted as HTML.
import { Interrupted, python, stopChecks } from "./python.js";
import { download, isStarted, notify, save, upload, workOn } from "./work.js";

const WELCOME = "Press Check, or Ctrl-Enter in the editor. Your work is saved in this browser as you type.";

function button(text, action) {
  const found = make("button", "", text);
  found.addEventListener("click", action);
  return found;
}

function article(html) {
  const found = make("div", "prose");
  found.innerHTML = html;
  return found;
}

const folded = (title, content) => make("details", "", make("summary", "", title), content);

export function writeView({ exercises }) {
  let exercise, editor, hints, isChecking = false;

  function writeChoices() {
    at("exercise").replaceChildren(...exercises.map((one) => {
      const state = workOn(one).passed ? " \u2713 passed" : isStarted(one) ? " \u2013 started" : "";
      return new Option(`${one.number}. ${one.title} (${one.minutes} min)${state}`, one.number, false, one === exercise);
    }));
  }

  function writeHints() {
    const shown = hints.slice(0, workOn(exercise).hints);
    at("hints").replaceChildren(...shown.map((html, place) => make("aside", "", make("h2", "", `Hint ${place + 1} of ${hints.length}`), article(html))));
    at("next-hint").disabled = shown.length === hints.length;
  }

  function showResult(kind, ...parts) {
    at("result").className = kind;
    at("result").replaceChildren(...parts);
    at("result").scrollTop = 0;
  }

  function showRight() {
    const next = exercises[exercises.indexOf(exercise) + 1];
    showResult("right", make("h2", "", `\u2713 Right: ${exercise.title}`), make("p", "actions",
      ...(next ? [button(`Next: ${next.title}`, () => { location.hash = `write/${next.number}`; })] : [])));
  }

  function showWrong(verdict, values) {
    const { rule, property, report, line, summary, diagram } = verdict, reason = exercise.reasons[property];
    showResult("wrong", make("h2", "", `\u2717 Wrong. This must hold: ${rule}`), make("p", "actions",
      ...(diagram ? [button("Show the diagram", () => showDiagram(values))] : []),
      ...(line ? [button(`Go to line ${line}`, () => editor.mark(line))] : []),
      make("span", "small", summary)),
    make("pre", "", report), ...(reason ? [folded("Why this must hold", article(reason))] : []));
  }

  async function showDiagram([number, source, options]) {
    const frame = make("iframe", "");
    frame.title = "Failure report";
    frame.sandbox = "allow-scripts";
    at("diagram-dialog").replaceChildren(at("diagram-dialog").firstChild, make("p", "", "Drawing the failure\u2026"));
    at("diagram-dialog").showModal();
    frame.srcdoc = (await python("check", number, source, { ...options, page: true })).page;
    at("diagram-dialog").lastChild.replaceWith(frame);
  }

  function showInterruption({ reason, message }) {
    if (reason === "stopped") return showResult("", "The check was stopped.");
    const [title, text] = reason === "stuck"
      ? ["Every call returns without blocking.", "A call did not return, so Python was restarted. Look for a loop that catches every exception, or for a function such as sum that is given an endless sequence."]
      : ["The check could not finish.", `Python failed and was restarted: ${message}`];
    showResult("wrong", make("h2", "", `\u2717 ${reason === "stuck" ? "Wrong. This must hold: " : ""}${title}`), make("pre", "", text));
  }

  async function check() {
    if (isChecking) return;
    const checked = exercise, { source, twist } = workOn(exercise), values = [exercise.number, source, { twist }];
    isChecking = true;
    editor?.mark(null);
    showResult("busy", make("p", "actions", "Checking\u2026", button("Stop", stopChecks)));
    try {
      const verdict = await python("check", ...values), now = workOn(checked), isCurrent = now.source === source && now.twist === twist;
      if (isCurrent) save(checked, { passed: verdict.right });
      writeChoices();
      if (checked !== exercise) return;
      if (verdict.right) showRight(); else showWrong(verdict, values);
      if (isCurrent) editor?.mark(verdict.line); else at("result").prepend(make("p", "small", "You have edited the file since this check began."));
      hints = exercise.hints[Object.hasOwn(exercise.hints, verdict.method) ? verdict.method : ""];
      writeHints();
    } catch (error) {
      if (checked !== exercise) return;
      if (error instanceof Interrupted) showInterruption(error); else showResult("", error.message);
    } finally {
      isChecking = false;
    }
  }

  // Put another text into the editor. The verdict was about the old one.
  function replace(source) {
    if (!editor?.replace(source)) return;
    editor.mark(null);
    if (!isChecking) showResult("", WELCOME);
    writeChoices();
  }

  function showSolution() {
    const { passed, twist } = workOn(exercise);
    if (!passed && !confirm("You have not passed this exercise. Show the solution anyway?")) return;
    showResult("", make("h2", "", "Reference solution"), make("pre", "", exercise.solutions[twist]));
  }

  function open(number) {
    const chosen = exercises.find((one) => String(one.number) === number) ?? exercise ?? exercises.find((one) => !workOn(one).passed) ?? exercises[0];
    if (number && String(chosen.number) !== number) notify(`There is no exercise ${clipped(number, 20)} on this site.`);
    history.replaceState(null, "", `#write/${chosen.number}`);
    if (chosen === exercise) return;
    exercise = chosen;
    hints = exercise.hints[""];
    const { source, twist } = workOn(exercise);
    at("twist").replaceChildren(...Object.keys(exercise.tasks).map((name) => new Option(name || "none", name, false, name === twist)));
    at("twist-label").hidden = at("twist").length < 2;
    at("solution").hidden = !exercise.solutions;
    at("use").hidden = !exercise.hasCore;
    at("task").replaceChildren(article(exercise.tasks[twist]));
    at("pages").scrollTop = 0;
    editor?.open(source);
    writeChoices();
    writeHints();
    showResult("", WELCOME);
    python("prepare", exercise.number).catch(() => {}); // a check reports any problem
  }

  const CLICKS = {
    check, solution: showSolution, download: () => download(exercises), upload: () => at("files").click(),
    use: () => { location.hash = `play/code/${exercise.number}`; },
    "next-hint"() {
      save(exercise, { hints: workOn(exercise).hints + 1 });
      writeHints();
      at("hints").lastChild.scrollIntoView();
    },
    reset: () => confirm(`Replace ${exercise.file} with the starting file?`) && replace(exercise.stub),
  };
  for (const [id, action] of Object.entries(CLICKS)) at(id).addEventListener("click", action);
  at("exercise").addEventListener("change", () => { location.hash = `write/${at("exercise").value}`; });
  at("twist").addEventListener("change", () => {
    save(exercise, { twist: at("twist").value, passed: false });
    if (!isChecking) showResult("", WELCOME);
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
    editor = createEditor(at("editor"), (source) => source !== workOn(exercise).source && save(exercise, { source, passed: false }), check);
    editor.open(workOn(exercise).source);
  });
  return { open };
}
