"""The students of a class with their answers: a roster joined with the submissions."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson, lessons
from raftkv.classroom.grading.gradescope_export import read_export
from raftkv.classroom.grading.matching import By, RosterIndex
from raftkv.classroom.grading.roster_file import Row, read_roster
from raftkv.classroom.grading.spreadsheet import write_csv
from raftkv.classroom.grading.submissions import (
    Choice,
    Handed,
    Owner,
    by_owner,
    choose_answers,
    listed,
    loose_owner,
    other_files,
)
from raftkv.classroom.grading.uploads import Parts, Upload, list_uploads
from raftkv.errors import ConfigError

WORK = (".py", ".ipynb", ".rar", ".7z", ".tar", ".gz", ".tgz")
"""A file with such an ending is reported if it belongs to no student."""

TEMPLATE_FILE = re.compile(r"(.*/)?(README(\.md|\.rst|\.txt)?|ex\d\d_\w+\.md)", re.I)
"""Path of a file that a kit's template repository has beside the stubs."""

MAY_BE_UNMATCHED = "a submission that matches nobody on the roster may be this student's"

MAY_BE_A_CLASSMATES = (
    "it lies in a directory that may be a classmate's; if it is this student's work, move it to their own"
)


class Decision(NamedTuple):
    """One ``line`` of the teacher's decisions. Without ``points``, those of the check stand."""

    points: float | None = None
    comment: str = ""
    line: int = 0


class Student(NamedTuple):
    """A student. ``id`` is unique in the class, and selects the hidden schedules together with the salt.

    ``folder`` is the directory in which the files were found. ``twist`` is the assigned twist
    (``Exercise.twists``). ``answers`` is keyed by exercise, and ``others`` lists files that are not named
    after one. ``doubt`` explains why a submission that may be theirs is not graded.
    """

    id: str
    name: str
    folder: Path
    twist: str = ""
    answers: Mapping[int, Choice] = {}
    others: Sequence[str] = ()
    doubt: str = ""
    row: Row = Row()
    decisions: Mapping[int, Decision] = {}

    def is_decided(self, exercise: int) -> bool:
        """Return whether the teacher has set the points of an exercise."""
        return self.decisions.get(exercise, Decision()).points is not None


class Class(NamedTuple):
    """The students, and warnings about the matching. ``single``: the files are one student's submission."""

    students: list[Student]
    warnings: list[str]
    single: bool = False


def read_class(source: Path, roster: Path | None, *, single: bool = False, name_absent: bool = True) -> Class:
    """Return the students in roster order, or sorted by name if there is no roster.

    Without a roster, each directory or name in a download is a student, unless answers are directly in
    ``source``. With ``name_absent``, a warning names the students who have no submission. Raises ConfigError
    if there are no students.
    """
    uploads = list_uploads(source)
    if not single and (export := read_export(uploads)):
        rows = export.roster() if roster is None else _checked(roster)
        found = _with_roster(source, list(export.filed_by_student(rows)), rows, name_absent=name_absent)
    elif roster is not None:
        found = _with_roster(source, uploads, _checked(roster), name_absent=name_absent)
    else:
        found = _one_student(source, uploads) if single else _without_roster(source, uploads)
    if not found.students:
        where = f"the roster {roster}" if roster else source
        raise ConfigError(f"there is nobody to grade in {where}")
    return found


def find_students(source: Path, roster: Path | None) -> list[Student]:
    """Return only the students of ``read_class``."""
    return read_class(source, roster).students


def _checked(roster: Path) -> list[Row]:
    """Read a roster. Raises ConfigError if it names an unknown twist."""
    rows = read_roster(roster)
    for row in rows:
        if (twist := row.fields.get("twist", "")) and twist.lower() not in all_twists():
            raise ConfigError(
                f"the roster {roster}: line {row.line} has a twist {twist!r}; "
                f"there are: {' '.join(all_twists())}"
            )
    return rows


def _student(row: Row, folder: Path, files: Sequence[Handed]) -> Student:
    twist = row.fields.get("twist", "").lower()
    return Student(row.id, row.name, folder, twist, choose_answers(files), list(other_files(files)), row=row)


def _one_student(source: Path, uploads: Sequence[Upload]) -> Class:
    name = source.resolve().name if source.is_dir() else source.stem
    student = _student(Row(name), source, [Handed(upload, upload.path) for upload in uploads])
    return Class([student], [], single=True)


