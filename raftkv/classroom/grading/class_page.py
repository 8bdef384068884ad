"""HTML report for a class: the result of each student and exercise, and the most common failures."""

from collections import Counter
from collections.abc import Callable, Sequence
from html import escape

from raftkv.classroom.claims import cite
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.judge import Grade
from raftkv.classroom.grading.roster import Student, is_undecided
from raftkv.classroom.grading.similarity import DISCLAIMER

STYLE = """\
body { font: 15px/1.5 system-ui, sans-serif; margin: 2em auto; max-width: 80em; padding: 0 1em; }
h1 { font-size: 1.3em; } h2 { font-size: 1.1em; margin-top: 2em; }
table { border-collapse: collapse; }
th, td { border: 1px solid #8885; padding: .2em .6em; text-align: left; }
td.number { text-align: right; } td.number, summary, .student { white-space: nowrap; }
.student small { font-weight: normal; opacity: .7; }
.right { background: #dafbe1; }
.wrong { background: #ffebe9; } .none { opacity: .5; } .undecided { background: #fff8c5; }
summary { cursor: pointer; } details p { width: 24em; margin: .3em 0; }
@media (prefers-color-scheme: dark) {
  body { background: #0d1117; color: #e6edf3; }
  .right { background: #12261e; } .wrong { background: #3c1618; } .undecided { background: #3b2e0a; }
}
"""

Explained = Callable[[Grade], str]


def class_page(
    students: Sequence[tuple[Student, Sequence[Grade]]], explained: Explained, warnings: Sequence[str]
) -> str:
    """Return the report as a self-contained HTML page."""
    titles = {grade.exercise: lessons()[grade.exercise].exercise.title for grade in students[0][1]}
    exercises = "".join(f"<th>{number}. {escape(title)}</th>" for number, title in titles.items())
    rows = "\n".join(_row(student, own, explained) for student, own in students)
    right = "".join(
        f"<td class=number>{sum(grade.points > 0 for grade in column)} of {len(students)}</td>"
        for column in zip(*(own for _, own in students), strict=True)
    )
    grades = [grade for _, own in students for grade in own]
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Grades</title>
<style>{STYLE}</style>
<h1>Grades</h1>
<table>
<tr><th>student</th>{exercises}<th>points</th></tr>
{rows}
<tr><th>right</th>{right}<td></td></tr>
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
    if grade.points:
        return f"<td class=right>{_questions(grade) or 'right'}</td>"
    if is_undecided(grade.student, grade.exercise):
        return (
            f"<td class=undecided><details><summary>not graded</summary><p>{escape(why)}</p></details></td>"
        )
    if not grade.rule:
        return f"<td class=none>{escape(why)}</td>"
    return (
        f"<td class=wrong><details><summary>{escape(grade.rule)}</summary><p>{escape(why)}</p></details></td>"
    )


def _questions(grade: Grade) -> str:
    """Render the follow-up questions for a correct answer, with the expected responses."""
    asked = "".join(f"<p>{escape(one.text)}<p><i>{escape(one.answer)}</i>" for one in grade.questions)
    return asked and f"<details><summary>right</summary>{asked}</details>"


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
