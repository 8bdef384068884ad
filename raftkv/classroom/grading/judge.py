"""Grades submissions. Each student gets their own hidden schedules, and each exercise is pass or fail.

An implementation that is right nine times in ten still loses data, so the only partial credit, which is
optional, is for whole stages. By default, an exercise is worth one point per ten minutes of its estimated
time.

Points come only from a checked file or from the teacher's decision. That no file was found does not show that
none was handed in: the download may be old or incomplete, or the file may have another name. So a missing
answer counts 0 only beside an exercise that has points, and only if nothing of the student's is unclaimed.
"""

import gc
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from hashlib import sha256
from itertools import groupby
from math import ceil
from pathlib import Path
from tempfile import TemporaryDirectory
from types import FrameType
from typing import NamedTuple

from raftkv.classroom.allowed_modules import ALLOWED_MODULES
from raftkv.classroom.answer import Endless
from raftkv.classroom.claims import CONTRACT, LOADS, NO_EXCEPTION, NO_VERDICT, WRITTEN
from raftkv.classroom.exercise import Lesson, Submission, lessons
from raftkv.classroom.explain import plainer
from raftkv.classroom.grading.package import write_copy
from raftkv.classroom.grading.questions import Examiner, Question, mixed
from raftkv.classroom.grading.remote import STOPPED
from raftkv.classroom.grading.roster import Student, read_submission
from raftkv.classroom.grading.scripts import Task, first_failure
from raftkv.classroom.grading.similarity import Fingerprints, Similarity, similarities
from raftkv.classroom.grading.submissions import Choice
from raftkv.classroom.grading.supervisor import Launcher, Sandbox
from raftkv.classroom.script import WITHHELD, Broken, Failure, Found
from raftkv.classroom.script_check import ScriptCheck, checks_of
from raftkv.platform import timers, usable_cores, workers

JUDGE_SECONDS = 120.0
"""CPU time in the grader after which one check is stopped. A correct answer needs about 1 % of it."""

MAX_SEED = 1 << 31

MAX_EXAMPLE_STEPS = 20
"""Commands of a failing script above which a grade does not list them. Grading does not shrink scripts."""

MAX_IMPORTS = 100
"""Modules that are loaded for one submission, beyond which it is stopped."""

BATCH_STUDENTS = 10
"""Answers to one exercise that share a ``Launcher``, whose start costs about as much as half an answer."""

SANDBOX_ERRORS = (
    *("FileNotFoundError", "MemoryError", "OSError", "PermissionError"),
    *("importlib.metadata.", "io.UnsupportedOperation", "locale.Error", "zoneinfo."),
)
"""The starts of the names of exceptions that an answer may owe to the sandbox, which has no files."""

IMPORT_ERROR = re.compile(
    r"(ImportError|ModuleNotFoundError): (cannot import name '(?P<name>\w+)' from '(?P<module>[\w.]+)'"
    r"|No module named '(?P<missing>[\w.]+)')?"
)

SYSTEM_MODULES = ("errno", "os", "signal", "subprocess", "sys", "time")
"""Those of the ``ALLOWED_MODULES`` that may have other names on the student's system."""

PLACE = re.compile(r"(?P<file>\w+\.py)(?::(?P<line>\d{1,6}))? (?P<method>.{1,100})")
"""Matches ``file.py:12 method`` and ``file.py method``."""