def _without_roster(source: Path, uploads: Sequence[Upload]) -> Class:
    """Find the students from the names of the directories and files in ``source``.

    If answers lie directly in ``source``, and it is no download from Canvas or Moodle, it is one student's.
    """
    owners = by_owner(uploads, is_student=lambda name: False)
    if source.is_file() and len(owners) == 1:
        (only,) = owners
        if only.name and not only.system:  # a directory was zipped, so look inside it
            owners = by_owner(uploads, is_student=lambda name: False, parent=uploads[0].parts[:1])
    loose = [file for owner, files in owners.items() if not owner.name for file in files]
    has_loose_answers = any(file.upload.exercise is not None for file in loose)
    is_download = any(owner.system for owner in owners)
    if has_loose_answers and not is_download:
        found = _one_student(source, uploads)
        if inside := [owner.path for owner, files in owners.items() if owner.name and choose_answers(files)]:
            found.warnings.append(
                f"{source} is graded as one student, because answers lie directly in it; "
                f"if {listed(inside)} are students, pass --roster or move those answers away"
            )
        return found
    by_label = defaultdict[str, list[Owner]](list)  # one student may occur in several directories
    for owner in owners:
        if owner.name:
            by_label[owner.label].append(owner)
    students, warnings = [], list(_unowned(loose))
    for label, same_student in by_label.items():
        first = same_student[0]
        row = Row(label, first.name, {first.system: first.id}) if first.system else Row(label)
        files = _own_files({owner: owners[owner] for owner in same_student}, (), warnings)
        students.append(_student(row, source / first.path, files))
    return Class(students, warnings)


def _own_files(
    owners: Mapping[Owner, list[Handed]], suspects: Collection[Owner], warnings: list[str]
) -> list[Handed]:
    """Return the files of one student's directories, and add a warning for each that is left out.

    A directory beside the student's own may be a classmate's, and so may the parent of any of ``suspects``.
    Nothing in it competes with their answers. An answer that only a suspect has is for the teacher to decide.
    """
    kept = []
    for owner, files in owners.items():
        if owner in suspects:
            better = [other for other in owners if other not in suspects]
        else:
            better = [other for other in owners if other.parent in _above(owner.parent)]
        answers = choose_answers([file for one in better for file in owners[one]])
        answered = {number for number, choice in answers.items() if not choice.is_stub}
        for upload, name in files:
            if upload.exercise in answered:
                warnings.append(f"{upload.path} is not graded: {better[0].path} has an answer of its own")
            elif owner not in suspects:
                kept.append(Handed(upload, name))
            elif upload.exercise is not None:
                kept.append(Handed(upload._replace(problem=MAY_BE_A_CLASSMATES), name))
    return kept


def _above(directory: Parts) -> list[Parts]:
    return [directory[:depth] for depth in range(len(directory))]


def _suspects(students: Mapping[Owner, str], class_size: int) -> set[Owner]:
    """Return the owners whose parent may be a classmate's directory. ``students`` has the id of each owner.

    Such a parent lies among the students' own directories: at least as many as it holds, or half of the
    class. And some classmate has none there.
    """
    held = Counter(owner.parent for owner in students)
    own = defaultdict[Parts, set[str]](set)  # by directory: the students who have their own in it
    for owner, student in students.items():
        if not owner.system:
            own[owner.parent].add(student)
    return {
        owner
        for owner, student in students.items()
        for outer in _above(owner.parent)
        if len(own[outer]) >= min(held[owner.parent], class_size / 2)
        and len(own[outer]) + (student not in own[outer]) < class_size
    }


def _with_roster(source: Path, uploads: Sequence[Upload], rows: Sequence[Row], *, name_absent: bool) -> Class:
    """Give each student on the roster the files that match, and warn about every doubtful or missing one."""
    index = RosterIndex(rows)
    owners = by_owner(uploads, index.has)
    warnings = list(_unowned(_assign_loose_files(owners)))
    known = {row.id: row for row in rows}
    # These are keyed by the student's id.
    doubts: dict[str, str] = {}
    files = defaultdict[str, dict[Owner, list[Handed]]](dict)
    folders: dict[str, Path] = {}
    has_stray_work = bool(warnings)
    for owner, match in index.match(owners).items():
        if match.problem:
            warnings.append(f"{owner.path} is not graded: {match.problem}")
            doubts |= {
                row.id: f"a submission could not be matched to {row.id} for certain" for row in match.rows
            }
            has_stray_work |= _has_work(owners[owner])
            continue
        row = match.rows[0]
        files[row.id][owner] = owners[owner]
        folders[row.id] = source / owner.path
        if owner.system == "canvas" and owner.id.isdigit():  # the import into Canvas needs it
            known[row.id] = row._replace(fields={"canvas": owner.id, **row.fields})
        if match.by is By.NAME and not owner.system:
            warnings.append(f"{owner.path} is matched by name to {row.id} (line {row.line} of the roster)")
    parents = {owner.parent for owner in owners if not owner.system}
    if len(parents) > 1:
        nested = listed(sorted("/".join(parent) for parent in parents if parent))
        warnings.append(f"not on the roster, and read as directories of several students: {nested}")
    absent = [row.id for row in rows if row.id not in files and row.id not in doubts]
    if absent and name_absent:
        warnings.append(f"no submission was found for: {', '.join(absent)}")
    suspects = _suspects({owner: student for student, own in files.items() for owner in own}, len(rows))
    students = [
        _student(row, folders.get(row.id, source), _own_files(files[row.id], suspects, warnings))
        for row in known.values()
    ]
    if has_stray_work:
        doubts = dict.fromkeys(known, MAY_BE_UNMATCHED) | doubts
    return Class([one._replace(doubt=doubts.get(one.id, "")) for one in students], warnings)


