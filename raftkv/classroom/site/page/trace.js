// An exercise without code: a recorded run to step through, and questions about it. The answers are kept as
// lines of the exercise's file, so that they are checked, saved and handed in like any other answer.
import { Film } from "./film.js";
import { python } from "./python.js";
import { button } from "./widgets.js";

const assignmentOf = (name) => new RegExp(`^${name}\\s*=([^#\\n]*)`, "gm");

const answerIn = (source, name) => [...source.matchAll(assignmentOf(name))].at(-1)?.[1] ?? "";

function withAnswer(source, name, words) {
  const line = `${name} = ${words.length ? `"${words.join(" ")}"` : "..."}  `;
  return assignmentOf(name).test(source)
    ? source.replace(assignmentOf(name), line)
    : `${source.trimEnd()}\n${line.trimEnd()}\n`;
}

// `onChange` is called with the file's new text.
export function createTrace({ film: recording, lines, questions }, onChange) {
  const film = new Film(at("trace-cluster"));
  let source = "";
  let current = 0;

  // Show the cluster after a line of the trace, counted from 1.
  function showLine(number) {
    current = clamp(number, 1, lines.length);
    const { position } = lines[current - 1];
    if (position === film.position + 1) film.step();
    else film.show(position);
    at("trace-position").value = current;
    items.forEach((item, place) => item.setAttribute("aria-current", place + 1 === current && "step"));
    const list = at("trace-lines");
    const item = items[current - 1];
    list.scrollTop = item.offsetTop - (list.clientHeight - item.offsetHeight) / 2;
  }

  function fieldset({ name, text, choices }) {
    const boxes = choices.map((value) => Object.assign(make("input", ""), { type: "checkbox", name, value }));
    const found = make(
      "fieldset",
      "",
      make("legend", "", text),
      ...boxes.map((box) => make("label", "", box, box.value)),
    );
    found.dataset.name = name;
    found.addEventListener("change", () => {
      source = withAnswer(
        source,
        name,
        boxes.filter((box) => box.checked).map((box) => box.value),
      );
      onChange(source);
    });
    return found;
  }

  // An uploaded file can say "no one" or "server 2". Python then reads it as the check does.
  async function writeTicks({ name, choices }) {
    const answer = answerIn(source, name);
    const tick = (names) => {
      for (const box of document.getElementsByName(name)) box.checked = names.includes(box.value);
    };
    const words = answer.match(/\w+/g) ?? [];
    tick(words);
    if (words.every((word) => choices.includes(word))) return;
    const names = await python("names", answer).catch(() => words); // a check reports any problem
    if (answer === answerIn(source, name)) tick(names);
  }

  const items = lines.map(({ text }, place) =>
    make(
      "li",
      "",
      Object.assign(
        button(text, () => showLine(place + 1)),
        { tabIndex: -1 },
      ),
    ),
  );
  at("trace-lines").replaceChildren(...items);
  at("questions").replaceChildren(...questions.map(fieldset));
  at("trace-position").max = lines.length;
  at("trace-position").addEventListener("input", () => showLine(Number(at("trace-position").value)));
  at("trace-back").addEventListener("click", () => showLine(current - 1));
  at("trace-next").addEventListener("click", () => showLine(current + 1));
  film.extend({ ...recording, isNew: true });
  showLine(1);

  return {
    showLine,
    open(text) {
      if (text === source) return;
      source = text;
      questions.forEach(writeTicks);
    },
    // Mark the question with this name as wrong, or none.
    mark(name) {
      for (const one of at("questions").children) one.classList.toggle("blamed", one.dataset.name === name);
    },
  };
}
