"""Groups uploads by the student that they come from, and picks each student's answers.

The names in bulk downloads:

- Canvas: ``NAME[_LATE]_USERID_FILEID_FILE``, where NAME is the sortable name in lower case without
  punctuation. With anonymous grading: ``[LATE_]anon_CODE_FILEID_FILE``.
- Moodle: ``NAME_PARTICIPANT_assignsubmission_file[_]/FILE``, or with ``_`` in place of the ``/``.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from raftkv.classroom.exercise import Lesson, lessons
from raftkv.classroom.grading.uploads import Parts, Upload, split_name

CANVAS = re.compile(
    r"(?P<name>[^ .]*?)_(?:(?i:late)_)?(?P<id>\d+|(?<=anon_)[A-Za-z0-9]{5})_"
    r"(?:(?P<upload>\d+)_(?P<file>.+)|(?:text|link)\.html)"
)

MOODLE = re.compile(r"(?P<name>.+?)_(?:(?P<id>\d+)_)?assignsubmission_[a-z]+_?(?P<file>.*)")

OWN_FILES = re.compile(
    r"learn\.json|learn-report\.md|ex\d\d_\w+\.(html|py\.old(\.\d+)?)|Thumbs\.db|desktop\.ini"
)
"""Files that ``raftkv learn`` and file managers leave behind."""

MAX_LISTED = 5
"""Names in one message; the others are counted."""


class Owner(NamedTuple):
    """The student that a file name points to. ``system`` is "canvas", "moodle" or "", and gave the ``id``.

    ``parent``: the directory or archive that holds the class. ``name`` is empty if nobody is named.
    """

    parent: Parts
    name: str
    system: str = ""
    id: str = ""

    @property
    def label(self) -> str:
        """The start of the file names, which is unique within a download."""
        return f"{self.name}_{self.id}" if self.id else self.name

    @property
    def path(self) -> str:
        """The label with its parent, for messages."""
        return "/".join((*self.parent, self.label))


class Handed(NamedTuple):
    """An upload, and its path within the student's own submission."""

    upload: Upload
    name: str


class Choice(NamedTuple):
    """A student's answer to one exercise, or the ``problem`` that keeps it from being graded."""

    source: str = ""
    problem: str = ""
    note: str = ""
    is_stub: bool = False
    is_late: bool = False


def by_owner(
    uploads: Sequence[Upload], is_student: Callable[[str], bool], parent: Parts = ()
) -> dict[Owner, list[Handed]]:
    """Group uploads by their first path component below ``parent``. ``is_student`` tests a directory name.

    A directory that is no student's but holds several submissions is searched in the same way.
    """
    depth = len(parent)
    groups = defaultdict[str, list[Upload]](list)
    for upload in uploads:
        if len(upload.parts) > depth:
            groups[upload.parts[depth]].append(upload)
    owners = defaultdict[Owner, list[Handed]](list)
    for top, group in groups.items():
        owner, file = _owner(top, group, parent)
        # A directory such as nils-late is a student's too, who may have put anything into it.
        is_named = any(map(is_student, (owner.name, *re.findall(r"[^\W\d_]{2,}", owner.name))))
        is_unknown = not (owner.system or file or is_named)
        if is_unknown and _is_class(group, is_student, depth, alone=len(groups) == 1):
            owners.update(by_owner(group, is_student, (*parent, top)))
            continue
        for upload in group:
            own_parts = (file, *upload.parts[depth + 1 :])  # ``file`` is "" for a student's directory
            owners[owner].append(Handed(upload, "/".join(filter(None, own_parts))))
    return owners


def _owner(top: str, group: Sequence[Upload], parent: Parts) -> tuple[Owner, str]:
    """Return the owner of a file or directory, and the name that the student gave to it, if any.

    ``top`` is its name in the directory ``parent``, and ``group`` has the uploads at or below it. A plain
    file whose name is not from Canvas or Moodle gets an owner without a name.
    """
    is_zip = top.lower().endswith(".zip")
    is_file = all(upload.parts == (*parent, top) and not upload.is_directory for upload in group)
    if found := MOODLE.fullmatch(top):
        return Owner(parent, found["name"], "moodle", found["id"] or ""), found["file"]
    starts_like_answer = re.match(r"(?i)ex\d", top)
    if (is_file or is_zip) and not starts_like_answer and (found := CANVAS.fullmatch(top)):
        return Owner(parent, found["name"], "canvas", found["id"]), found["file"] or top
    if is_zip:
        return Owner(parent, top[: -len(".zip")]), ""
    if is_file:
        return Owner(parent, name=""), top
    return Owner(parent, name=top), ""


def _is_class(group: Sequence[Upload], is_student: Callable[[str], bool], depth: int, *, alone: bool) -> bool:
    """Return whether a directory or archive holds several submissions, like an unpacked download.

    It does if its answers are named as Canvas or Moodle names them, or if any belongs to a known student.
    ``depth`` is its position in the uploads' paths, and ``alone`` says that nothing lies beside it.
    """
    parent = group[0].parts[: depth + 1]
    inside = defaultdict[str, list[Upload]](list)  # the answers, by their next path component
    for upload in group:
        if upload.exercise is not None and upload.parts != parent:
            inside[upload.parts[depth + 1]].append(upload)
    owners = set()
    for top, answers in inside.items():
        owner, _file = _owner(top, answers, parent)
        owners.add(owner)
    downloaded = [owner for owner in owners if owner.system]
    if len(owners) == len(downloaded) == 1:
        # One student's own file may look like one from Canvas: cs_451_2025_ex06_commit.py.
        return alone or downloaded[0].system == "moodle"
    return len(downloaded) > 1 or any(is_student(owner.name) for owner in owners)


