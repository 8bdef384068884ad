"""HTML report for a class: the result of each student and exercise, and the most common failures."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from html import escape

from raftkv.classroom.claims import CLAIMS, CONTRACT, cite
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.judge import Grade, total
from raftkv.classroom.grading.roster import Student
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
#grades thead th { position: sticky; top: 0; z-index: 1; background: var(--panel); }
#grades td, #grades thead th + th { padding: 0; width: 3.3em; text-align: center; position: relative; }
#grades thead th + th { position: sticky; } #grades td.number { padding: 0 .6em; text-align: right; }
#grades tfoot td { font-size: 12px; }
.student { min-width: 19em; overflow-wrap: anywhere; line-height: 1.2; }
.student small { display: inline-block; font-weight: normal; color: var(--dim); }
.right { background: var(--good-back); } .wrong { background: var(--alarm-back); color: var(--alarm); }
.none { color: var(--dim); } .undecided { background: var(--weak-back); }
.decided > details > summary { font-weight: bold; }
.failure { border-top: 1px solid var(--line); padding: .4em 0; } .failure p { margin: .2em 0; }
.failure small { color: var(--dim); } .failure pre { margin: .3em 0 .3em 1em; white-space: pre-wrap; }
body.projector { font-size: 22px; max-width: 60em; } meter { width: 12em; }
summary { cursor: pointer; list-style: none; padding: .25em 0; }
details[open] summary { outline: 2px solid var(--accent); }
details > div { position: absolute; right: 0; z-index: 2; width: 22em; padding: 0 .8em; text-align: left;
  overflow-wrap: anywhere; color: var(--text); background: var(--back); border: 2px solid var(--accent); }
"""

SYMBOLS = {"right": "\u2713", "wrong": "\u2717", "undecided": "?", "none": "\u2013"}

DOES_NOT_RUN = "The answer is unfinished, raises an exception or does not return."

Explained = Callable[[Grade], str]


def class_page(
    students: Sequence[tuple[Student, Sequence[Grade]]],
    explained: Explained,
    warnings: Sequence[str],
    note: str = "",
) -> str:
    """Return the report as a self-contained HTML page."""
    grade_rows = [own for _, own in students]  # all have the same exercises
    titles = {grade.exercise: lessons()[grade.exercise].exercise.title for grade in grade_rows[0]}
    exercises = "".join(f'<th title="{escape(title)}">{number}</th>' for number, title in titles.items())
    listed = "".join(f"<li>{number}. {escape(title)}</li>" for number, title in titles.items())
    rows = "\n".join(_row(student, own, explained) for student, own in students)
    right = "".join(
        f"<td>{sum(grade.has_passed for grade in column)} of {len(students)}</td>"
        for column in zip(*grade_rows, strict=True)
    )
    grades = [grade for own in grade_rows for grade in own]
    paragraph = f"<p>{escape(note)}</p>\n" if note else ""
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Grades</title>
<style>{joined(["theme.css"])}{STYLE}</style>
<h1>Grades</h1>
{paragraph}<ul id=exercises>{listed}</ul>
<p id=key>{SYMBOLS["right"]} right, {SYMBOLS["wrong"]} wrong, {SYMBOLS["undecided"]} needs your decision,
{SYMBOLS["none"]} nothing to grade, <strong>bold</strong> points that you have decided.
Click a cell for the reason or the follow-up questions.</p>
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


