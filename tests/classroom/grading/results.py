"""Runs ``raftkv grade --into`` on exercises 2 and 3, and reads its results. Each exercise has 4 points."""

import csv
import re
from contextlib import chdir, redirect_stderr, redirect_stdout
from io import BytesIO, StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from zipfile import ZipFile

from raftkv.classroom.exercise import lessons
from raftkv.cli.main import main
from tests.classroom.grading.submissions import without_sandbox
from tests.classroom.grading.test_submissions import write

SECOND, THIRD = (f"{lessons()[number].name}.py" for number in (2, 3))


class Results(NamedTuple):
    """All files by name, and the warnings."""

    files: dict[str, bytes]
    warnings: str

    def text(self, name):
        return self.files[name].decode()

    def rows(self, name):
        return list(csv.DictReader(StringIO(self.text(name))))

    @property
    def points(self):
        """The cells of each exercise and of the total, by student."""
        columns = ("exercise 2", "exercise 3", "points")
        return {row["student"]: tuple(map(row.get, columns)) for row in self.rows("grades.csv")}

    @property
    def imported(self):
        """The grade in the import, by login."""
        if "canvas.csv" in self.files:
            return {row["SIS Login ID"]: row["Raft (7)"] for row in self.rows("canvas.csv")[1:]}
        return {row["Email address"].partition("@")[0]: row["Grade"] for row in self.rows("moodle.csv")}

    @property
    def cases(self):
        return [(row["student"], row["exercise"]) for row in self.rows("open-cases.csv")]

    @property
    def returned(self):
        """The text in each file of the archive, by the number of the user or participant who gets it."""
        texts = {}
        with ZipFile(BytesIO(self.files.get("feedback.zip", EMPTY_ZIP))) as archive:
            for name in archive.namelist():
                data, number = archive.read(name), int(re.search(r"_(\d+)_", name)[1])
                assert number not in texts
                texts[number] = (
                    ZipFile(BytesIO(data)).read("feedback.txt") if name.endswith(".zip") else data
                ).decode()
        return texts


EMPTY_ZIP = b"PK\5\6" + bytes(18)


def graded(files, roster, *flags, decisions="", packed=False, twists=""):
    """Grade a class. ``decisions`` are rows without their header."""
    with TemporaryDirectory() as directory, chdir(directory), without_sandbox():
        Path("class").mkdir()
        source, roster = write(Path(), files, roster, packed=packed)
        Path("decisions.csv").write_text(f"student,exercise,points,comment\n{decisions}", encoding="utf-8")
        Path("twists.csv").write_text(twists, encoding="utf-8")
        words = [str(source), "--exercise=2,3", "--points=2-3=4", "--decisions=decisions.csv", "--into=out"]
        words += [f"--roster={roster}"] * bool(roster) + ["--twists=twists.csv"] * bool(twists)
        with redirect_stdout(StringIO()), redirect_stderr(StringIO()) as errors:
            assert main(["grade", *words, "--assignment=Raft", *flags]) == 0, errors.getvalue()
        found = [file for file in Path("out").rglob("*") if file.is_file()]
        return Results(
            {file.relative_to("out").as_posix(): file.read_bytes() for file in found}, errors.getvalue()
        )


def gradebook(students, maximum=8):
    """Return Canvas' export for the logins and their grades. Ids start at 1001, and all are called Doe."""
    rows = ["Student,ID,SIS Login ID,Section,Raft (7)", f"Points Possible,,,,{maximum}"]
    for number, (login, grade) in enumerate(students.items(), 1001):
        rows.append(f'"Doe, {login.title()}",{number},{login},A,{grade}')
    return "\n".join(rows)


def worksheet(students, *, status="", group=None):
    """Return Moodle's worksheet for the logins and their grades. Participants start at 501."""
    rows = ["Identifier,Full name,Email address,Status,Grade,Maximum Grade" + ",Group" * bool(group)]
    for number, (login, grade) in enumerate(students.items(), 501):
        last = f",{group}" if group else ""
        rows.append(
            f"Participant {number},{login.title()} Doe,{login}@example.edu,{status},{grade},8.00{last}"
        )
    return "\n".join(rows)
