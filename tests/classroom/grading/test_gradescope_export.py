"""Gradescope's export is graded like any other download."""

import pytest
import yaml

from raftkv.classroom.grading.roster import read_class
from raftkv.errors import ConfigError
from tests.classroom.grading.submissions import is_undecided
from tests.classroom.grading.test_submissions import write

METADATA = """\
---
submission_11:
  :submitters:
  - :name: Anna Müller
    :sid: '0071'
    :email: anna@example.edu
  :created_at: !ruby/object:ActiveSupport::TimeWithZone
    utc: &1 2027-01-05 10:00:00.000000000 Z
    time: *1
  :results:
    output: !binary |-
      /w==
submission_12:
  :submitters:
  - :name: Bob Brown
    :sid: 72
    :email: private@example.org
  - :name: Cleo Clark
    :sid:
    :email: cleo@example.edu
"""


def export(top="assignment_5_export/", metadata=METADATA):
    files = {
        "submission_metadata.yml": metadata,
        "submission_11/ex02_vote.py": "A",
        "submission_12/ex02_vote.py": "B",
    }
    return {top + name: content for name, content in files.items()}


def answers(students):
    return {one.id: one.answers[2].source for one in students if 2 in one.answers}


@pytest.mark.parametrize("packed", [False, True])
@pytest.mark.parametrize("top", ["", "assignment_5_export/"])
def test_without_a_roster_the_submitters_are_the_class(tmp_path, top, packed):
    students, warnings, _, _ = read_class(*write(tmp_path, export(top), packed=packed))
    assert (answers(students), warnings) == ({"anna": "A", "private": "B", "cleo": "B"}, [])
    assert (students[0].name, students[0].row.fields["number"]) == ("Anna Müller", "0071")


def test_submitters_are_matched_by_address_number_or_login_but_not_by_chance(tmp_path):
    roster = "name,login,student id,email\nA. M.,am,1,anna@example.edu\nRobert Brown,rb,72,\n"
    roster += "Cleo Clark,cleo,3,\nPat Private,private,4,\n"
    students, *_ = read_class(*write(tmp_path, export(), roster))
    assert answers(students) == {"am": "A", "rb": "B", "cleo": "B"}


def test_a_submitter_who_matches_nobody_is_named_and_causes_no_zero(tmp_path):
    students, _, _, strays = read_class(
        *write(tmp_path, export(), "name,login\nAnna Müller,anna\nRobert B,rb\n")
    )
    assert any("Bob Brown is not graded" in line for line in strays)
    assert is_undecided(students[1], 2)


def test_a_submission_that_the_export_lacks_gets_no_grade(tmp_path):
    files = {name: text for name, text in export().items() if "submission_12" not in name}
    students, *_ = read_class(*write(tmp_path, files))
    assert [one.id for one in students if is_undecided(one, 2)] == ["private", "cleo"]


def test_a_students_own_metadata_is_only_another_file(tmp_path):
    students, *_ = read_class(*write(tmp_path, export("mallory/") | {"anna/ex02_vote.py": "real"}))
    assert [one.id for one in students] == ["anna", "mallory"] and answers(students)["anna"] == "real"


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize(
    ("before", "marks"),
    [
        ("submission_12:", "...\n"),
        ("submission_12:", "...\n---\n"),
        ("submission_12:", "---\n"),
        ("  :results:", "  :output: |+\n    ...\n\n...\n"),
    ],
)
def test_the_metadata_goes_on_after_the_end_of_a_document(tmp_path, before, marks, newline):
    metadata = f"{METADATA.replace(before, marks + before)}...\n".replace("\n", newline)
    students = read_class(*write(tmp_path, export(metadata=metadata))).students
    assert answers(students) == {"anna": "A", "private": "B", "cleo": "B"}


def test_the_metadata_is_read_without_libyaml(tmp_path, monkeypatch):
    for name in [name for name in vars(yaml) if name.startswith("C") and name.endswith("Loader")]:
        monkeypatch.delattr(yaml, name)
    assert len(read_class(*write(tmp_path, export())).students) == 3


def test_those_who_submitted_together_are_partners(tmp_path):
    assert [one.partners for one in read_class(*write(tmp_path, export())).students] == [
        [],
        ["cleo"],
        ["private"],
    ]


@pytest.mark.parametrize(
    "metadata",
    ["", "a: [", "submission_11:\n  :score: 1\n", "- 1\n", b"\0", "- " * 2000],
    ids=lambda text: text[:9],
)
def test_damaged_metadata_is_refused(tmp_path, metadata):
    with pytest.raises(ConfigError, match=r"(?s)submission_metadata\.yml.* again"):
        read_class(*write(tmp_path, export(metadata=metadata)))
