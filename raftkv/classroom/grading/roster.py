"""The students of a class with their answers: a roster joined with the submissions."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson, lessons
from raftkv.classroom.grading.gradescope_export import read_export
from raftkv.classroom.grading.matching import By, RosterIndex
from raftkv.classroom.grading.returns import Address, address_of
from raftkv.classroom.grading.roster_file import Row, read_roster
from raftkv.classroom.grading.submissions import (
    Choice,
    Handed,
    Owner,
    by_owner,
    canvas_uploads,
    choose_answers,
    listed,
    loose_owner,
    other_files,
)
from raftkv.classroom.grading.uploads import Parts, Upload, list_uploads
from raftkv.errors import ConfigError

WORK = (".py", ".py.txt", ".ipynb", ".rar", ".7z", ".tar", ".gz", ".tgz", ".bz2", ".xz")
"""A file with such an ending may hold an answer, whatever its name."""

TEMPLATE_FILE = re.compile(r"(.*/)?(README(\.md|\.rst|\.txt)?|ex\d\d_\w+\.md)", re.I)
"""Path of a file that a kit's template repository has beside the stubs."""

SUBMITTED = re.compile(r"Submitted|Zur Bewertung abgegeben|Remis|Enviado")
"""The start of a status in Moodle's worksheet, in the languages of its headers."""

LATE = re.compile(r"\b(late|später|verspätet|retard|después|retraso)\b")
"""A word in that status."""

MAY_BE_A_CLASSMATES = (
    "it lies in a directory that may be a classmate's; if it is this student's work, move it to their own"
)


class Decision(NamedTuple):
    """One ``line`` of the teacher's decisions. Without ``points``, those of the check stand.

    ``keep``: an import leaves the student out. ``is_for_class``: the line names no student, but all.
    """

    points: float | None = None
    comment: str = ""
    line: int = 0
    keep: bool = False
    is_for_class: bool = False


class Student(NamedTuple):
    """A student. ``id`` is unique in the class, and selects the hidden schedules together with the salt.

    ``folder`` is the directory in which the files were found. ``twist`` is the assigned twist
    (``Exercise.twists``). ``answers`` is keyed by exercise, and ``others`` lists files that are not named
    after one.
    """

    id: str
    name: str
    folder: Path
    twist: str = ""
    answers: Mapping[int, Choice] = {}
    others: Sequence[str] = ()
    unclaimed: Sequence[str] = ()
    """Files that may hold a further answer. For the teacher only, because they may be a classmate's."""
    row: Row = Row()
    decisions: Mapping[int | None, Decision] = {}
    """By exercise. The decision that names none is under None, and its points are for what is missing."""
    partners: Sequence[str] = ()
    """The ids of the other members of the student's group."""
    address: Address | None = None
    """The address of the student's feedback, if they have submitted to Canvas or Moodle."""

    def decision(self, exercise: int | None) -> Decision:
        """Return the teacher's decision, or an empty one."""
        return self.decisions.get(exercise, Decision())

    def is_decided(self, exercise: int | None) -> bool:
        """Return whether the teacher has set the points of an exercise."""
        return self.decision(exercise).points is not None

    def lacks(self, exercise: int) -> bool:
        """Return whether an exercise has neither the teacher's points, nor a file other than its stub."""
        return not self.is_decided(exercise) and self.answers.get(exercise, Choice(is_stub=True)).is_stub

    @property
    def keeps_grade(self) -> bool:
        """Whether the teacher has decided that the grade in Canvas or Moodle stands."""
        return any(decision.keep for decision in self.decisions.values())


class Class(NamedTuple):
    """The students, and warnings about the matching. ``single``: the files are one student's submission.

    ``strays`` describes each submission that is not graded, because it belongs to no student for certain.
    """

    students: list[Student]
    warnings: list[str]
    single: bool = False
    strays: Sequence[str] = ()


