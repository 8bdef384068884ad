"""Which student has which twist: a variant of exercise 14, in which one rule of Raft is changed."""

from collections import Counter
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path

from raftkv.classroom.grading.matching import RosterIndex
from raftkv.classroom.grading.roster import Student, all_twists, checked_roster
from raftkv.classroom.grading.spreadsheet import write_csv
from raftkv.errors import ConfigError


def with_twists(path: Path, students: Sequence[Student]) -> list[Student]:
    """Return the students with their twists from an earlier roster. Raises ConfigError."""
    rows = checked_roster(path)
    if not any("twist" in row.fields for row in rows):
        raise ConfigError(f"--twists {path} has no twists; pass the file that --hand-out has printed")
    index = RosterIndex(rows)
    candidates = {student.id: index.same_as(student.row) for student in students}
    claims = Counter(row.id for found in candidates.values() for row in found)
    twists = {
        student: found[0].fields.get("twist", "").lower()
        for student, found in candidates.items()
        if len(found) == 1 and claims[found[0].id] == 1
    }
    return [student._replace(twist=twists.get(student.id) or student.twist) for student in students]


def hand_out(students: Sequence[Student], salt: str) -> str:
    """Return a CSV roster that assigns the twists evenly. Students who have a twist keep it."""
    chosen = {student.id: student.twist for student in students if student.twist}
    count = Counter(chosen.values())
    twists = all_twists()
    # In an order that the salt shuffles, each of the others gets the twist that is rarest so far.
    for student in sorted(students, key=lambda one: sha256(f"{salt}\0{one.id}".encode()).digest()):
        if student.id not in chosen:
            chosen[student.id] = min(twists, key=count.__getitem__)
            count[chosen[student.id]] += 1
    header, columns, possible = students[0].row.layout
    if columns.keys() <= {"directory", "name", "twist"}:
        return write_csv(
            [["student", "name", "twist"], *([one.id, one.name, chosen[one.id]] for one in students)]
        )

    def with_twist(cells: Sequence[str], twist: str) -> list[str]:
        """Keep the roster's other columns: matching and the gradebook formats need them."""
        padded = (list(cells) + [""] * len(header))[: len(header)]
        column = columns.get("twist", len(header))  # a new last column, unless the roster has one
        return [*padded[:column], twist, *padded[column + 1 :]]

    rows = [with_twist(header, "twist")]
    if possible:  # Canvas' row of maximum points
        rows.append(with_twist(possible, ""))
    rows += [with_twist(student.row.cells, chosen[student.id]) for student in students]
    return write_csv(rows)