def _has_work(files: Sequence[Handed]) -> bool:
    """Return whether files may be a student's work: an answer, or code or an archive under another name."""
    has_answer = any(not choice.is_stub for choice in choose_answers(files).values())
    return has_answer or any(_unowned([file for file in files if file.upload.exercise is None]))


def _assign_loose_files(owners: dict[Owner, list[Handed]]) -> list[Handed]:
    """Give each answer like ``anna_ex06_commit.py`` that lies in no student's directory to its student.

    ``owners`` lists such files under owners without a name. Those owners are removed, and the files that name
    no student are returned.
    """
    unassigned = []
    for nobody in [owner for owner in owners if not owner.name]:
        for file in owners.pop(nobody):
            if file.upload.exercise is not None and (owner := loose_owner(file, nobody.parent)).name:
                owners.setdefault(owner, []).append(file)
            else:
                unassigned.append(file)
    return unassigned


def _unowned(files: Sequence[Handed]) -> Iterator[str]:
    """Yield a warning for each file without an owner that may be somebody's work."""
    for upload, _ in files:
        if upload.exercise is not None or upload.path.lower().endswith(WORK):
            yield f"{upload.path} is not graded: it is not in a student's directory"


def file_warnings(student: Student, exercises: Collection[int]) -> Iterator[str]:
    """Yield a warning for each file of a student that is taken under another name, or may be lost."""
    stubs = []
    exercises = [number for number in exercises if not student.is_decided(number)]
    if student.decisions and not exercises:
        return
    for number in exercises:
        choice = student.answers.get(number, Choice())
        if choice.problem:
            yield f"{student.id}: exercise {number} is not graded: {choice.problem}"
        elif choice.note:
            yield f"{student.id}: {choice.note}"
        elif choice.is_stub:
            stubs.append(f"{lessons()[number].name}.py")
    added = [path for path in student.others if not TEMPLATE_FILE.fullmatch(path)]
    if stubs and added:
        lacks = f"only the untouched stub of {' and '.join(stubs)}"
        yield f"{student.id}: {lacks}; not named after an exercise: {listed(added)}"
    missing = [f"{lessons()[number].name}.py" for number in exercises if number not in student.answers]
    if student.others and (missing or not exercises):
        lacks = f"no {' or '.join(missing)}" if missing else "no answer"
        yield f"{student.id}: {lacks}; not named after an exercise: {listed(student.others)}"


def is_undecided(student: Student, exercise: int) -> bool:
    """Return whether the teacher must resolve unclear files before the student has a grade."""
    if student.is_decided(exercise):
        return False
    if choice := student.answers.get(exercise):
        return bool(choice.problem or (choice.is_stub and student.doubt))
    return bool(student.doubt or (student.others and not student.answers))


def has_answer(student: Student, exercises: Collection[int]) -> bool:
    """Return whether a student has handed in more than the stub for any of these, or has a decision."""
    handed_in = {number for number, choice in student.answers.items() if not choice.is_stub}
    return any(number in handed_in or student.is_decided(number) for number in exercises)


def read_submission(student: Student, lesson: Lesson) -> str:
    """Return what a student handed in for an exercise. Raises ValueError if there is nothing to grade.

    ``student.doubt`` is set if a submission may be this student's, but could not be matched for certain.
    """
    choice = student.answers.get(lesson.number)
    if choice is None and student.others and not student.doubt:
        raise ValueError(f"nothing was handed in as {lesson.name}.py; other files: {listed(student.others)}")
    if choice is None or (choice.is_stub and student.doubt):
        raise ValueError(student.doubt or "nothing was handed in")
    if choice.problem:
        raise ValueError(choice.problem)
    return choice.source


def all_twists() -> list[str]:
    """Return the names of all twists."""
    return [twist for lesson in lessons().values() for twist in lesson.exercise.twists]


def hand_out(students: Sequence[Student], salt: str) -> str:
    """Return a CSV roster that assigns the twists evenly. Students who have a twist keep it.

    A twist is a variant of exercise 14, in which one rule of Raft is changed.
    """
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