def read_class(source: Path, roster: Path | None, *, single: bool = False) -> Class:
    """Return the students in roster order, or sorted by name if there is no roster.

    Without a roster, each directory or name in a download is a student, unless answers are directly in
    ``source``. Raises ConfigError if there are no students.
    """
    uploads = list_uploads(source)
    if not single and (export := read_export(uploads)):
        rows = export.roster() if roster is None else checked_roster(roster)
        directories = export.directories(rows)
        found = _with_roster(source, list(export.filed_by_student(directories)), rows, directories.values())
    elif roster is not None:
        found = _with_roster(source, uploads, checked_roster(roster))
    else:
        found = _one_student(source, uploads) if single else _without_roster(source, uploads)
    if not found.students:
        where = f"the roster {roster}" if roster else source
        raise ConfigError(f"there is nobody to grade in {where}")
    return found


def find_students(source: Path, roster: Path | None) -> list[Student]:
    """Return only the students of ``read_class``."""
    return read_class(source, roster).students


def checked_roster(roster: Path) -> list[Row]:
    """Read a roster. Raises ConfigError if it names an unknown twist."""
    rows = read_roster(roster)
    for row in rows:
        if (twist := row.fields.get("twist", "")) and twist.lower() not in all_twists():
            raise ConfigError(
                f"the roster {roster}: line {row.line} has a twist {twist!r}; "
                f"there are: {' '.join(all_twists())}"
            )
    return rows


def _student(row: Row, folder: Path, files: Sequence[Handed], rivals: Sequence[str] = ()) -> Student:
    """Return the student who has these files. ``rivals`` are further submissions that may be theirs."""
    answers, status = choose_answers(files), row.in_worksheet("status")
    if LATE.search(status):
        answers = {number: one._replace(is_late=not one.is_stub) for number, one in answers.items()}
    if all(choice.is_stub for choice in answers.values()):
        unclaimed = [path for path in other_files(files) if not TEMPLATE_FILE.fullmatch(path)]
    else:
        unclaimed = list(other_files(file for file in files if _may_hold_answer(file.upload)))
    unclaimed += rivals
    if not (files or rivals) and SUBMITTED.match(status):
        unclaimed.append("a submission that Moodle's worksheet lists, and the download lacks")
    twist = row.fields.get("twist", "").lower()
    return Student(row.id, row.name, folder, twist, answers, list(other_files(files)), unclaimed, row)


def _may_hold_answer(upload: Upload) -> bool:
    return upload.exercise is not None or bool(upload.problem) or upload.path.lower().endswith(WORK)


def _one_student(source: Path, uploads: Sequence[Upload]) -> Class:
    name = source.resolve().name if source.is_dir() else source.stem
    student = _student(Row(name), source, [Handed(upload, upload.path) for upload in uploads])
    return Class([student], [], single=True)


def _without_roster(source: Path, uploads: Sequence[Upload]) -> Class:
    """Find the students from the names of the directories and files in ``source``.

    If answers lie directly in ``source``, it is one student's, unless it is a download from Canvas or Moodle,
    or several of its directories have answers too.
    """
    owners = by_owner(uploads, is_student=lambda name: False)
    if source.is_file() and len(owners) == 1:
        (only,) = owners
        if only.name and not only.system:  # a directory was zipped, so look inside it
            owners = by_owner(uploads, is_student=lambda name: False, parent=uploads[0].parts[:1])
    loose = [file for owner, files in owners.items() if not owner.name for file in files]
    has_loose_answers = any(file.upload.exercise is not None for file in loose)
    is_download = any(owner.system for owner in owners)
    inside = [owner.path for owner, files in owners.items() if owner.name and choose_answers(files)]
    if has_loose_answers and not is_download and len(inside) < 2:
        found = _one_student(source, uploads)
        if inside:
            found.warnings.append(
                f"{source} is graded as one student, because answers lie directly in it; "
                f"if {inside[0]} is a student, pass --roster or move those answers away"
            )
        return found
    by_label = defaultdict[str, list[Owner]](list)  # one student may occur in several directories
    for owner in owners:
        if owner.name:
            by_label[owner.label].append(owner)
    students, warnings = [], list[str]()
    files = {label: {owner: owners[owner] for owner in same} for label, same in by_label.items()}
    for label, (first, *_) in by_label.items():
        row = Row(label, first.name, {first.system: first.id}) if first.system else Row(label)
        students.append(_student(row, source / first.path, _own_files(files[label], (), warnings)))
    students = _with_partners_and_addresses(students, files, owners)
    return Class(students, warnings, strays=list(_unowned(loose)))


