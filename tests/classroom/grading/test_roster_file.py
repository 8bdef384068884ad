"""Rosters as people, Excel, Canvas and Moodle save them. All names are made up."""

import csv
from io import StringIO
from itertools import permutations

import pytest

from raftkv.classroom.grading.matching import RosterIndex
from raftkv.classroom.grading.roster import find_students
from raftkv.classroom.grading.roster_file import read_roster
from raftkv.classroom.grading.spreadsheet import read_csv, write_csv
from raftkv.classroom.grading.twists import hand_out
from raftkv.errors import ConfigError
from tests.classroom.grading.rosters import CANVAS, GERMAN_WORKSHEET, MOODLE_EXPORT, PLAIN, WORKSHEET

pytestmark = pytest.mark.slow


BOTH = [("anna", "Anna Müller"), ("bert", "Bert Brown")]

ROSTERS = {
    "plain": (PLAIN, BOTH),
    "reordered": ("Notes,FULL NAME,User name\nx,Anna Müller,anna\n,Bert Brown,bert\n", BOTH),
    "canvas": (CANVAS, [("anna", "Müller, Anna"), ("bert", "Brown, Bert")]),
    "canvas_split_names": (
        "LastName,FirstName,ID,SIS Login ID,Section\n    Points Possible,,,,\n"
        "Müller,Anna,1001,anna,A\nBrown,Bert,1002,bert,A\n",
        BOTH,
    ),
    "worksheet": (WORKSHEET, BOTH),
    "german_worksheet": (GERMAN_WORKSHEET, BOTH),
    "moodle_export": (MOODLE_EXPORT, BOTH),
    "unknown_mail_header": ("Name,Uni-Mail\nAnna Müller,anna@x.edu\nBert Brown,bert@x.edu\n", BOTH),
}


def read(tmp_path, content):
    (tmp_path / "roster.csv").write_bytes(content.encode() if isinstance(content, str) else content)
    return read_roster(tmp_path / "roster.csv")


def resaved(text, separator, top):
    out = StringIO()
    csv.writer(out, delimiter=separator).writerows([*top, *csv.reader(StringIO(text)), [], ["", ""]])
    return out.getvalue()


@pytest.mark.parametrize("kind", ROSTERS)
@pytest.mark.parametrize("separator", ",;\t|:")
def test_a_roster_is_read_in_any_encoding_and_below_title_rows(kind, separator, tmp_path):
    text, expected = ROSTERS[kind]
    for top in ([], [["CS 451, spring; section A"], ["Name", "Distributed systems"], []]):
        for encoding in ("utf-8", "utf-8-sig", "cp1252", "utf-16"):
            rows = read(tmp_path, resaved(text, separator, top).encode(encoding))
            assert [row[:2] for row in rows] == expected, (top, encoding)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("anna,Anna Müller\nbert,Bert Brown\n", BOTH),
        ("anna;Müller, Anna\nbert;Brown, Bert\n", [("anna", "Müller, Anna"), ("bert", "Brown, Bert")]),
        ("anna\nbert", [("anna", ""), ("bert", "")]),
        ("sep=;\nanna;Anna Müller\nbert;Bert Brown\n", BOTH),
        ("id,called\nanna,Anna Müller\nbert,Bert Brown\n", BOTH),
        ("id\nparticipant1\n", [("participant1", "")]),
        ("student\nanna,Anna Müller\nbert,Bert Brown\n", BOTH),
        ("Name;Vorname;Kennung\nMüller;Anna;anna\nBrown;Bert;bert\n", BOTH),
        ("Student,Login\nAnna Müller,anna\nBert Brown,bert\n", BOTH),
        ("Name\nMüller, Anna\n", [("Müller, Anna", "Müller, Anna")]),
        ("#,Login,Name\n1,anna,Anna Müller\n2,bert,Bert Brown\n", BOTH),
        ("Rank,Login,Name\n#1,anna,Anna Müller\n#2,bert,Bert Brown\n", BOTH),
        (f"{PLAIN}{PLAIN}", BOTH),
        (f"```csv\n{PLAIN}Total,2\n```\n", BOTH),
        (f"{WORKSHEET}2 participants\n", [*BOTH, ("2 participants", "")]),
        ("Section,ID,SIS Login ID,Student\n,,,Points Possible\nA,1,anna,Anna Müller\n", BOTH[:1]),
        ("Section,ID,SIS Login ID,Student\n,,,Points\xa0Possible\nA,1,anna,Anna Müller\n", BOTH[:1]),
        ("email\nkim@a.example\nkim@b.example\n", [("kim@a.example", ""), ("kim@b.example", "")]),
        ('student,name\nanna,"=""=x"""\n', [("anna", "=x")]),
    ],
)
def test_other_layouts(text, expected, tmp_path):
    assert [row[:2] for row in read(tmp_path, text)] == expected


@pytest.mark.parametrize(
    "rows",
    [
        ["anna,Anna A,student", "bert,Bert B,student", "carl,Carl C,student"],
        ["anna,Anna A,Student", "bert,Bert B,Tutor", "carl,Carl C,Teacher"],
        ["101,Anna,student", "102,Bert,tutor", "103,Carl,tutor"],
        ["anna,Anna A", "user,Ulla Ser", "carl,Carl C"],
        ["anna,Anna", "mail,Mai", "carl,Carl"],
        ["anna,Anna A,student", "user,Ulla Ser,student", "carl,Carl C,student"],
        ["anna,anna@x.edu", "user,user@x.edu"],
    ],
)
@pytest.mark.parametrize("separator", ",;\t")
def test_a_student_is_not_taken_for_the_header(rows, separator, tmp_path):
    for order in permutations(rows):
        found = read(tmp_path, "\n".join(order).replace(",", separator))
        assert [row.id for row in found] == [row.partition(",")[0] for row in order]


