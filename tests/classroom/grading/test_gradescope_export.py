"""Gradescope's export is graded like any other download."""

import pytest

from raftkv.classroom.grading.roster import is_undecided, read_class
from raftkv.errors import ConfigError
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
    students, warnings, _ = read_class(*write(tmp_path, export(top), packed=packed))
    assert (answers(students), warnings) == ({"anna": "A", "private": "B", "cleo": "B"}, [])
    assert (students[0].name, students[0].row.fields["number"]) == ("Anna Müller", "0071")


def test_submitters_are_matched_by_address_number_or_login_but_not_by_chance(tmp_path):
    roster = "name,login,student id,email\nA. M.,am,1,anna@example.edu\nRobert Brown,rb,72,\n"
    roster += "Cleo Clark,cleo,3,\nPat Private,private,4,\n"
    students, _, _ = read_class(*write(tmp_path, export(), roster))
    assert answers(students) == {"am": "A", "rb": "B", "cleo": "B"}


def test_a_submitter_who_matches_nobody_is_named_and_causes_no_zero(tmp_path):
    students, warnings, _ = read_class(
        *write(tmp_path, export(), "name,login\nAnna Müller,anna\nRobert B,rb\n")
    )
    assert any("Bob Brown is not graded" in line for line in warnings)
    assert is_undecided(students[1], 2)


def test_a_submission_that_the_export_lacks_gets_no_grade(tmp_path):
    files = {name: text for name, text in export().items() if "submission_12" not in name}
    students, _, _ = read_class(*write(tmp_path, files))
    assert [one.id for one in students if is_undecided(one, 2)] == ["private", "cleo"]


def test_a_students_own_metadata_is_only_another_file(tmp_path):
    students, _, _ = read_class(*write(tmp_path, export("mallory/") | {"anna/ex02_vote.py": "real"}))
    assert [one.id for one in students] == ["anna", "mallory"] and answers(students)["anna"] == "real"


@pytest.mark.parametrize("metadata", ["", "a: [", "submission_11:\n  :score: 1\n", "- 1\n", b"\0"])
def test_damaged_metadata_is_refused(tmp_path, metadata):
    with pytest.raises(ConfigError, match=r"(?s)submission_metadata\.yml.* again"):
        read_class(*write(tmp_path, export(metadata=metadata)))
