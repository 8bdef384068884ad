"""``feedback.zip`` hands each student their own feedback, and nobody else's."""

from io import BytesIO
from zipfile import ZipFile

import pytest

from tests.classroom.grading.results import SECOND, THIRD, gradebook, graded, worksheet
from tests.classroom.grading.submissions import PASSES
from tests.classroom.grading.test_submissions import zipped

CLASS = {"anna": "", "bert": ""}

CANVAS_BERT = {f"doebert_1002_20_{SECOND}": PASSES}
MOODLE_BERT = {f"Bert Doe_502_assignsubmission_file/{SECOND}": PASSES}

BOTH = zipped({SECOND: PASSES, THIRD: "wrong"})


@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("wrapper", ["", "week 1/"])
@pytest.mark.parametrize(
    ("files", "name"),
    [
        ({f"doeanna_1001_10_{SECOND}": PASSES}, "doeanna_1001_10_feedback.txt"),
        ({"doeanna_LATE_1001_10_Work.ZIP": BOTH}, "doeanna_LATE_1001_10_feedback.zip"),
        ({f"doeanna_1001_9_{SECOND}": "", f"doeanna_1001_10_{THIRD}": ""}, "doeanna_1001_10_feedback.txt"),
        ({f"doeanna_1001_10_{SECOND}": "", "doeanna_1001_11_notes.pdf": ""}, "doeanna_1001_10_feedback.txt"),
        ({"doeanna_1001_10_a.zip": zipped(CANVAS_BERT)}, "doeanna_1001_10_feedback.zip"),
        (
            {f"Anna Doe_501_assignsubmission_file_/{SECOND}": ""},
            "Anna Doe_501_assignsubmission_file/feedback.txt",
        ),
        (
            {f"Anna Doe_501_assignsubmission_file_{SECOND}": ""},
            "Anna Doe_501_assignsubmission_file/feedback.txt",
        ),
        (
            {"Anna Doe_501_assignsubmission_file/a.zip": zipped(MOODLE_BERT)},
            "Anna Doe_501_assignsubmission_file/feedback.txt",
        ),
    ],
)
def test_the_names_come_from_the_download(files, name, wrapper, packed):
    roster, bert = (worksheet(CLASS), MOODLE_BERT) if "/" in name else (gradebook(CLASS), CANVAS_BERT)
    files = {wrapper + path: content for path, content in (files | bert).items()}
    results = graded(files, roster, decisions="anna,2,,quince\nbert,,,medlar", packed=packed)
    assert ZipFile(BytesIO(results.files["feedback.zip"])).namelist()[0] == name
    anna, bert = results.returned.values()
    assert [anna, bert] == [results.text(f"feedback/{one}.txt") for one in CLASS]
    assert "quince" in anna and "medlar" in bert and "feedback.zip" not in results.warnings


@pytest.mark.parametrize(
    ("files", "roster", "reason"),
    [
        ({f"doeanna_1001_10_{SECOND}": "", f"doezoe_1050_10_{SECOND}": ""}, gradebook(CLASS), "whole group"),
        ({f"annadoeandcleo_1001_10_{SECOND}": ""}, gradebook(CLASS), "that of a group"),
        (
            {f"{name} Doe_501_assignsubmission_file/{SECOND}": "" for name in ("Anna", "Zoe")},
            worksheet(CLASS),
            "the same number",
        ),
        ({"doeanna_1001_10_work.pdf": ""}, gradebook(CLASS), "not text"),
        ({"doeanna_1001_text.html": ""}, gradebook(CLASS), "not text"),
        ({f"anna/{SECOND}": ""}, gradebook(CLASS), "no file in their name"),
        ({f"Anna Doe_777_assignsubmission_file/{SECOND}": ""}, worksheet(CLASS), "participant number"),
        ({f"Anna Doe_assignsubmission_file/{SECOND}": ""}, worksheet(CLASS), "participant number"),
        (
            {f"{week}/Anna Doe_{week}01_assignsubmission_file/{SECOND}": "" for week in "56"},
            worksheet(CLASS),
            "several numbers",
        ),
    ],
)
def test_feedback_in_doubt_is_left_out_and_named(files, roster, reason):
    results = graded(files | (MOODLE_BERT if "Participant" in roster else CANVAS_BERT), roster)
    (text,) = results.returned.values()
    (warning,) = [line for line in results.warnings.splitlines() if "feedback.zip" in line]
    assert "(bert)" in text and "no feedback for anna, because" in warning and reason in warning


def test_a_participants_number_is_not_used_in_a_group_assignment():
    results = graded(MOODLE_BERT, worksheet(CLASS, group="Team A"))
    assert "feedback.zip" not in results.files and "no feedback for bert," in results.warnings


def test_a_name_that_a_classmate_may_have_chosen_gets_no_feedback():
    files = {f"{one}/{SECOND}": "" for one in ("bert", "cleo", "unknown/Anna Doe_777_assignsubmission_file")}
    assert graded(files, "student,name\nanna,Anna Doe\nbert,\ncleo,\nnils,\n").returned == {}


def test_directories_of_students_get_no_archive_and_no_warning():
    results = graded({"anna/work.zip": BOTH}, None)
    assert "feedback.zip" not in results.files and results.warnings == ""


def test_a_download_needs_no_roster():
    assert list(graded(CANVAS_BERT, None).returned) == [1002]


@pytest.mark.parametrize(
    ("maximum", "flags", "lines"),
    [
        (8, [], ["Doe, Anna (anna): 4 of 8 points", ""]),
        (20, ["--scale"], ["Doe, Anna (anna): 10 of 20 points", "The exercises below give 4 of 8 points."]),
        (20, [], ["Doe, Anna (anna): 4 of 20 points", "The exercises below give 4 of 8 points."]),
    ],
)
def test_the_feedback_names_the_grade_in_the_import(maximum, flags, lines):
    results = graded({"doeanna_1001_10_work.zip": BOTH}, gradebook(CLASS, maximum), "--out=canvas", *flags)
    assert results.returned[1001].splitlines()[:2] == lines
    assert f": {results.imported['anna']} of" in lines[0]