class Grade(NamedTuple):
    """A student's result for one exercise.

    ``rule`` and ``section`` identify the violated property, and are "" if nothing was run. ``seed``
    reproduces the failure with ``raftkv learn check N --seed SEED``; it is None if any seed does.

    ``questions`` (follow-up questions on a correct answer) and ``similarities`` are for the teacher only, and
    do not affect the points. ``example`` is the state or the script in which the answer fails.
    """

    student: Student
    exercise: int
    title: str
    points: float
    max_points: float
    rule: str = ""
    section: str = ""
    why: str = ""
    place: str = ""
    seed: int | None = None
    questions: tuple[Question, ...] = ()
    similarities: tuple[Similarity, ...] = ()
    sentence: str = ""
    """The violated property in words."""
    example: tuple[str, ...] = ()
    stage: str = ""
    """The first stage that failed, in an exercise that has stages."""
    stopped: str = ""
    """Why the answer has no verdict, if the sandbox stopped it or raftkv itself failed."""
    import_error: str = ""
    """The answer's error, if it imports something that the grader lacks and the student may have."""
    right_under: str = ""
    """Another twist than the student's, under which the failed answer is right. For the teacher only."""
    is_unchecked: bool = False
    """Whether there is no file to check, and that does not count as 0."""

    @property
    def is_right(self) -> bool:
        """Whether the answer has all of the points."""
        return self.points == self.max_points

    @property
    def has_passed(self) -> bool:
        """Whether the answer passed its check, whatever the teacher has decided."""
        return not self.why

    @property
    def obstacle(self) -> str:
        """The reason why the check of the answer reached no verdict, or ""."""
        return self.stopped or self.import_error

    @property
    def is_decided(self) -> bool:
        """Whether ``points`` are the teacher's."""
        return self.student.is_decided(self.exercise)

    @property
    def is_undecided(self) -> bool:
        """Whether the teacher must look at the answer before it has a grade. ``points`` is not final."""
        return not self.is_decided and (bool(self.obstacle) or self.is_unchecked)

    @property
    def is_missing(self) -> bool:
        """Whether at most the stub was found, and the teacher has not set the points of this exercise."""
        return self.student.lacks(self.exercise)

    @property
    def comment(self) -> str:
        """The teacher's comment for the student."""
        return self.student.decision(self.exercise).comment

    @property
    def is_late(self) -> bool:
        """Whether Canvas' download or Moodle's worksheet marks the answer as late."""
        return self.student.answers.get(self.exercise, Choice()).is_late


class Outcome(NamedTuple):
    """The outcome of running one submission: its failure or None, fingerprints and follow-up questions."""

    found: Found | None
    fingerprints: Fingerprints
    questions: tuple[Question, ...] = ()


def can_be_graded() -> list[int]:
    """Return the numbers of the exercises that ``grade`` supports."""
    return [number for number, lesson in lessons().items() if checks_of(lesson) or lesson.exercise.examine]


def points_of(lesson: Lesson) -> int:
    """Return the default points for a correct answer."""
    return lesson.exercise.minutes // 10


def grade(
    students: Sequence[Student],
    exercises: Sequence[int],
    salt: str,
    jobs: int = 0,
    *,
    points: Mapping[int, float] = {},
    partial_credit: bool = False,
    try_twists: bool = False,
    explain: bool = True,
    progress: Callable[[int], object] = lambda graded: None,
) -> list[Grade]:
    """Grade these exercises for all students, and return the grades ordered by student.

    The same salt, ids, files and versions of raftkv and Python give the same grades. ``jobs`` is the number
    of submissions to grade concurrently; 0 means one per CPU. ``points`` replaces the default of some
    exercises. With ``partial_credit``, the stages before the first failure count. With ``try_twists``, a
    failed answer is also run under the other twists, which changes no points. Without ``explain``, grades
    have no follow-up questions, and may lack their ``place``. ``progress`` is called with the number of
    grades so far, first when the workers have started.
    """
    results = _check_all(students, exercises, salt, jobs, progress, try_twists=try_twists, explain=explain)
    similar = {number: _similar_answers(number, results) for number in exercises}
    grades = {}
    for own, _fingerprints in results:
        earned = own.points or (_points_before(own) if partial_credit else 0)
        max_points = points.get(own.exercise, own.max_points)
        decided = own.student.decision(own.exercise).points
        grades[own.student.id, own.exercise] = own._replace(
            points=total([earned * max_points / own.max_points if decided is None else decided]),
            max_points=total([max_points]),
            similarities=tuple(similar[own.exercise][own.student.id]),
        )
    rows = ([grades[student.id, number] for number in exercises] for student in students)
    return [one for own in rows for one in _with_missing_answers(own)]


def _with_missing_answers(grades: Sequence[Grade]) -> Iterator[Grade]:
    """Yield one student's grades, in which each missing answer either counts 0 or has no grade."""
    has_points = any(not (one.is_missing or one.is_undecided) for one in grades)
    for one in grades:
        student = one.student
        if not one.is_missing or student.is_decided(None) or (has_points and not student.unclaimed):
            yield one
            continue
        why = one.why
        if one.exercise in student.answers:
            why = f"only the untouched stub of {lessons()[one.exercise].name}.py was found."
        yield Grade(student, one.exercise, one.title, 0, one.max_points, why=why, is_unchecked=True)