def projector_page(grades: Sequence[Grade]) -> str:
    """Return a page with only counts and the common failures, which says nothing about any one student."""
    rows = []
    for number in dict.fromkeys(grade.exercise for grade in grades):
        answers = [grade for grade in grades if grade.exercise == number]
        right, count = sum(grade.has_passed for grade in answers), len(answers)
        title = escape(lessons()[number].exercise.title)
        meter = f'<meter max={count} value={right} aria-label="right answers"></meter>'
        rows.append(f"<tr><th>{number}. {title}</th><td>{meter} {right} of {count} right</td></tr>")
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>Results of the class</title>
<style>{joined(["theme.css"])}{STYLE}</style>
<body class=projector>
<h1>Results of the class</h1>
<table>{"".join(rows)}</table>
<h2>Most common failures</h2>
{_common_failures(grades, quotes_code=False)}
</html>
"""


def _warnings(warnings: Sequence[str]) -> str:
    items = "".join(f"<li>{escape(warning)}</li>\n" for warning in warnings)
    return f"<h2>Warnings</h2>\n<ul>\n{items}</ul>\n" if items else ""


def _row(student: Student, own: Sequence[Grade], explained: Explained) -> str:
    name = escape(student.id)
    if student.name:
        name = f"{escape(student.name)} <small>{name}</small>"
    if student.twist:
        name += f" <small>({escape(student.twist)})</small>"
    cells = "".join(_cell(grade, explained(grade)) for grade in own)
    earned = "?" if any(grade.is_undecided for grade in own) else total(grade.points for grade in own)
    points = f"{earned} of {total(grade.max_points for grade in own)}"
    return f"<tr><th class=student>{name}</th>{cells}<td class=number>{points}</td></tr>"


def _cell(grade: Grade, why: str) -> str:
    """Render a result as one symbol that opens its explanation, so that any number of exercises fits."""
    text = "".join(f"<p>{escape(line)}</p>" for line in why.splitlines())
    text += "".join(f"<p>{escape(one.text)}<p><i>{escape(one.answer)}</i>" for one in grade.questions)
    if grade.is_decided:
        kind, label = "decided", f"{grade.points} of {grade.max_points} points, by your decision"
    elif grade.is_right:
        kind, label = "right", "right"
    elif grade.is_undecided:
        kind, label = "undecided", "not graded"
    elif grade.rule:
        kind, label = "wrong", escape(grade.sentence or grade.rule)
    else:
        kind, label = "none", "nothing to grade"
    symbol = grade.points if kind == "decided" or (kind == "wrong" and grade.points) else SYMBOLS[kind]
    summary = f'<summary title="{label}" aria-label="{label}">{symbol}</summary>'
    heading = f"<p><strong>Exercise {grade.exercise}: {label}</strong></p>"
    return f"<td class={kind}><details name=cell>{summary}<div>{heading}{text}</div></details></td>"


def _similar_answers(grades: Sequence[Grade]) -> str:
    """Render the table of structurally similar answers, or "" if there are none."""
    rows = "\n".join(
        f"<tr><td class=number>{grade.exercise}</td><td>{escape(pair.student)}: {pair.lines}</td>"
        f"<td>{escape(pair.other)}: {pair.other_lines}</td>"
        f"<td class=number>{pair.common} of {pair.own}</td></tr>"
        for grade in sorted(grades, key=lambda grade: grade.exercise)
        for pair in grade.similarities
    )
    head = "<tr><th>exercise</th><th>lines of</th><th>resemble</th><th>fingerprints</th></tr>"
    if not rows:
        return ""
    return f"<h2>Similar answers</h2>\n<p>{DISCLAIMER}</p>\n<table>\n{head}\n{rows}\n</table>"


def _common_failures(grades: Sequence[Grade], *, quotes_code: bool = True) -> str:
    """Render each violated property with its shortest example, most frequent first.

    With ``quotes_code`` false, the page shows no text that a submission could have chosen. Failures of the
    code itself, such as exceptions, are then counted together.
    """
    failures = defaultdict[tuple[int, str], list[Grade]](list)
    for grade in grades:
        if grade.rule and not grade.obstacle:
            shown = grade if quotes_code else _without_submitted_text(grade)
            failures[shown.exercise, shown.rule].append(shown)
    most_frequent_first = sorted(failures, key=lambda key: (-len(failures[key]), key))
    return "\n".join(_failure(failures[key]) for key in most_frequent_first) or "<p>None.</p>"


def _without_submitted_text(grade: Grade) -> Grade:
    """Return a failed grade without any text that its submission could have chosen."""
    if grade.rule not in _declared(grade.exercise) or grade.section == CONTRACT:
        return grade._replace(rule="", sentence=DOES_NOT_RUN, example=())
    is_graded_by_queries = lessons()[grade.exercise].exercise.examine is not None
    return grade._replace(example=()) if is_graded_by_queries else grade


def _declared(exercise: int) -> set[str]:
    return {*CLAIMS, *(claim.name for claim in lessons()[exercise].exercise.claims)}


def _failure(same: Sequence[Grade]) -> str:
    """Render the grades that violate one property, with the shortest example that needs no seed, if any."""
    grade = min(same, key=lambda one: (one.seed is not None, len(one.example), one.example))
    count = f"{len(same)} students" if len(same) > 1 else "1 student"
    source = f" <small>({escape(cite(grade.section))}; {escape(grade.rule)})</small>" if grade.rule else ""
    example = escape("\n".join(grade.example))
    if example:
        example = f"<pre>{example}</pre>"
    return (
        f"<div class=failure><p><b>Exercise {grade.exercise}, {count}:</b> "
        f"{escape(grade.sentence)}{source}</p>{example}</div>"
    )
