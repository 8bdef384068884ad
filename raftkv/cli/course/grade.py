"""``raftkv grade``: grade a class's submissions."""

import argparse
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from io import TextIOWrapper
from pathlib import Path

from raftkv import __version__
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.cases import group_warnings, late_warnings, missing_warnings, open_cases
from raftkv.classroom.grading.decisions import with_decisions
from raftkv.classroom.grading.formats import FILES, FORMATS, feedback, feedback_files, html
from raftkv.classroom.grading.gradebooks import SYSTEMS, Gradebook, Target
from raftkv.classroom.grading.judge import (
    Grade,
    by_student,
    can_be_graded,
    grade,
    is_absent,
    points_of,
    stop_warnings,
    total,
    twist_warnings,
)
from raftkv.classroom.grading.returns import Address, archive
from raftkv.classroom.grading.review import printable
from raftkv.classroom.grading.roster import Class, Student, file_warnings, read_class
from raftkv.classroom.grading.supervisor import has_kernel_sandbox
from raftkv.classroom.grading.twists import hand_out, with_twists
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_stderr
from raftkv.cli.progress import Progress
from raftkv.errors import ConfigError
from raftkv.lab.outputs import check_result_directory, make_result_directory
from raftkv.platform import console, require_unix
lazy from raftkv.classroom.grading.autograder import SALT_VARIABLE, Settings
lazy from raftkv.classroom.grading.kit import NEXT_STEP, write_kit
lazy from raftkv.classroom.project.stages import STAGES
lazy from raftkv.cli.course.project import parse_stages

FEEDBACK_DIRECTORY = "feedback"
FEEDBACK_ARCHIVE = "feedback.zip"
OPEN_CASES = "open-cases.csv"
RECORD = "command.txt"

NO_KERNEL_SANDBOX = (
    "this system does not let the kernel confine the answers (seccomp), so a determined student can escape "
    "the sandbox; grade in a disposable container or virtual machine"
)


def run(arguments: argparse.Namespace) -> int:
    """Grade all submissions and print the result in the ``--out`` format."""
    _write_stdout_as_utf8()
    if arguments.kit:
        return _write_kit(Path(arguments.directory), arguments)
    if arguments.project or arguments.build or arguments.stage:
        raise ConfigError("grading the project needs --kit; to grade a node here, use `learn project --node`")
    if arguments.hand_out:
        print(hand_out(_read_class(arguments).students, arguments.salt), end="")
        return Exit.OK
    return _grade(arguments)


def _read_class(arguments: argparse.Namespace) -> Class:
    roster = Path(arguments.roster) if arguments.roster else None
    found = read_class(Path(arguments.directory), roster, single=arguments.single)
    if arguments.twists:
        return found._replace(students=with_twists(Path(arguments.twists), found.students))
    return found


def _grade(arguments: argparse.Namespace) -> int:
    require_unix("the sandbox of grade")
    _check_scale(arguments)
    if arguments.into:
        check_result_directory(Path(arguments.into), "--into")  # before the work of grading
    is_import = arguments.out in SYSTEMS
    students, remarks, single, strays = _read_class(arguments)
    exercises = _exercises(arguments.exercise, students)
    points = _points(arguments, exercises) if exercises else {}
    maximums = {number: points.get(number) or points_of(lessons()[number]) for number in exercises}
    if is_import and not arguments.exercise and len(exercises) > 1:
        raise ConfigError(  # or one student's further answer would lower everybody's percentage
            f"--out {arguments.out} needs --exercise with the exercises that are due; "
            f"these were handed in: {','.join(map(str, exercises))}"
        )
    if arguments.decisions and exercises:
        students = with_decisions(Path(arguments.decisions), students, maximums)
    warnings = _warn([*strays, *remarks, *_student_warnings(students, exercises, arguments)])
    if not exercises:
        names = " ".join(f"{lessons()[number].name}.py" for number in can_be_graded())
        raise ConfigError(f"no submission has a file that can be graded; expected one of: {names}")
    gradebook, note, maximum = None, "", total(maximums.values())
    if not arguments.exercise and len(exercises) > 1:
        note = _what_counts(exercises, maximum)
        print_stderr(note)
    if is_import:
        target = Target(arguments.assignment, exercises, maximum, arguments.scale)
        gradebook = Gradebook(arguments.out, students, target)
        warnings += _warn(gradebook.warnings)
    if not has_kernel_sandbox():
        warnings += _warn([NO_KERNEL_SANDBOX])
    grades = _grade_with_progress(students, exercises, arguments)
    warnings += _warn([*stop_warnings(grades), *twist_warnings(grades), *late_warnings(grades)])
    is_canvas = arguments.out == "canvas" or any("canvas" in one.row.fields for one in students)
    warnings += _warn(missing_warnings(grades, is_canvas=is_canvas, all_are_due=bool(arguments.exercise)))
    texts = {name: write(grades, single=single) for name, write in FORMATS.items()}
    marks: dict[str, str] = {}
    if gradebook is not None:
        texts[arguments.out], marks, changes = gradebook.filled_in(grades)
        warnings += _warn(changes)
    warnings += _warn(_return_warnings(grades) if arguments.into else [])
    texts["html"] = html(grades, single=single, warnings=warnings, note=note)
    if arguments.into:
        files = {FILES.get(name, f"{name}.csv"): text for name, text in texts.items()}
        files |= {OPEN_CASES: open_cases(grades, strays), RECORD: _record(arguments, maximums)}
        _write_all(Path(arguments.into), {**files, **_feedback(grades, marks)})
    print(texts[arguments.out], end="")
    return Exit.OK


