"""Points come only from a check or a decision: what becomes of answers that are not found."""

import json

import pytest

from raftkv.classroom.exercise import lessons
from tests.classroom.grading.results import SECOND, THIRD, gradebook, graded, worksheet
from tests.classroom.grading.submissions import PASSES

STUB = lessons()[3].stub.read_text(encoding="utf-8")

ANNA = {f"anna/{SECOND}": PASSES, f"anna/{THIRD}": PASSES}
HALF = {f"bert/{SECOND}": PASSES}
WHOLE = HALF | {f"bert/{THIRD}": PASSES}


def bert(files, old_grade="", decisions=""):
    """Grade a class in which Anna has everything right."""
    return graded(
        ANNA | files, gradebook({"anna": "", "bert": old_grade}), "--out=canvas", decisions=decisions
    )


@pytest.mark.parametrize(
    "files",
    [{}, {f"bert/{THIRD}": STUB, "bert/README.md": ""}, {"bert/ex00_tape.py": PASSES}],
    ids=["nothing", "a stub", "another week"],
)
def test_no_output_grades_a_student_without_an_answer(files):
    results = bert(files)
    assert (results.points["bert"], results.imported) == (("", "", ""), {"anna": "8"})
    assert results.cases == [("bert", "")]
    assert '"score"' not in json.dumps(json.loads(results.text("gradescope.json"))["bert"])
    assert 'name="bert" tests="2" failures="0" errors="2"' in results.text("junit.xml")
    assert "? of 8" in results.text("class.html") and "<p>None.</p>" in results.text("projector.html")
    assert "0 of" not in results.text("feedback/bert.txt")
    (warning,) = [line for line in results.warnings.splitlines() if "no grade" in line]
    assert "for: bert;" in warning and "out of the total" in warning
    assert "Late Policies" in warning and "*,,0" in warning


@pytest.mark.parametrize("third", [{}, {f"bert/{THIRD}": STUB}, {"bert/report.pdf": ""}])
def test_a_missing_answer_beside_another_counts_0_and_is_listed(third):
    results = bert(HALF | third)
    assert (results.points["bert"], results.imported["bert"]) == (("4", "0", "4"), "4")
    assert results.cases == [("bert", "")] and "counts 0 for: bert (exercise 3)" in results.warnings


def test_a_missing_answer_does_not_count_0_beside_one_that_cannot_be_read():
    results = bert({f"bert/{SECOND}": "#" * 200_000})
    assert results.points["bert"] == ("", "", "") and results.cases == [("bert", ""), ("bert", "2")]


@pytest.mark.parametrize("decisions", ["", "bert,,0", "*,,0", "bert,2,3"])
@pytest.mark.parametrize("old_grade", ["8.00", "EX"])
def test_a_sum_with_a_missing_answer_replaces_no_better_grade(old_grade, decisions):
    results = bert(HALF, old_grade, decisions)
    assert results.imported == {"anna": "8"} and f"bert ({old_grade}, not " in results.warnings
    assert results.text("feedback/bert.txt").startswith(f"Doe, Bert (bert): your grade stays {old_grade}\n")


@pytest.mark.parametrize(("old_grade", "decisions"), [("2.00", ""), ("4.00", ""), ("8.00", "bert,3,0")])
def test_such_a_sum_raises_a_grade_and_a_decision_for_its_exercise_lowers_one(old_grade, decisions):
    assert bert(HALF, old_grade, decisions).imported["bert"] == "4"


@pytest.mark.parametrize("decisions", ["", "*,,0"])
@pytest.mark.parametrize("other", ["bert/part2.py", "bert/part2.ipynb", "bert/rest.zip", f"BERT/{THIRD}"])
@pytest.mark.parametrize("stub", [{}, {f"bert/{THIRD}": STUB}])
def test_a_missing_answer_that_may_be_in_another_file_has_no_grade(stub, other, decisions):
    results = bert(HALF | stub | {other: PASSES}, decisions=decisions)
    assert (results.points["bert"], results.imported) == (("4", "", ""), {"anna": "8"})
    assert ("bert", "3") in results.cases and "bert has no grade for exercise 3" in results.warnings


def test_another_file_beside_all_answers_is_no_case():
    results = bert(WHOLE | {"bert/helper.py": ""})
    assert (results.imported["bert"], results.cases, results.warnings) == ("8", [], "")


@pytest.mark.parametrize("decisions", ["", "*,,0"])
@pytest.mark.parametrize(
    "stray", [f"Bob/{THIRD}", f"bertt/{THIRD}", THIRD, "answers.rar", f"doezoe_1050_1_{THIRD}"]
)
@pytest.mark.parametrize("files", [{}, HALF], ids=["absent", "half"])
def test_a_submission_that_matches_nobody_is_one_case_and_changes_nothing(files, stray, decisions):
    before, after = (bert(files | more, decisions=decisions) for more in ({}, {stray: PASSES}))
    assert (after.points, after.imported, after.cases) == (
        before.points,
        before.imported,
        [("", ""), *before.cases],
    )
    assert after.text("feedback/bert.txt") == before.text("feedback/bert.txt")


def test_a_loose_answer_changes_nothing_in_a_class_without_a_roster():
    results = graded(ANNA | WHOLE | {SECOND: "wrong"}, None)
    assert (results.points, results.cases) == (graded(ANNA | WHOLE, None).points, [("", "")])