def _check_all(
    students: Sequence[Student],
    exercises: Sequence[int],
    salt: str,
    jobs: int,
    progress: Callable[[int], object],
    *,
    try_twists: bool,
    explain: bool,
) -> list[tuple[Grade, Fingerprints]]:
    """Check all answers in a pool of processes. The grades have the default points."""
    with TemporaryDirectory(prefix="raftkv-grade-") as directory:
        copies = Path(directory)
        for number in exercises:
            lesson = lessons()[number]
            write_copy(lesson, copies / lesson.name)
        grade_batch = partial(_grade_batch, copies=copies, salt=salt, try_twists=try_twists, explain=explain)
        jobs = jobs or usable_cores()
        size = min(BATCH_STUDENTS, ceil(len(students) * len(exercises) / jobs)) or 1
        starts = range(0, len(students), size)
        batches = [(students[start : start + size], number) for start in starts for number in exercises]
        results = []
        # The codec finds classes only in modules that are loaded, so PYTHON_LAZY_IMPORTS must not defer any.
        with ProcessPoolExecutor(jobs, workers.context(), sys.set_lazy_imports, ("normal",)) as pool:
            graded = pool.map(grade_batch, batches)
            progress(0)
            for batch in graded:
                results += batch
                progress(len(results))
    return results


def by_student(grades: Sequence[Grade]) -> list[tuple[Student, list[Grade]]]:
    """Group consecutive grades by student."""
    return [(student, list(own)) for student, own in groupby(grades, lambda grade: grade.student)]


def is_absent(grades: Sequence[Grade]) -> bool:
    """Return whether nothing of a student's was found that is or may hold an answer to these exercises."""
    return all(one.is_missing and not one.student.unclaimed for one in grades)


def total(points: Iterable[float]) -> float:
    """Return a sum of points with at most two decimals. A whole number is an ``int``, and prints as one."""
    rounded = round(sum(points), 2)
    return int(rounded) if rounded == int(rounded) else rounded


def stop_warnings(grades: Sequence[Grade]) -> list[str]:
    """Return a warning for each answer that the sandbox or a failed import stopped, but may be right."""
    warnings = []
    for one in (grade for grade in grades if grade.is_undecided and not grade.student.keeps_grade):
        result = f"{one.student.id}: {lessons()[one.exercise].name}.py is not graded, because"
        if one.stopped:
            warnings.append(
                f"{result} {one.stopped} "
                "It may be right otherwise: read it, and give its points in --decisions."
            )
        elif one.import_error:
            place = f" at {one.place}" if one.place else ""
            warnings.append(
                f"{result} an import fails{place}: {one.import_error} "
                "If that is a library, install it and grade again. Otherwise, use --decisions."
            )
    return warnings


def twist_warnings(grades: Sequence[Grade]) -> list[str]:
    """Return a warning for each failed answer that is right under another twist than its student's."""
    warnings = []
    for one in grades:
        if one.right_under and not one.is_decided:
            graded = f"under the twist {one.student.twist}" if one.student.twist else "as standard Raft"
            warnings.append(
                f"{_result(one)} {graded}, but is right under the twist {one.right_under}. "
                "If you have assigned that one, pass the file from --hand-out as --twists."
            )
    return warnings


def _result(grade: Grade) -> str:
    file = f"{lessons()[grade.exercise].name}.py"
    return f"{grade.student.id}: {file} gets {grade.points} of {grade.max_points} points"


def _points_before(grade: Grade) -> int:
    """Return the points of the stages before the one that failed."""
    if not grade.stage:
        return 0
    total = 0
    for check in checks_of(lessons()[grade.exercise]).values():
        for stage, points in check.stages.items():
            if stage == grade.stage:
                return total
            total += points
    return total


def _similar_answers(
    exercise: int, results: Sequence[tuple[Grade, Fingerprints]]
) -> dict[str, list[Similarity]]:
    """Return the similar answers by student. Each pair is listed under its first student."""
    answers = {one.student.id: fingerprints for one, fingerprints in results if one.exercise == exercise}
    found = defaultdict[str, list[Similarity]](list)
    for one in similarities(lessons()[exercise], answers):
        found[one.student].append(one)
    return found


def _grade_batch(
    batch: tuple[Sequence[Student], int], copies: Path, salt: str, *, try_twists: bool, explain: bool
) -> list[tuple[Grade, Fingerprints]]:
    """Grade some students' answers to one exercise."""
    students, exercise = batch
    name = lessons()[exercise].name
    gc.freeze()  # this is a process of the pool; collections need not look at its modules again
    with Launcher(copies / name, name) as launcher:
        return [
            _grade(student, exercise, launcher, salt, try_twists=try_twists, explain=explain)
            for student in students
        ]