def _student_warnings(
    students: list[Student], exercises: list[int], arguments: argparse.Namespace
) -> Iterator[str]:
    """Yield the warnings about the students' files, groups and twists, which need no check."""
    for student in students:
        yield from file_warnings(student, exercises)
    yield from group_warnings(students)
    needs_twists = arguments.twists and any(lessons()[number].exercise.twists for number in exercises)
    if needs_twists and (names := ", ".join(student.id for student in students if not student.twist)):
        yield f"graded on standard Raft, because no twist was found in {arguments.twists}: {names}"


def _feedback(grades: list[Grade], marks: Mapping[str, str]) -> dict[str, str | bytes]:
    """Return the file of each student's feedback, and the archive for Canvas or Moodle, by name."""
    texts = [(student, feedback(own, marks.get(student.id, ""))) for student, own in by_student(grades)]
    names = feedback_files(student for student, _ in texts)
    files: dict[str, str | bytes] = {f"{FEEDBACK_DIRECTORY}/{next(names)}": text for _, text in texts}
    if addressed := {one.address.name: text for one, text in texts if one.address and one.address.name}:
        files[FEEDBACK_ARCHIVE] = archive(addressed)
    return files


def _return_warnings(grades: list[Grade]) -> Iterator[str]:
    """Name the students whose feedback the archive lacks, if the submissions are from Canvas or Moodle."""
    if not any(one.student.address for one in grades):
        return
    left_out = defaultdict[str, list[str]](list)
    for student, own in by_student(grades):
        address = student.address or Address(problem="the download has no file in their name")
        has_comment = any(decision.comment for decision in student.decisions.values())
        if address.problem and (has_comment or not is_absent(own)):
            left_out[address.problem].append(student.id)
    for problem, names in left_out.items():
        yield (
            f"{FEEDBACK_ARCHIVE} has no feedback for {', '.join(names)}, because {problem}; "
            f"send each their file from {FEEDBACK_DIRECTORY}/"
        )


def _record(arguments: argparse.Namespace, maximums: Mapping[int, float]) -> str:
    """Return how to repeat this grading: the command without its salt, and the versions."""
    words = ["raftkv", "grade", arguments.directory, "--exercise", ",".join(map(str, maximums))]
    words += ["--points", ",".join(f"{number}={total([points])}" for number, points in maximums.items())]
    for name in (
        "roster",
        "twists",
        "decisions",
        "out",
        *(["assignment"] if arguments.out in SYSTEMS else []),
    ):
        words += [f"--{name}", value] if (value := getattr(arguments, name)) else []
    words += [f"--{name}" for name in ("single", "partial", "scale") if getattr(arguments, name)]
    salt = "Add the same --salt, which is not recorded." if arguments.salt else "It had no --salt."
    versions = f"raftkv {__version__} on Python {sys.version.split()[0]}"
    return f"# Graded with {versions}, by this command. {salt}\n{console.join(words)}\n"