def canvas_uploads(owner: Owner, files: Iterable[Handed]) -> dict[int, re.Match[str]]:
    """Return the names that Canvas gave to an owner's files, by file id. A student chose any deeper name."""
    names = [file.upload.parts[len(owner.parent)] for file in files if owner.system == "canvas"]
    return {int(found["upload"]): found for found in map(CANVAS.fullmatch, names) if found and found["file"]}


def loose_owner(file: Handed, parent: Parts) -> Owner:
    """Return the owner of a file that lies beside the students' directories: ``anna_ex06_commit.py``."""
    _exercise, rest_of_name = split_name(file.name)
    return Owner(parent, rest_of_name)


def choose_answers(files: Sequence[Handed]) -> dict[int, Choice]:
    """Return the answer to each exercise that a file is named after."""
    candidates = defaultdict[int, list[Handed]](list)
    for file in files:
        if file.upload.exercise is not None:
            candidates[file.upload.exercise].append(file)
    choices = {}
    for number, some in candidates.items():
        lesson = lessons()[number]
        if answers := [one for one in some if not _is_stub(one.upload.source, lesson)]:
            is_late = any(_is_marked_late(part) for one in answers for part in one.upload.parts)
            choices[number] = _choose(f"{lesson.name}.py", answers)._replace(is_late=is_late)
        else:
            choices[number] = Choice(some[0].upload.source, is_stub=True)
    return choices


def _is_stub(source: str, lesson: Lesson) -> bool:
    """Return whether a file is an exercise's stub, apart from white space and the first line.

    That line names commands, so it differs between ``learn start``, the browser and a kit.
    """

    def words(text: str) -> list[str]:
        return " ".join(text.strip().splitlines()[1:]).split()

    return words(source) == words(lesson.stub.read_text(encoding="utf-8"))


def _choose(expected: str, files: Sequence[Handed]) -> Choice:
    """Pick the file with the expected name, or any if all are equal. Never guess between different ones."""
    has_right_name = any(_given_name(one) == expected for one in files)
    answers = [one for one in files if not (has_right_name and _is_test_or_notes(one, expected))]
    # In a download the expected name may be the older upload: the site renames the newer one.
    exact = [one for one in answers if one.name == expected == one.upload.parts[-1]]
    if exact:
        exact += filter(_is_in_moodle_folder, answers)
    # Files with exactly the expected name win. Only the winners must agree with each other.
    chosen, *rivals = exact or answers

    def differs(file: Handed) -> bool:
        return (file.upload.source, file.upload.problem) != (chosen.upload.source, chosen.upload.problem)

    differing = [file for file in files if differs(file)]
    if any(differs(file) for file in rivals):
        return Choice(problem=f"different files could be {expected}: {listed(_paths(answers))}; keep one")
    if chosen.upload.problem:
        return Choice(problem=f"{chosen.upload.path}: {chosen.upload.problem}")
    note = "" if has_right_name else f"{chosen.upload.path} is taken as {expected}"
    if differing:
        note = f"{chosen.upload.path} is used; different and not graded: {listed(_paths(differing))}"
    return Choice(chosen.upload.source, note=note)


def _is_marked_late(name: str) -> bool:
    """Return whether a file or an archive has Canvas' mark of a late submission."""
    found = CANVAS.fullmatch(name)
    return bool(found and re.search(r"(?i)_late_$|^late_anon_$", name[: found.start("id")]))


def _is_test_or_notes(file: Handed, expected: str) -> bool:
    """Return whether a file only accompanies the answer. ``ex06_commit_v2.py`` may be a newer answer."""
    name = _given_name(file).lower()
    _exercise, rest_of_name = split_name(name)
    words = set(re.findall(r"[^\W\d_]+", rest_of_name))
    if not words:  # at most the number of a copy
        return False
    imports_answer = re.search(rf"\b(from|import) {expected.removesuffix('.py')}\b", file.upload.source)
    return ".py" not in name or bool(imports_answer or words & {"test", "tests", "notes"})


def _given_name(file: Handed) -> str:
    """Return a file's name without its directory, and without the number that Canvas gives a resubmission."""
    found = CANVAS.fullmatch(file.upload.parts[-1])
    if found and found["file"] == file.name:
        return re.sub(r"-\d+\.py$", ".py", file.name)
    return file.name.rpartition("/")[2]


def _is_in_moodle_folder(file: Handed) -> bool:
    """Return whether a file is directly in a student's folder from Moodle, and so an upload of its own."""
    return "/" not in file.name and any(map(MOODLE.fullmatch, file.upload.parts[-2:-1]))


def other_files(files: Iterable[Handed]) -> Iterator[str]:
    """Yield the paths of the files that are not named after an exercise, each with its problem."""
    for upload, _ in files:
        if upload.exercise is not None:
            continue
        if upload.problem:
            yield f"{upload.path} ({upload.problem})"
        elif not upload.is_directory and not OWN_FILES.fullmatch(upload.parts[-1]):
            yield upload.path


def _paths(files: Iterable[Handed]) -> list[str]:
    return [one.upload.path for one in files]


def listed(names: Sequence[str]) -> str:
    """Return the first names of a list, and how many more there are."""
    more = len(names) - MAX_LISTED
    return ", ".join(names[:MAX_LISTED]) + (f" and {more} more" if more > 0 else "")
