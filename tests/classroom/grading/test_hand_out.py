"""Assigning twists in a roster, and grading by them."""

import csv
from collections import Counter
from pathlib import Path

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.formats import FORMATS
from raftkv.classroom.grading.judge import grade
from raftkv.classroom.grading.roster import Student, all_twists, find_students
from raftkv.classroom.grading.twists import hand_out, with_twists
from raftkv.cli.main import main
from raftkv.errors import ConfigError
from tests.classroom.grading.rosters import CANVAS, GERMAN_WORKSHEET, MOODLE_EXPORT, PLAIN, WORKSHEET
from tests.classroom.grading.submissions import PASSES, hand_in, without_sandbox

pytestmark = pytest.mark.slow

CLUSTER = lessons()[14]


def test_twists_are_assigned_evenly_and_deterministically(tmp_path: Path) -> None:
    students = [Student(f"s{number}", "", tmp_path) for number in range(22)]
    roster = hand_out(students, "salt")
    assert roster == hand_out(students, "salt") != hand_out(students, "pepper")
    count = Counter(row["twist"] for row in csv.DictReader(roster.splitlines()))
    assert sorted(count.values()) == [5, 5, 6, 6] and set(count) == set(all_twists())
    late = [Student("late", "", tmp_path), *(one._replace(twist="witness") for one in students[:3])]
    assert [row["twist"] for row in csv.DictReader(hand_out(late, "s").splitlines())][1:] == ["witness"] * 3


def students_of(roster):
    Path("class").mkdir(exist_ok=True)
    Path("roster.csv").write_text(roster, encoding="utf-8")
    return find_students(Path("class"), Path("roster.csv"))


def twists_of(roster, twists):
    Path("twists.csv").write_text(twists, encoding="utf-8")
    return [one.twist for one in with_twists(Path("twists.csv"), students_of(roster))]


ROSTERS = {
    "plain": PLAIN,
    "canvas": CANVAS,
    "worksheet": WORKSHEET,
    "another assignment's worksheet": GERMAN_WORKSHEET.replace("501", "502").replace('502,"B', '501,"B'),
    "export": MOODLE_EXPORT.replace("0071", "S01"),
}


@pytest.mark.parametrize("then", ROSTERS)
@pytest.mark.parametrize("now", ROSTERS)
def test_twists_find_their_students_on_a_later_roster(then, now):
    twists = hand_out(students_of(ROSTERS[then]), "salt")
    assert (
        twists_of(ROSTERS[now], twists) == [row["twist"] for row in csv.DictReader(twists.splitlines())][-2:]
    )


@pytest.mark.parametrize(
    ("roster", "twists", "found"),
    [
        ("login,name\nkim2,Kim Lee\n", "login,name,twist\nkim1,Kim Lee,witness\n", [""]),
        ("login,name\nkim1,Kim Lee\nkim2,Kim Lee\n", "name,twist\nKim Lee,witness\n", ["", ""]),
        ("login,name\nkim1,Kim Park\n", "login,name,twist\nKim1,Kim Lee,Witness\n", ["witness"]),
        ("login,student id\na,7\n", "login,id,student id,twist\nb,7,8,witness\n", [""]),
        ("name,email\nIda Fern,i@x.edu\n", "student,name,twist\nIda Fern_61,Ida Fern,witness\n", ["witness"]),
    ],
    ids=["a namesake has left", "namesakes", "a new name", "equal by chance", "from a download"],
)
def test_nobody_gets_the_twist_of_another_student(roster, twists, found):
    assert twists_of(roster, twists) == found


def test_a_file_without_twists_is_refused():
    with pytest.raises(ConfigError, match="has no twists"):
        twists_of(CANVAS, CANVAS)


def test_a_student_who_joins_later_is_named_and_then_gets_a_twist(capsys):
    hand_in(Path("class"), dict.fromkeys(["anna", "bert"], PASSES), "ex14_cluster.py")
    assert twists_of(CANVAS, "login,twist\nzoe,witness\nbert,witness\n") == ["", "witness"]
    command = ["grade", "class", "--roster", "roster.csv", "--twists", "twists.csv"]
    with without_sandbox():
        assert main([*command, "--into", "results"]) == 0
    assert capsys.readouterr().err.endswith("no twist was found in twists.csv: anna\n")
    assert "--twists twists.csv" in Path("results/command.txt").read_text(encoding="utf-8")
    assert main([*command, "--hand-out"]) == 0
    *_, anna, bert = csv.DictReader(capsys.readouterr().out.splitlines())
    assert anna["twist"] in set(all_twists()) - {"witness"} and bert["twist"] == "witness"


def test_an_import_from_the_roster_with_the_twists_warns_of_its_old_grades(capsys):
    students_of(hand_out(students_of(CANVAS), "salt"))
    hand_in(Path("class"), dict.fromkeys(["anna", "bert"], PASSES), "ex14_cluster.py")
    with without_sandbox():
        assert main(["grade", "class", "--roster=roster.csv", "--out=canvas", "--assignment=Raft"]) == 0
    assert "may have old grades" in capsys.readouterr().err


@pytest.mark.long
def test_a_class_is_graded_by_the_twists_in_its_roster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory, roster = tmp_path / "class", tmp_path / "roster.csv"
    copied = CLUSTER.solution.read_text(encoding="utf-8")
    answers = {"anna": CLUSTER.twisted("witness").answer, "bert": copied, "cleo": copied}
    for student, answer in answers.items():
        (directory / student).mkdir(parents=True)
        (directory / student / f"{CLUSTER.name}.py").write_text(answer, encoding="utf-8")
    roster.write_text("student,name,twist\nanna,Anna,witness\nbert,,terms_in_turn\ncleo\n", encoding="utf-8")
    students = find_students(directory, roster)
    grades = grade(students, [14], "salt")
    assert [(one.points, one.rule) for one in grades] == [(48, ""), (0, "terms_in_turn"), (48, "")]
    assert grades[1:2] == grade(students[1:2], [14], "salt")
    output = {
        name: form(grades, single=False)
        for name, form in FORMATS.items()
        if name not in ("review", "projector")
    }
    assert all("witness" in one and "terms_in_turn" in one for one in output.values())
    assert len(grades[0].questions) == 3
    assert "raftkv learn check 14 --twist terms_in_turn" in output["gradescope"]
    assert main(["grade", str(directory), "--roster", str(roster), "--salt", "s", "--hand-out"]) == 0
    assert capsys.readouterr().out.startswith(
        "student,name,twist\nanna,Anna,witness\nbert,,terms_in_turn\ncleo,,"
    )
    roster.write_text("student,twist\nanna,nothing\n", encoding="utf-8")
    assert main(["grade", str(directory), "--roster", str(roster)]) == 2
