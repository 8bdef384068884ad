"""Every exercise accepts its right answers, and names the property that a wrong one violates.

A file in ``wrong/NN/`` starts with ``# breaks NAME`` or ``# breaks NAME or NAME``. Every file in
``right/NN/`` must pass.
"""

from pathlib import Path

import pytest

from raftkv.classroom.answer import Answer, load
from raftkv.classroom.card import Card, text
from raftkv.classroom.claims import NO_EXCEPTION, PURE, RETURNS, RIGHT_TYPE
from raftkv.classroom.exercise import Effort, lessons
from raftkv.classroom.exercises.ex07_crash.small_log import record
from tests.classroom import guide

HERE = Path(__file__).parent


def answers(kind: str) -> list[object]:
    files = sorted((HERE / kind).glob("[0-9][0-9]/*.py"))
    return [pytest.param(int(file.parent.name), file, id=f"{file.parent.name}-{file.stem}") for file in files]


def check(number: int, file: Path, *, long: bool = False, explain: bool = True) -> Card | None:
    answer = load(file)
    return (
        answer
        if isinstance(answer, Card)
        else lessons()[number].exercise.check(answer, Effort(0, long, explain))
    )


@pytest.mark.parametrize("number", sorted(lessons()))
def test_the_solution_passes(number: int, long: bool) -> None:
    card = check(number, lessons()[number].solution, long=long)
    assert card is None, text(card)


@pytest.mark.parametrize(("number", "file"), answers("right"))
def test_other_right_answers_pass(number: int, file: Path, long: bool) -> None:
    card = check(number, file, long=long)
    assert card is None, text(card)


@pytest.mark.parametrize(("number", "file"), answers("wrong"))
def test_a_wrong_answer_is_reported_with_its_property_and_location(number, file, long) -> None:
    card = check(number, file, explain=long)
    assert card is not None, "it passes"
    rules = file.read_text(encoding="utf-8").splitlines()[0].removeprefix("# breaks ").split(" or ")
    assert card.claim.name in rules, text(card)
    assert card.place.startswith(file.name), text(card)
    assert len(card.steps) <= 20 and text(card).count("\n") <= 42, text(card)
    if card.claim in (NO_EXCEPTION, PURE, RETURNS, RIGHT_TYPE):
        assert card.line is not None, text(card)
    assert guide.is_current(file, card), "run python -m tests.classroom.guide --write"


@pytest.mark.parametrize("number", [6, 14])
def test_counting_replicas_of_the_previous_term_fails(number: int, tmp_path: Path) -> None:
    source = lessons()[number].solution.read_text(encoding="utf-8")
    file = tmp_path / "answer.py"
    file.write_text(source.replace("== self.current_term:", ">= self.current_term - 1:"), encoding="utf-8")
    card = check(number, file, explain=False)
    assert card is not None and card.claim.name == "commit_own_term"


def test_a_partly_written_length_field_is_a_torn_tail() -> None:
    """The check tears no long length field, so test exercise 7's solution on one of more than 255 bytes."""
    whole, torn = record(b"a"), record(b"b" * 300)
    answer = load(lessons()[7].solution)
    assert isinstance(answer, Answer)
    assert answer.module.MyLog().recover(whole + torn[:1] + bytes(len(torn) - 1)) == len(whole)