def _grade(
    student: Student, exercise: int, launcher: Launcher, salt: str, *, try_twists: bool, explain: bool
) -> tuple[Grade, Fingerprints]:
    """Grade one answer. Return its fingerprints too, which are compared when the whole class is graded."""
    lesson = lessons()[exercise].twisted(student.twist)
    max_points = points_of(lesson)
    grade = Grade(student, exercise, lesson.exercise.title, points=0, max_points=max_points)
    try:
        source = read_submission(student, lesson)
    except ValueError as error:
        return grade._replace(why=f"{error}.", is_unchecked=exercise in student.answers), {}
    found, fingerprints, questions = _run_checks(lesson, student, source, launcher, salt, explain=explain)
    if found is None:
        return grade._replace(points=max_points, questions=questions), fingerprints
    failure, claim = found.failure, found.failure.claim
    comparison = [f"Got: {plainer(failure.detail)}"]
    if failure.expected:
        comparison.insert(0, f"Expected: {plainer(failure.expected)}")
    short_script = failure.script if len(failure.script) <= MAX_EXAMPLE_STEPS else ()
    case = failure.state or short_script
    is_import_error = claim in (LOADS, NO_EXCEPTION) and _may_work_for_student(failure.detail, lesson)
    is_sandbox_error = claim == NO_EXCEPTION and failure.detail.startswith(SANDBOX_ERRORS)
    is_stopped = claim in (STOPPED, NO_VERDICT) or is_sandbox_error or failure.detail == WITHHELD
    failed = grade._replace(
        rule=claim.name,
        section=claim.section,
        why=" ".join([claim.text, *comparison]),
        place=failure.place,
        seed=found.seed,
        sentence=claim.text,
        example=(*case, *comparison),
        stage=found.stage,
        stopped=failure.detail if is_stopped else "",
        import_error=failure.detail if is_import_error else "",
    )
    if try_twists and claim not in (LOADS, WRITTEN, STOPPED):  # those fail under any twist
        failed = failed._replace(right_under=_other_twist(lesson, student, source, launcher, salt))
    return failed, fingerprints


def _may_work_for_student(error: str, lesson: Lesson) -> bool:
    """Return whether an error is that of an import which may fail only in the grader."""
    if (found := IMPORT_ERROR.match(error)) is None:
        return False
    module = found["module"] or found["missing"] or ""
    if module == lesson.package.__name__:  # the sandbox may have a smaller form of it
        return hasattr(lesson.package, found["name"] or "")
    is_same_everywhere = module in ALLOWED_MODULES and module not in SYSTEM_MODULES
    return not is_same_everywhere and module.partition(".")[0] != "raftkv"


def _other_twist(lesson: Lesson, student: Student, source: str, launcher: Launcher, salt: str) -> str:
    """Return the first twist besides the lesson's own under which an answer is right, or ""."""
    standard = lessons()[lesson.number]
    for twist in standard.exercise.twists:
        if twist != lesson.twist:
            outcome = _run_checks(standard.twisted(twist), student, source, launcher, salt, explain=False)
            if outcome.found is None:
                return twist
    return ""


def _run_checks(
    lesson: Lesson, student: Student, source: str, launcher: Launcher, salt: str, *, explain: bool = True
) -> Outcome:
    """Run all checks of an exercise on a submission, each in a new sandbox.

    Without ``explain``, neither search for the place of a failure nor generate follow-up questions.
    """
    file = f"{lesson.name}.py"
    # Some exercises have a grader of their own, which queries the sandbox's ``Witness`` and runs no scripts.
    if (examine := lesson.exercise.examine) is not None:
        seed = _first_seed(salt, student.id, lesson.name)
        task = Task(file, source, cases=(), seeds=())

        def ask(sandbox: Sandbox) -> Found | None:
            return examine(Submission(file, source, seed, sandbox.question))

        with _judged(launcher, "Witness", task, ask) as (found, sandbox, task):
            return Outcome(found, sandbox.fingerprints)
    fingerprints: Fingerprints = {}
    questions: list[list[Question]] = []
    for name, check in checks_of(lesson).items():
        first_seed = _first_seed(salt, student.id, lesson.name, name)
        task = Task(file, source, check.all_cases(), tuple(range(first_seed, first_seed + check.seeds)))
        with _judged(launcher, name, task, partial(first_failure, check, task=task)) as (
            found,
            sandbox,
            task,
        ):
            fingerprints = sandbox.fingerprints
            if found is None:
                questions.append(_follow_up_questions(lesson, check, task, sandbox) if explain else [])
                continue
        # The first failure ends the grading.
        place = found.failure.place or (_place_of(lesson, name, task, launcher, found) if explain else "")
        return Outcome(found._replace(failure=found.failure._replace(place=place)), fingerprints)
    return Outcome(None, fingerprints, mixed(questions))


