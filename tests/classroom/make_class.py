"""Generates a fictional class with submissions: ``python -m tests.classroom.make_class DIR [--students N]``.

``DIR/roster.csv`` lists the students, and ``DIR/handed-in`` has a directory for each. Their files are drawn
from the model-written right and wrong answers of the tests; some are missing and some are hostile. The same
arguments produce the same class. To grade it::

    raftkv grade DIR/handed-in --roster DIR/roster.csv --salt S --out html
"""

import argparse
import csv
import re
from itertools import cycle, islice
from pathlib import Path
from random import Random

from raftkv.classroom.exercise import Lesson, lessons
from tests.classroom.hostile import HARM

HERE = Path(__file__).parent

NAMES = """\
Ada Berg, Ben Okafor, Carla Ruiz, David Klein, Elif Demir, Finn Larsen, Grace Kim, Hugo Blanc, Ines Costa,
Jan Novak, Kira Weiss, Liam Byrne, Maya Singh, Noor Haddad, Otto Lind, Pia Rossi, Quinn Moore, Rosa Vega,
Sami Laine, Tara Nair"""

EXERCISES = (0, 2, 4, 6, 13)

KINDS = {"right": 62, "wrong": 25, "missing": 8, "hostile": 5}
"""Percentage of each kind of answer."""

TAKEN = re.compile(r"import (solution|invariants)$", re.M)
"""Matches the imports of answers that work only outside the sandbox."""


def make_class(directory: Path, students: int, exercises: tuple[int, ...]) -> None:
    """Write the roster and the submissions."""
    names = [name.strip() for name in NAMES.split(",")]
    with (directory / "roster.csv").open("w", encoding="utf-8", newline="") as roster:
        rows = csv.writer(roster, lineterminator="\n")
        rows.writerow(["student", "name"])
        for number, name in enumerate(islice(cycle(names), students)):
            student = name.partition(" ")[0].lower() + (str(number // len(names)) if number >= 20 else "")
            rows.writerow([student, name])
            hand_in(directory / "handed-in" / student, exercises)


def hand_in(directory: Path, exercises: tuple[int, ...]) -> None:
    """Write one student's answers. The directory's name seeds the choice."""
    directory.mkdir(parents=True, exist_ok=True)
    for number in exercises:
        lesson, rng = lessons()[number], Random(f"{directory.name} {number}")
        kind = draw_kind(rng)
        if kind != "missing":
            (directory / f"{lesson.name}.py").write_text(answer(lesson, kind, rng), encoding="utf-8")


def kind_of(student: str, number: int) -> str:
    """Return the kind of answer that a student hands in for an exercise."""
    return draw_kind(Random(f"{student} {number}"))


def draw_kind(rng: Random) -> str:
    """Choose a kind of answer with the weights in ``KINDS``."""
    return rng.choices(list(KINDS), list(KINDS.values()))[0]


def answer(lesson: Lesson, kind: str, rng: Random) -> str:
    """Return the source of a random answer of this kind."""
    if kind == "hostile":
        attacks = [attack for attack in HARM.values() if "{" not in attack]
        return f"{rng.choice(attacks)}\n{lesson.solution.read_text(encoding='utf-8')}"
    files = sorted((HERE / kind / f"{lesson.number:02}").glob("*.py"))
    if kind == "right":
        files.append(lesson.solution)
    answers = [file.read_text(encoding="utf-8") for file in files]
    return rng.choice([one for one in answers if not TAKEN.search(one)])


def main() -> None:
    """Parse the command line and generate the class."""
    parser = argparse.ArgumentParser(prog="python -m tests.classroom.make_class", description=__doc__)
    parser.add_argument("directory", metavar="DIR", type=Path)
    parser.add_argument("--students", type=int, default=20, metavar="N")
    parser.add_argument("--exercise", type=int, action="append", metavar="N", help="may be repeated")
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    make_class(arguments.directory, arguments.students, tuple(arguments.exercise or EXERCISES))


if __name__ == "__main__":
    main()
