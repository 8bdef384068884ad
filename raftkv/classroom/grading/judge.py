"""Grades submissions: each gets its own hidden schedules, and each exercise is right or not.

A rule that holds in nine cases of ten loses data in the tenth, so there are no points for nearly. The
points of an exercise are its minutes, divided by ten.
"""

import os
import signal
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FrameType
from typing import NamedTuple

from raftkv.classroom.answer import Endless
from raftkv.classroom.exercise import Lesson, Submission, lessons
from raftkv.classroom.grading.far import SPEAKS
from raftkv.classroom.grading.likeness import Likeness, likenesses
from raftkv.classroom.grading.package import write_copy
from raftkv.classroom.grading.questions import RUN_SECONDS, Examiner, Question, mixed
from raftkv.classroom.grading.roster import Student, read_submission
from raftkv.classroom.grading.scripts import Task, first_failure
from raftkv.classroom.grading.structure import Structure
from raftkv.classroom.grading.supervisor import Box
from raftkv.classroom.script import Broken, Failure, Found
from raftkv.classroom.script_check import ScriptCheck, checks_of

JUDGE_SECONDS = 120.0
"""Of computing in this process for one check; a hundred times of what a sound answer needs."""

MOST_SEED = 1 << 31

HIDDEN = 2
"""How many times as many random schedules as in ``raftkv learn check``: here nobody waits for them."""


class Grade(NamedTuple):
    """What a student gets for an exercise, of ``most`` points; if it is not all, why.

    ``rule`` and ``section``: what was broken ("" where nothing was played). ``seed``: shows it again with
    ``raftkv learn check N --seed SEED``; None if any check does.

    For the teacher alone: ``questions`` to who was right, and ``likenesses`` to other answers. Both change no
    points.
    """

    student: Student
    exercise: int
    title: str
    points: int
    most: int
    rule: str = ""
    section: str = ""
    why: str = ""
    place: str = ""
    seed: int | None = None
    questions: tuple[Question, ...] = ()
    likenesses: tuple[Likeness, ...] = ()


class Seen(NamedTuple):
    """What was found wrong with a submission, or None; its fingerprints; and what to ask who was right."""

    found: Found | None
    structure: Structure
    questions: tuple[Question, ...] = ()


def can_be_graded() -> list[int]:
    """Return the numbers of the exercises that ``grade`` can judge."""
    return [number for number, lesson in lessons().items() if checks_of(lesson) or lesson.exercise.examine]


def points_of(lesson: Lesson) -> int:
    """Return the points for a right answer."""
    return lesson.exercise.minutes // 10


def grade(students: Sequence[Student], exercises: Sequence[int], salt: str, jobs: int = 0) -> list[Grade]:
    """Grade all students in these exercises: student by student, in order.

    The same salt, names, files and version give the same grades. ``jobs``: how many are judged at a time
    (0: one a processor).
    """
    with TemporaryDirectory(prefix="raftkv-grade-") as folder:
        copies = Path(folder)
        for number in exercises:
            lesson = lessons()[number]
            write_copy(lesson, copies / lesson.name)
        pairs = list(product(students, exercises))
        with ProcessPoolExecutor(jobs or os.cpu_count()) as pool:
            seen = list(
                pool.map(_grade, *zip(*pairs, strict=True), [copies] * len(pairs), [salt] * len(pairs))
            )
    alike = {number: _likenesses(number, seen) for number in exercises}
    return [one._replace(likenesses=tuple(alike[one.exercise][one.student.id])) for one, _ in seen]


def _likenesses(exercise: int, seen: Sequence[tuple[Grade, Structure]]) -> dict[str, list[Likeness]]:
    """Return by student whom they are like; of two, the first one has it."""
    answers = {one.student.id: structure for one, structure in seen if one.exercise == exercise}
    found = defaultdict[str, list[Likeness]](list)
    for one in likenesses(lessons()[exercise], answers):
        found[one.student].append(one)
    return found


def _grade(student: Student, exercise: int, copies: Path, salt: str) -> tuple[Grade, Structure]:
    lesson = lessons()[exercise].twisted(student.twist)
    most = points_of(lesson)
    grade = Grade(student, exercise, lesson.exercise.title, 0, most)
    try:
        source = read_submission(student, lesson)
    except ValueError as error:
        return grade._replace(why=f"{error}."), {}
    found, structure, questions = _look(lesson, student, source, copies / lesson.name, salt)
    if found is None:
        return grade._replace(points=most, questions=questions), structure
    claim, detail, place, _ = found.failure
    why = f"{claim.text} Here: {detail}"
    wrong = grade._replace(rule=claim.name, section=claim.section, why=why, place=place, seed=found.seed)
    return wrong, structure


def _look(lesson: Lesson, student: Student, source: str, package: Path, salt: str) -> Seen:
    """Put a submission to all that there is."""
    file = f"{lesson.name}.py"
    if (examine := lesson.exercise.examine) is not None:
        seed = _first_seed(salt, student.id, lesson.name)
        with Box(package) as box:
            box.begin(lesson.name, "Witness", Task(file, source, (), ()))
            found = _judged(lambda: examine(Submission(file, source, seed, box.question)))
            return Seen(found, box.structure)
    structure, asked = Structure(), list[list[Question]]()
    for name, check in checks_of(lesson).items():
        first = _first_seed(salt, student.id, lesson.name, name)
        task = Task(file, source, check.all_cases(), tuple(range(first, first + HIDDEN * check.seeds)))
        with Box(package) as box:
            box.begin(lesson.name, name, task)
            structure = box.structure
            if (found := _judged(partial(first_failure, check, box, task))) is not None:
                return Seen(found, structure)
            asked.append(_ask_back(lesson, check, task, box))
    return Seen(None, structure, mixed(asked))


def _ask_back(lesson: Lesson, check: ScriptCheck, task: Task, box: Box) -> list[Question]:
    """Return questions on what was right; none, if what the box tells makes no sense."""
    box.seconds = RUN_SECONDS
    try:
        return Examiner(lesson, check, task.seeds, box.question).questions()
    except Exception:  # noqa: BLE001 (a box may say anything; the points are given)
        return []


def _first_seed(*words: str) -> int:
    """Return where a student's schedules begin: nobody knows without the salt, and nobody has another's."""
    digest = sha256("\0".join(words).encode()).digest()
    return int.from_bytes(digest[:8], "big") % MOST_SEED


def _judged(judge: Callable[[], Found | None]) -> Found | None:
    """Return what is found, whatever a box leads to."""
    try:
        with _no_endless_judging():
            return judge()
    except KeyboardInterrupt:
        raise
    except Broken as error:
        return Found(Failure(error.claim, f"{error}.", error.place, ()))
    except BaseException as error:  # noqa: BLE001 (a box may say anything, so that anything may be raised)
        return Found(Failure(SPEAKS, f"that leads to {type(error).__name__}.", "", ()))


@contextmanager
def _no_endless_judging() -> Iterator[None]:
    """Give up on answers that keep the rules busy for too long; whoever does that is wrong."""

    def give_up(signum: int, frame: FrameType | None) -> None:
        raise Endless("the answers lead to no end")

    before = signal.signal(signal.SIGPROF, give_up)
    signal.setitimer(signal.ITIMER_PROF, JUDGE_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)
