"""Twists of exercise 14: an adapted core passes, and a standard one fails."""

from pathlib import Path

import pytest

from raftkv.classroom.answer import Answer, load
from raftkv.classroom.card import Card, text
from raftkv.classroom.exercise import Effort, lessons
from raftkv.classroom.grading.package import write_copy
from raftkv.classroom.script_check import checks_of
from raftkv.cli.main import main
from tests.classroom.answers import HERE

pytestmark = pytest.mark.slow

CLUSTER = lessons()[14]

WRONG = sorted((HERE / "wrong" / "twists").glob("*/*.py"))
RIGHT = sorted((HERE / "right" / "twists").glob("*/*.py"))


def check(twist: str, file: Path) -> Card | None:
    answer = load(file)
    assert isinstance(answer, Answer), answer
    return CLUSTER.twisted(twist).exercise.check(answer, Effort(explain=False))


@pytest.mark.parametrize("twist", CLUSTER.exercise.twists)
def test_the_solution_of_a_twist_passes(twist: str, tmp_path: Path) -> None:
    file = tmp_path / "answer.py"
    file.write_text(CLUSTER.twisted(twist).answer, encoding="utf-8")
    card = check(twist, file)
    assert card is None, text(card)


@pytest.mark.parametrize("twist", CLUSTER.exercise.twists)
def test_a_standard_core_fails_under_the_name_of_the_twist(twist: str) -> None:
    card = check(twist, CLUSTER.solution)
    assert card is not None and card.claim.name == twist
    assert card.claim.section.startswith("twist of §") and card.place.startswith("solution.py")


@pytest.mark.parametrize("file", RIGHT, ids=lambda file: f"{file.parent.name}-{file.stem}")
def test_another_right_implementation_of_a_twist_passes(file: Path) -> None:
    card = check(file.parent.name, file)
    assert card is None, text(card)


@pytest.mark.parametrize("file", WRONG, ids=lambda file: f"{file.parent.name}-{file.stem}")
def test_a_wrong_implementation_of_a_twist_fails(file: Path) -> None:
    card = check(file.parent.name, file)
    rule = file.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# breaks ")
    assert card is not None and card.claim.name == rule, card and text(card)


def test_the_standard_cases_still_run_under_a_twist() -> None:
    plain = {case.claim.name for case in checks_of(CLUSTER)["CHECK"].all_cases()}
    for twist in CLUSTER.exercise.twists:
        (check,) = checks_of(CLUSTER.twisted(twist)).values()
        # That case has a single voter, and the twist does not say what a lone witness does.
        left_out = {"committed_is_on_majority"} if twist == "witness" else set()
        assert plain - {case.claim.name for case in check.all_cases()} == left_out


def test_the_sandbox_copy_does_not_contain_the_twists_solutions(tmp_path: Path) -> None:
    write_copy(CLUSTER, tmp_path)
    copy = (tmp_path / "raftkv/classroom/exercises/ex14_cluster/twists.py").read_text(encoding="utf-8")
    for twist in CLUSTER.exercise.twists:
        _, _, changes = CLUSTER.twisted(twist).answer.partition("class MyRaft(MyRaft):")
        bodies = [line for line in changes.splitlines() if line.startswith(" " * 8) and '"""' not in line]
        assert bodies and not [line for line in bodies if line in copy]


def test_learn_remembers_and_checks_a_twist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["learn", "start", "14", "--twist", "nothing"]) == 2
    assert main(["learn", "start", "14", "--twist", "witness"]) == 0
    assert "## Your twist: witness\n\nStandard Raft (paper §5.2" in capsys.readouterr().out
    file = tmp_path / f"{CLUSTER.name}.py"
    file.write_text(CLUSTER.solution.read_text(encoding="utf-8"), encoding="utf-8")
    assert main(["learn", "check", "14"]) == 1
    assert capsys.readouterr().out.startswith("WRONG  witness  (twist of paper §5.2, thesis §3.4)")
    assert main(["learn", "show", "14"]) == 0
    capsys.readouterr()
    assert main(["learn", "solution", "14", "--give-up"]) == 0
    file.write_text(capsys.readouterr().out, encoding="utf-8")
    assert main(["learn", "check", "14"]) == 0
    assert "A complete Raft core (witness)" in capsys.readouterr().out
    assert main(["learn", "check", "14", "--twist", ""]) == 1, "a sole member must elect itself"
