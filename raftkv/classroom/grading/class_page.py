"""HTML report for a class: the result of each student and exercise, and the most common failures."""

from collections import Counter
from collections.abc import Callable, Sequence
from html import escape

from raftkv.classroom.claims import cite
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.judge import Grade
from raftkv.classroom.grading.roster import Student, is_undecided
from raftkv.classroom.grading.similarity import DISCLAIMER
from raftkv.viewer import joined

STYLE = """\
body { font-size: 15px; margin: 0 auto; max-width: 84em; padding: 8px 1em 8em; }
h1 { font-size: 1.3em; margin: 0; } h2 { font-size: 1.1em; margin-top: 2em; }
table { border-collapse: collapse; }
th, td { border: 1px solid var(--line); padding: .2em .6em; text-align: left; }
td.number { text-align: right; white-space: nowrap; }
#exercises { columns: 19em; list-style: none; margin: .4em 0; padding: 0; font-size: 14px; }
#key { margin: .4em 0; color: var(--dim); }
#grades { width: 100%; } #grades thead th { position: sticky; top: 0; z-index: 1; background: var(--panel); }
#grades td, #grades thead th + th { padding: 0; width: 3.3em; text-align: center; position: relative; }
#grades thead th + th { position: sticky; } #grades td.number { padding: 0 .6em; text-align: right; }
#grades tfoot td { font-size: 12px; }
.student { min-width: 12em; overflow-wrap: anywhere; line-height: 1.2; }
.student small { display: inline-block; font-weight: normal; color: var(--dim); }
.right { background: var(--good-back); } .wrong { background: var(--alarm-back); color: var(--alarm); }
.none { color: var(--dim); } .undecided { background: var(--weak-back); }
summary { cursor: pointer; list-style: none; padding: .25em 0; }
details[open] summary { outline: 2px solid var(--accent); }
details > div { position: absolute; right: 0; z-index: 2; width: 22em; padding: 0 .8em; text-align: left;
  overflow-wrap: anywhere; color: var(--text); background: var(--back); border: 2px solid var(--accent); }
"""

SYMBOLS = {"right": "\u2713", "wrong": "\u2717", "undecided": "?", "none": "\u2013"}

Explained = Callable[[Grade], str]


def class_page(
    students: Sequence[tuple[Student, Sequence[Grade]]], explained: Explained, warnings: Sequence[str]
) -> str:
    """Return the report as a self-contained HTML page."""
    titles = {grade.exercise: lessons()[grade.exercise].exercise.title for grade in students[0][1]}
    exercises = "".join(f'<th title="{escape(title)}">{number}</th>' for number, title in titles.items())
    listed = "".join(f"<li>{number}. {escape(title)}</li>" for number, title in titles.items())
    rows = "\n".join(_row(student, own, explained) for student, own in students)
    right = "".join(
        f"<td>{sum(grade.points > 0 for grade in column)} of {len(students)}</td>"
        for column in zip(*(own for _, own in students), strict=True)
    )
    grades = [grade for _, own in students for grade in own]
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Grades</title>
<style>{joined(["theme.css"])}{STYLE}</style>
<h1>Grades</h1>
<ul id=exercises>{listed}</ul>
<p id=key>{SYMBOLS["right"]} right, {SYMBOLS["wrong"]} wrong, {SYMBOLS["undecided"]} needs your decision,
{SYMBOLS["none"]} nothing to grade. Click a cell for the reason or the follow-up questions.</p>
<table id=grades>
<thead><tr><th>student</th>{exercises}<th>points</th></tr></thead>
<tbody>
{rows}
</tbody>
<tfoot><tr><th>right</th>{right}<td></td></tr></tfoot>
</table>
{_warnings(warnings)}<h2>Most common failures</h2>
{_common_failures(grades)}
{_similar_answers(grades)}
</html>
"""


def _warnings(warnings: Sequence[str]) -> str:
    items = "".join(f"<li>{escape(warning)}</li>\n" for warning in warnings)
    return items and f"<h2>Warnings</h2>\n<ul>\n{items}</ul>\n"


def _row(student: Student, own: Sequence[Grade], explained: Explained) -> str:
    name = escape(student.id)
    if student.name:
        name = f"{escape(student.name)} <small>{name}</small>"
    if student.twist:
        name += f" <small>({escape(student.twist)})</small>"
    cells = "".join(_cell(grade, explained(grade)) for grade in own)
    points = f"{sum(grade.points for grade in own)} of {sum(grade.max_points for grade in own)}"
    return f"<tr><th class=student>{name}</th>{cells}<td class=number>{points}</td></tr>"


def _cell(grade: Grade, why: str) -> str:
    """Render a result as one symbol that opens its explanation, so that any number of exercises fits."""
    text = f"<p>{escape(why)}</p>"
    if grade.points:
        kind, label = "right", "right"
        text = "".join(f"<p>{escape(one.text)}<p><i>{escape(one.answer)}</i>" for one in grade.questions)
    elif is_undecided(grade.student, grade.exercise):
        kind, label = "undecided", "not graded"
    elif grade.rule:
        kind, label = "wrong", escape(grade.rule)
    else:
        kind, label = "none", "nothing to grade"
    summary = f'<summary title="{label}" aria-label="{label}">{SYMBOLS[kind]}</summary>'
    heading = f"<p><strong>Exercise {grade.exercise}: {label}</strong></p>"
    return f"<td class={kind}><details name=cell>{summary}<div>{heading}{text}</div></details></td>"


def _similar_answers(grades: Sequence[Grade]) -> str:
    """Render the table of structurally similar answers, or "" if there are none."""
    rows = "\n".join(
        f"<tr><td class=number>{grade.exercise}</td><td>{escape(one.student)}: {one.lines}</td>"
        f"<td>{escape(one.other)}: {one.other_lines}</td><td class=number>{one.common} of {one.own}</td></tr>"
        for grade in sorted(grades, key=lambda grade: grade.exercise)
        for one in grade.similarities
    )
    head = "<tr><th>exercise</th><th>lines of</th><th>resemble</th><th>fingerprints</th></tr>"
    return rows and f"<h2>Similar answers</h2>\n<p>{DISCLAIMER}</p>\n<table>\n{head}\n{rows}\n</table>"


def _common_failures(grades: Sequence[Grade]) -> str:
    """Render the number of students who violated each property, most frequent first."""
    broken = Counter((grade.exercise, grade.rule, grade.section) for grade in grades if grade.rule)
    if not broken:
        return "<p>None.</p>"
    rows = "\n".join(
        f"<tr><td>{escape(rule)}</td><td>{escape(cite(section))}</td><td class=number>{exercise}</td>"
        f"<td class=number>{count}</td></tr>"
        for (exercise, rule, section), count in sorted(broken.items(), key=lambda one: (-one[1], one[0]))
    )
    head = "<tr><th>property</th><th>section</th><th>exercise</th><th>students</th></tr>"
    return f"<table>\n{head}\n{rows}\n</table>"