def _with_partners_and_addresses(
    students: Sequence[Student],
    files: Mapping[str, Mapping[Owner, list[Handed]]],
    owners: Mapping[Owner, list[Handed]],
    groups: Iterable[Sequence[str]] = (),
) -> list[Student]:
    """Add each student's partners, and the address of their feedback.

    ``files`` is keyed by the student's id, and ``owners`` also has the submissions that match nobody.
    ``groups`` are Gradescope's. In Canvas, a group shares a file id. Moodle's worksheet names the group.
    """
    uploaders = defaultdict[int, set[str]](set)
    for owner, own in owners.items():
        is_numbered = owner.system == "moodle" and owner.id
        for number in [int(owner.id)] if is_numbered else canvas_uploads(owner, own):
            uploaders[number].add(owner.label)
    shared = {number for number, labels in uploaders.items() if len(labels) > 1}
    members = defaultdict[int | str, list[str]](list)
    for student in students:
        if group := student.row.in_worksheet("group"):
            members[group].append(student.id)
        for owner, own in files[student.id].items():
            for upload in canvas_uploads(owner, own):
                members[upload].append(student.id)
    partners = defaultdict[str, set[str]](set)
    for ids in (*groups, *members.values()):
        for member in ids:
            partners[member].update(other for other in ids if other != member)
    return [
        one._replace(partners=sorted(partners[one.id]), address=address_of(one.row, files[one.id], shared))
        for one in students
    ]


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


def _with_roster(
    source: Path, uploads: Sequence[Upload], rows: Sequence[Row], groups: Iterable[Sequence[str]] = ()
) -> Class:
    """Give each student on the roster the files that match. ``groups`` names those who submitted together."""
    index = RosterIndex(rows)
    owners = by_owner(uploads, index.has)
    strays, warnings = list(_unowned(_assign_loose_files(owners))), []
    known = {row.id: row for row in rows}
    # These are keyed by the student's id.
    rivals = defaultdict[str, list[str]](list)
    files: dict[str, dict[Owner, list[Handed]]] = {student: {} for student in known}
    folders: dict[str, Path] = {}
    for owner, match in index.match(owners).items():
        if match.problem:
            strays.append(f"{owner.path} is not graded: {match.problem}")
            for row in match.rows:
                rivals[row.id].append(owner.path)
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
    suspects = _suspects({owner: student for student, own in files.items() for owner in own}, len(rows))
    students = []
    for student, row in known.items():
        own = _own_files(files[student], suspects, warnings)
        students.append(_student(row, folders.get(student, source), own, rivals[student]))
        # A classmate may have chosen a suspect's name, so no feedback goes there.
        files[student] = {owner: some for owner, some in files[student].items() if owner not in suspects}
    ids = [[found[0].id for found in map(index.find, names) if len(found) == 1] for names in groups]
    return Class(_with_partners_and_addresses(students, files, owners, ids), warnings, strays=strays)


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
        if _may_hold_answer(upload):
            yield f"{upload.path} is not graded: it is not in a student's directory"


def file_warnings(student: Student, exercises: Collection[int]) -> Iterator[str]:
    """Yield a warning for each file of a student that is taken under another name, or may be lost."""
    stubs = []
    exercises = [number for number in exercises if not student.is_decided(number)]
    if student.keeps_grade or (student.decisions and not exercises):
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


def read_submission(student: Student, lesson: Lesson) -> str:
    """Return what a student handed in for an exercise. Raises ValueError if there is nothing to grade."""
    choice = student.answers.get(lesson.number)
    if choice is None:
        others = f"; other files: {listed(student.others)}" if student.others else ""
        raise ValueError(f"no answer was found as {lesson.name}.py{others}")
    if choice.problem:
        raise ValueError(choice.problem)
    return choice.source


def all_twists() -> list[str]:
    """Return the names of all twists."""
    return [twist for lesson in lessons().values() for twist in lesson.exercise.twists]