@pytest.mark.parametrize("text", ["anna\nuser\nbert", "anna\nbert\nuser"])
def test_a_login_that_is_a_header_word_does_not_hide_earlier_rows(text, tmp_path):
    assert [row.id for row in read(tmp_path, text)] == text.split()


@pytest.mark.parametrize("title", ["", "Distributed Systems\n", "Course,CS451\n"])
@pytest.mark.parametrize("header", ["login,Real Name", "Login,Study Group", "student,called", "user,remark"])
def test_a_header_with_one_known_column_is_still_a_header(title, header, tmp_path):
    rows = read(tmp_path, f"{title}{header}\nanna,Anna A\nbert,Bert B\n")
    assert [row.id for row in rows] == ["anna", "bert"]


@pytest.mark.parametrize(
    "text",
    [
        "Name,Uni-Mail\nAnna Adler,aa1@x.edu\nBert Brown,bb2@x.edu\n",
        "Student,Contact\nAnna Adler,aa1@x.edu\nBert Brown,bb2@x.edu\n",
        "Name,Tutor,Contact\nAnna Adler,t@x.edu,aa1@x.edu\nBert Brown,t@x.edu,bb2@x.edu\n",
        "Person,Uni-Mail\nAnna Adler,aa1@x.edu\nBert Brown,bb2@x.edu\n",
        "Anna Adler,aa1@x.edu\nBert Brown,bb2@x.edu\n",
        "Adler, Anna;aa1@x.edu\nBrown, Bert;bb2@x.edu\n",
        "Adler,Anna,aa1@x.edu\nBrown,Bert,bb2@x.edu\n",
        "101,Anna Adler,aa1@x.edu\n102,Bert Brown,bb2@x.edu\n",
        "101,aa1@x.edu,Anna Adler\n102,bb2@x.edu,Bert Brown\n",
        "aa1@x.edu,Anna Adler\nbb2@x.edu,Bert Brown\n",
    ],
)
def test_addresses_are_found_by_their_values(text, tmp_path):
    before = read(tmp_path, text)
    after = read(tmp_path, hand_out(find_students(tmp_path, tmp_path / "roster.csv"), "salt"))
    assert len(before) == 2 and [row[:2] for row in after] == [row[:2] for row in before]
    for index in map(RosterIndex, (before, after)):
        assert all(map(index.has, ["aa1", "bb2@x.edu", "Anna Adler"]))
        assert not index.has("t")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("student,name\nanna,Anna A\n\nanna,Anna B\n", "lines 2 and 4 both have 'anna'"),
        ("name\nKim Lee\nKim Lee\n", "lines 2 and 3 both have 'Kim Lee'"),
        ('student,name\nanna,"Anna\nbert,Bert\n', "line 2: a closing quote is missing"),
        ("name,login\nMüller, Anna,anna\n", "line 2 has more cells than the header"),
        (b"PK\x03\x04\x14\0", "save or export it as CSV"),
        (b"\x81\0\x8d\0\0\0\x01", "line 1: this is binary data"),
        pytest.param(b"x" * 10_000_001, "larger than 10 MB", id="large"),
    ],
)
def test_a_roster_that_cannot_be_understood_is_refused_with_the_cause(content, cause, tmp_path):
    with pytest.raises(ConfigError, match=f"roster.csv: .*{cause}"):
        read(tmp_path, content)


@pytest.mark.parametrize(
    "name", ["=1+1", "@SUM(1)", "+1", "-1+1", "\t=1", " =1", "x;=1+1", 'x;"=1"', "x\r=1"]
)
@pytest.mark.parametrize("separator", ",;\t")
def test_no_text_becomes_a_formula_whichever_separator_a_spreadsheet_expects(name, separator):
    rows = csv.reader(StringIO(write_csv([["anna", name, 4]])), delimiter=separator)
    assert [cell for row in rows for cell in row if cell.strip().startswith(tuple("=+-@"))] == []


@pytest.mark.parametrize("name", ["=1+1", "x;=1", "O'Neil", "'t Hart", "Anna-Lena", "'=1"])
def test_written_text_is_read_back_unchanged(name):
    assert read_csv(write_csv([[name]]), ",")[0].cells == [name]


@pytest.mark.parametrize("kind", ROSTERS)
def test_handing_out_twists_keeps_all_that_identifies_a_student(kind, tmp_path):
    before = read(tmp_path, ROSTERS[kind][0])
    text = hand_out(find_students(tmp_path, tmp_path / "roster.csv"), "salt")
    after = read(tmp_path, text)
    for old, new in zip(before, after, strict=True):
        assert new[:2] == old[:2] and new.fields == {**old.fields, "twist": new.fields["twist"]}
    assert hand_out(find_students(tmp_path, tmp_path / "roster.csv"), "pepper") == text


def test_sid_is_a_column_and_also_a_login(tmp_path):
    (ida,) = read(tmp_path, "First Name,Last Name,SID,Email\nIda,Fern,440071,ida@example.org\n")
    assert (ida.id, ida.fields["number"]) == ("ida", "440071")
    for text in ("sid\nanna\n", "sid,Sid\nanna,Anna\n", "student\nsid\nanna\n"):
        assert [row.id for row in read(tmp_path, text)] == ["sid", "anna"]