def _check_scale(arguments: argparse.Namespace) -> None:
    if arguments.scale and arguments.out not in SYSTEMS:
        raise ConfigError("--scale needs --out canvas or --out moodle")
    if arguments.scale and not arguments.exercise:
        raise ConfigError(
            "--scale needs --exercise with the exercises that are due; otherwise one student's answer to "
            "another exercise would lower everybody's grade"
        )


def _points(arguments: argparse.Namespace, exercises: list[int]) -> dict[int, float]:
    """Return the points that ``--points`` gives. Raises ConfigError for an exercise that is not due."""
    points = dict(arguments.points)
    if others := sorted(points.keys() - set(exercises)):
        raise ConfigError(f"--points names exercise {others[0]}, which is not graded; add it to --exercise")
    return points


def _what_counts(exercises: list[int], maximum: float) -> str:
    """Name the exercises that are graded without ``--exercise``. The files cannot tell which ones are due."""
    return (
        f"Everything that was handed in counts: exercises {', '.join(map(str, exercises))}, "
        f"with {maximum} points in total. A student who lacks some of them gets 0 for those. "
        "To grade only what is due, pass --exercise."
    )


def _grade_with_progress(
    students: list[Student], exercises: list[int], arguments: argparse.Namespace
) -> list[Grade]:
    answers = len(students) * len(exercises)
    with Progress(sys.stderr, answers, None) as bar:

        def show(graded: int) -> None:
            bar.show(graded, f"{graded} of {answers} answers")

        return grade(
            students,
            exercises,
            arguments.salt,
            points=dict(arguments.points),
            partial_credit=arguments.partial,
            try_twists=True,
            explain=bool(arguments.into) or arguments.out not in ("csv", *SYSTEMS),
            progress=show,
        )


def _write_stdout_as_utf8() -> None:
    """Make stdout UTF-8, as all formats are, whatever the locale."""
    if isinstance(sys.stdout, TextIOWrapper):
        # A new encoding alone would reset the error handler.
        sys.stdout.reconfigure(encoding="utf-8", errors=sys.stdout.errors)


def _write_kit(directory: Path, arguments: argparse.Namespace) -> int:
    if bool(arguments.exercise) == bool(arguments.project):
        raise ConfigError("--kit needs either --exercise or --project")
    if (arguments.build or arguments.stage) and not arguments.project:
        raise ConfigError("--build and --stage need --project")
    if arguments.roster or arguments.hand_out or arguments.twists or arguments.into or arguments.decisions:
        raise ConfigError(
            "a kit grades one submission at a time, "
            "without --roster, --hand-out, --twists, --decisions or --into"
        )
    if arguments.salt and arguments.kit == "classroom":
        raise ConfigError(
            f"students could read a salt in the kit; set the Actions secret {SALT_VARIABLE} instead"
        )
    for stages in arguments.stage:
        parse_stages(stages)
    exercises = _exercises(arguments.exercise, [])
    settings = Settings(
        arguments.kit,
        tuple(exercises),
        arguments.salt,
        arguments.partial,
        arguments.project or "",
        arguments.build,
        tuple(arguments.stage or [f"1-{len(STAGES)}"]),
        tuple(_points(arguments, exercises).items()),
    )
    for file in write_kit(settings, directory):
        print(f"wrote {file}")
    print(NEXT_STEP[arguments.kit])
    return Exit.OK


def _warn(warnings: Iterable[str]) -> list[str]:
    """Print warnings to stderr and return them. They quote file names, which students chose."""
    lines = [printable(warning) for warning in warnings]
    for line in lines:
        print_stderr(f"warning: {line}")
    return lines


def _write_all(directory: Path, files: Mapping[str, str | bytes]) -> None:
    make_result_directory(directory, "--into")
    try:
        (directory / FEEDBACK_DIRECTORY).mkdir()
        for name, content in files.items():
            data = content.encode(errors="surrogateescape") if isinstance(content, str) else content
            (directory / name).write_bytes(data)
    except OSError as error:
        raise ConfigError(f"cannot write to {directory}: {error.strerror}") from None


def _exercises(wanted: list[int], students: list[Student]) -> list[int]:
    """Return the exercises to grade: those given with --exercise, or else all that have a submission."""
    possible = can_be_graded()
    if wanted:
        if unknown := sorted(set(wanted) - set(possible)):
            raise ConfigError(
                f"exercise {unknown[0]} can't be graded; these can: {' '.join(map(str, possible))}"
            )
        return sorted(set(wanted))
    return [number for number in possible if any(number in one.answers for one in students)]
