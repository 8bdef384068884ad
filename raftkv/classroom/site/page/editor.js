// The code editor: CodeMirror for Python, with a mark on the line that a report blames.
import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { python } from "@codemirror/lang-python";
import { bracketMatching, indentOnInput, indentUnit, syntaxHighlighting } from "@codemirror/language";
import { EditorState, StateEffect, StateField, Transaction } from "@codemirror/state";
import { Decoration, EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { classHighlighter } from "@lezer/highlight";

const MAX_INDENT = 24; // characters; more would leave a phone no room for the code

const blame = StateEffect.define(); // the position of a line, or null
const blamedLine = StateField.define({
  create: () => Decoration.none,
  update(marks, { changes, effects }) {
    const effect = effects.find((one) => one.is(blame));
    if (!effect) return marks.map(changes);
    return Decoration.set(
      effect.value === null ? [] : [Decoration.line({ class: "blamed" }).range(effect.value)],
    );
  },
  provide: (field) => EditorView.decorations.from(field),
});

// The rest of a line that wraps is indented further than its start, so that a narrow editor still shows the blocks.
const hangingIndents = EditorView.decorations.compute(["doc"], ({ doc }) => {
  const marks = [];
  for (let number = 1; number <= doc.lines; number++) {
    const { from, text } = doc.line(number);
    const indent = Math.min(text.search(/[^ ]|$/), MAX_INDENT) + 2;
    const style = `padding-left: calc(${indent}ch + 6px); text-indent: -${indent}ch`;
    marks.push(Decoration.line({ attributes: { style } }).range(from));
  }
  return Decoration.set(marks);
});

// Return the smallest single change from one text to another, so that the caret keeps its place.
function changeBetween(before, after) {
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) head++;
  let tail = 0;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  return { from: head, to: before.length - tail, insert: after.slice(head, after.length - tail) };
}

// `onChange` gets the text after each edit by the reader.
export function createEditor(parent, onChange, onCheck) {
  const view = new EditorView({ parent });
  const runCheck = () => {
    onCheck();
    return true; // the key press is handled
  };
  const extensions = [
    lineNumbers(),
    history(),
    highlightSpecialChars(),
    bracketMatching(),
    indentOnInput(),
    indentUnit.of("    "),
    python(),
    syntaxHighlighting(classHighlighter),
    blamedLine,
    EditorView.lineWrapping,
    hangingIndents,
    keymap.of([{ key: "Mod-Enter", run: runCheck }, ...defaultKeymap, ...historyKeymap, indentWithTab]),
    EditorView.contentAttributes.of({
      "aria-label": "Your answer. Press Escape and then Tab to leave the editor.",
      tabindex: "0",
    }),
    EditorView.updateListener.of((update) => {
      const isEdit = (one) => one.docChanged && !one.annotation(Transaction.remote);
      if (update.transactions.some(isEdit)) onChange(update.state.doc.toString());
    }),
  ];
  return {
    // Open another file, with a new undo history.
    open: (source) => view.setState(EditorState.create({ doc: source, extensions })),
    // Show the text that is saved. Another tab's typing must not be undone from here.
    show(source, canUndo) {
      const [before, after] = [view.state.doc.toString(), view.state.toText(source).toString()];
      if (before === after) return;
      view.dispatch({
        changes: changeBetween(before, after),
        annotations: [Transaction.remote.of(true), Transaction.addToHistory.of(canUndo)],
      });
    },
    mark(line) {
      const place = line && line <= view.state.doc.lines ? view.state.doc.line(line).from : null;
      const effects = [blame.of(place)];
      if (place !== null) effects.push(EditorView.scrollIntoView(place, { y: "center" }));
      view.dispatch({ effects });
    },
  };
}
