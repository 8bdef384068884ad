"""One function from an answer's source to its verdict as plain data, for a browser or another front end."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from raftkv.classroom.card import Card, Progress, summary, text
from raftkv.classroom.claims import SANDBOX_RULES, Claim, cite
from raftkv.classroom.drawing import drawings, is_about_a_cluster, with_logs
from raftkv.classroom.exercise import Effort, lessons
from raftkv.classroom.page import page as page_of
from raftkv.classroom.sandbox_warnings import load_with_warnings
from raftkv.classroom.script import no_breakpoint
from raftkv.classroom.script_check import all_passed

NO_FAILURE = Card(Claim("", "", ""), "")


def check_source(
    number: int, source: str, *, twist: str = "", seed: int = 0, page: bool = False
) -> dict[str, Any]:
    """Check an answer to an exercise in this process, and return the verdict as a JSON object.

    The keys are ``right``, ``report`` (the text of ``learn check``), ``property``, ``rule``, ``section``,
    ``expected``, ``got``, ``state``, ``method``, ``line``, ``progress``, its ``summary``, ``hints``
    and ``diagram`` (whether there is a run to draw). For a right answer those about the failure are empty,
    and ``warnings`` names the lines that grading may refuse under its ``sandbox_rules``.
    With ``page`` there is also the HTML of ``learn show``. ``twist`` names a variant of the exercise.
    """
    lesson = lessons()[number].twisted(twist)
    effort = Effort(seed)
    html = ""
    title = f"exercise {number}, {lesson.exercise.title}"
    with TemporaryDirectory() as directory, no_breakpoint():
        path = Path(directory, f"{lesson.name}.py").resolve()
        path.write_text(source, encoding="utf-8", errors="replace")
        answer, warnings = load_with_warnings(path, source)
        card = answer if isinstance(answer, Card) else lesson.exercise.check(answer, effort)
        if card is not None and card.steps and not isinstance(answer, Card):
            card = with_logs(lesson, answer, card)
        if card is not None and page:
            drawn = () if isinstance(answer, Card) else drawings(lesson, answer, card)
            html = page_of(card, f"Exercise {number}, {lesson.exercise.title}", drawn, source)
    progress: tuple[Progress, ...] = card.progress if card else all_passed(lesson, effort)
    failure = card or NO_FAILURE
    if card is not None:
        report = text(card)
    elif progress:
        report = f"RIGHT  {title}\n  {summary(progress)}\n"
    else:
        report = f"RIGHT  {title}\n"
    verdict: dict[str, Any] = {
        "right": card is None,
        "report": report,
        "property": failure.claim.name,
        "rule": failure.claim.text,
        "section": cite(failure.claim.section),
        "expected": failure.expected or failure.claim.text,
        "got": failure.detail,
        "state": list(failure.state),
        "method": failure.method,
        "line": failure.line,
        "progress": [one._asdict() for one in progress],
        "summary": summary(progress) if progress else "",
        "hints": list(lesson.hints_on(failure.method)),
        "diagram": is_about_a_cluster(failure),
        "warnings": warnings if card is None else [],
        "sandbox_rules": SANDBOX_RULES,
    }
    if page:
        verdict["page"] = html
    return verdict