@contextmanager
def _judged(
    launcher: Launcher, check_name: str, task: Task, judge: Callable[[Sandbox], Found | None]
) -> Iterator[tuple[Found | None, Sandbox, Task]]:
    """Run ``judge`` on a sandbox, and start over whenever the submission needs another module.

    Yield the failure, the last sandbox, and the task with those modules.
    """
    deadline = None
    while True:
        with Sandbox(launcher, deadline) as sandbox:
            sandbox.begin(check_name, task)
            found = _guarded(judge, sandbox)
            if not sandbox.missing_module or len(task.imports) == MAX_IMPORTS:
                yield found, sandbox, task
                return
        deadline = sandbox.deadline
        task = task._replace(imports=(*task.imports, sandbox.missing_module))


def _place_of(lesson: Lesson, check_name: str, task: Task, launcher: Launcher, found: Found) -> str:
    """Return the line that caused a failure, or else the method that it is about, or "".

    This needs a new sandbox, because the first does not know the verdict and has gone on to later cases.
    """
    if found.failure.claim.section == CONTRACT:
        return ""

    def ask() -> re.Match[str] | None:
        with Sandbox(launcher) as sandbox:
            sandbox.begin(check_name, task._replace(cases=(), seeds=(), only_queries=True))
            return PLACE.fullmatch(sandbox.question(found))

    place = _optional(ask)
    if place and (place["file"] != task.file or not place["method"].isidentifier()):
        place = None  # the submission has forged it
    if place and place["line"]:
        return place.group()
    if method := _blamed_method(checks_of(lesson)[check_name], found):
        return f"{task.file} {method}"
    return place.group() if place else ""


def _blamed_method(check: ScriptCheck, found: Found) -> str:
    """Return the method that a failure is about; "" if the check names none."""
    # A failure of a script has no position. That of a specification has one.
    if found.position is None:
        return check.blames.get(found.failure.claim.name, "")
    spec = check.specs[found.position.spec]
    return spec.blames.get(found.failure.claim.name, spec.method)


def _follow_up_questions(lesson: Lesson, check: ScriptCheck, task: Task, sandbox: Sandbox) -> list[Question]:
    """Return follow-up questions on a correct answer, or none if the sandbox misbehaves."""
    return _optional(lambda: Examiner(lesson, check, task.seeds, sandbox.question).questions()) or []


def _optional[T](ask: Callable[[], T]) -> T | None:
    """Ask a sandbox for something that does not affect the points. Return None if that fails in any way."""
    try:
        return ask()
    except KeyboardInterrupt:
        raise
    except BaseException:  # noqa: BLE001 (untrusted input can cause any exception)
        return None


def _first_seed(*words: str) -> int:
    """Derive a student's first seed. It differs by student and is unpredictable without the salt."""
    digest = sha256("\0".join(words).encode()).digest()
    return int.from_bytes(digest[:8], "big") % MAX_SEED


def _guarded(judge: Callable[[Sandbox], Found | None], sandbox: Sandbox) -> Found | None:
    """Run ``judge``, and convert any exception that the sandbox's output causes into a failure."""

    def give_up(frame: FrameType | None) -> None:
        sandbox.stopped = "checking its responses takes too long"
        raise Endless(sandbox.stopped)

    found = None
    try:
        with timers.every(JUDGE_SECONDS, give_up, cpu=True):
            found = judge(sandbox)
    except KeyboardInterrupt:
        raise
    except Broken as error:
        found = Found(Failure(error.claim, f"{error}.", error.place, ()))
    except BaseException as error:  # noqa: BLE001 (untrusted input can cause any exception)
        sandbox.stopped = sandbox.stopped or f"its responses caused {type(error).__name__} in the grader"
    # A harness may have taken the stop for a failure of another kind.
    return Found(Failure(STOPPED, f"{sandbox.stopped}.", place="", script=())) if sandbox.stopped else found
