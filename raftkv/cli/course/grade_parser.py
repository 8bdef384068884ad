"""The arguments of ``raftkv grade``."""

from typing import Any

from raftkv.cli.words import Later, verb


def add_grade(verbs: Any) -> None:
    """Add the verb."""
    grade = verb(
        verbs, "grade", "give points for exercises that a class handed in", Later("course.grade.run")
    )
    grade.add_argument(
        "folder",
        metavar="DIR",
        help="directory or zip archive: a directory for each student, a bulk download from Canvas or Moodle, "
        "or one student's answers",
    )
    students = grade.add_mutually_exclusive_group()
    students.add_argument(
        "--roster",
        metavar="FILE",
        help="the students, as CSV: your own list, or an export of Canvas or Moodle",
    )
    students.add_argument(
        "--single", action="store_true", help="DIR is one student's submission, whatever its subdirectories"
    )
    grade.add_argument(
        "--hand-out",
        action="store_true",
        help="print a roster that gives each a twist of exercise 14, and end",
    )
    grade.add_argument(
        "--salt", default="", metavar="S", help="your secret, which chooses the hidden schedules"
    )
    grade.add_argument(
        "--out",
        choices=("gradescope", "classroom", "junit", "csv", "html", "review", "canvas", "moodle"),
        default="csv",
        help="the form of the result (default: csv)",
    )
    grade.add_argument(
        "--assignment",
        default="raftkv",
        metavar="TITLE",
        help="the gradebook column that --out canvas and --out moodle fill (default: raftkv)",
    )
    grade.add_argument(
        "--scale",
        action="store_true",
        help="convert the points to the assignment's maximum in Canvas or Moodle",
    )
    grade.add_argument(
        "--into", metavar="FOLDER", help="write files in all forms there too; to grade takes its time"
    )
    grade.add_argument(
        "--exercise",
        type=int,
        action="append",
        default=[],
        metavar="N",
        help="grade this one, also if nobody handed it in; may be repeated (default: all that somebody did)",
    )