@pytest.mark.parametrize("decisions", ["bert,,0", "*,,0"])
@pytest.mark.parametrize(("files", "grade"), [({}, "0"), (HALF, "4"), (WHOLE, "8")])
def test_a_zero_without_an_exercise_does_not_override_a_later_answer(files, grade, decisions):
    results = bert(files, decisions=decisions)
    assert (results.imported, results.cases) == ({"anna": "8", "bert": grade}, [])
    assert ("as 0, for: bert" in results.warnings) == (decisions == "*,,0" and not files)
    assert ("0 for: bert (exercise 3)" in results.warnings) == (decisions == "*,,0" and files == HALF)


def test_a_students_own_zero_covers_an_unclaimed_file_which_is_still_named():
    results = bert(HALF | {"bert/part2.py": ""}, decisions="bert,,0")
    assert results.imported["bert"] == "4" and "bert/part2.py" in results.warnings


def test_the_comment_of_the_zero_for_all_goes_only_to_those_who_lack_an_answer():
    results = bert({}, decisions="*,,0,Come and see me.")
    assert ["Come and see me." in results.text(f"feedback/{one}.txt") for one in ("anna", "bert")] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    ("status", "grade"),
    [("Submitted for grading", ""), ("Zur Bewertung abgegeben", ""), ("No submission", "0")],
)
def test_the_zero_for_all_spares_a_student_whose_submission_the_download_lacks(status, grade):
    results = graded(
        ANNA, worksheet({"anna": "", "bert": ""}, status=status), "--out=moodle", decisions="*,,0"
    )
    assert results.imported.get("bert", "") == grade and results.cases == [("bert", "")] * (not grade)


@pytest.mark.parametrize("row", ["bert,,keep", "bert,3,Keep", "bert,,keep\n*,,0"])
@pytest.mark.parametrize("files", [{}, HALF, HALF | {f"bert/{THIRD}": "wrong"}, {"bert/work.py": ""}])
def test_keep_leaves_a_student_out_of_the_import_and_closes_their_cases(files, row):
    results = bert(files, "7.00", row)
    assert (results.imported, results.cases, results.warnings) == ({"anna": "8"}, [], "")
    assert results.text("feedback/bert.txt").startswith("Doe, Bert (bert): your grade stays 7.00\n")


@pytest.mark.parametrize(("old_grade", "named"), [("7.00", "7.00"), ("", "no grade")])
def test_keep_is_named_if_it_costs_a_student_points(old_grade, named):
    assert f"bert ({named}, not 8)" in bert(WHOLE, old_grade, "bert,,keep").warnings


def test_open_cases_that_are_not_filled_in_change_nothing():
    files = {f"Zoe/{SECOND}": "", f"doebert_LATE_1002_1_{SECOND}": PASSES, "dora/work.py": ""}
    roster = gradebook(dict.fromkeys(["anna", "bert", "cleo", "dora"], ""))
    first = graded(files, roster)
    assert first.cases == [
        ("", ""),
        ("anna", ""),
        ("bert", ""),
        ("bert", "2"),
        ("cleo", ""),
        ("dora", "2"),
        ("dora", "3"),
    ]
    assert graded(files, roster, decisions=first.text("open-cases.csv").partition("\n")[2]) == first


@pytest.mark.parametrize(
    ("status", "is_late"),
    [
        ("Submitted for grading - 1 day 2 hours late", True),
        ("Zur Bewertung abgegeben - 5 Minuten später", True),
        ("Remis pour évaluation - En retard de 2 heures", True),
        ("Enviado para calificar - 1 día después", True),
        ("Submitted for grading - Extension granted until: 4 January 2027", False),
    ],
)
def test_an_answer_that_moodle_marks_as_late_is_an_open_case(status, is_late):
    results = graded(ANNA, worksheet({"anna": ""}, status=status))
    assert results.cases == [("anna", "2"), ("anna", "3")] * is_late
    assert ("marked as late: anna" in results.warnings, results.points["anna"][-1]) == (is_late, "8")


def test_the_columns_of_a_worksheet_mean_nothing_in_another_roster():
    roster = "student,name,status,group\nanna,,late enrolment,Monday\nbert,,Submitted,Monday\n"
    results = graded(ANNA, roster, decisions="anna,2,1\n*,,0")
    assert (results.points["bert"][-1], results.cases) == ("0", []) and "in a group" not in results.warnings


GROUPS = {
    "canvas": (
        {f"doe{one}_{number}_5_{SECOND}": PASSES for one, number in (("anna", 1001), ("bert", 1002))},
        gradebook({"anna": "", "bert": "", "cleo": ""}),
    ),
    "moodle": (ANNA | WHOLE, worksheet({"anna": "", "bert": ""}, group="Team A")),
    "gradescope": (
        {
            f"submission_1/{SECOND}": PASSES,
            "submission_metadata.yml": "submission_1:\n  :submitters:\n"
            "  - :name: Anna Doe\n  - :name: Bert Doe\n",
        },
        gradebook({"anna": "", "bert": "", "cleo": ""}),
    ),
}


@pytest.mark.parametrize("site", GROUPS)
def test_a_decision_for_one_member_of_a_group_names_the_others(site):
    warning = "line 2 of --decisions is only for anna, who is in a group with bert;"
    assert warning in graded(*GROUPS[site], decisions="anna,2,1").warnings
    results = graded(*GROUPS[site], decisions="anna,2,1\nbert,2,")
    assert "in a group with" not in results.warnings and results.points["bert"][0] == "4"
