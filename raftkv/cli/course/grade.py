"""``raftkv grade``: grade a class's submissions."""

import argparse
import sys
from collections.abc import Iterable, Mapping
from io import TextIOWrapper
from pathlib import Path

from raftkv import __version__
from raftkv.classroom.exercise import lessons
from raftkv.classroom.grading.decisions import late_warnings, open_cases, with_decisions
from raftkv.classroom.grading.formats import FILES, FORMATS, by_student, feedback, html
from raftkv.classroom.grading.gradebooks import SYSTEMS, Gradebook, Target
from raftkv.classroom.grading.judge import (
    Grade,
    can_be_graded,
    grade,
    points_of,
    stop_warnings,
    total,
    twist_warnings,
)
from raftkv.classroom.grading.review import printable
from raftkv.classroom.grading.roster import Student, file_warnings, find_students, hand_out, read_class
from raftkv.classroom.grading.supervisor import has_kernel_sandbox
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
OPEN_CASES = "open-cases.csv"
RECORD = "command.txt"

NO_KERNEL_SANDBOX = (
    "this system does not let the kernel confine the answers (seccomp), so a determined student can escape "
    "the sandbox; grade in a disposable container or virtual machine"
)


def run(arguments: argparse.Namespace) -> int:
    """Grade all submissions and print the result in the ``--out`` format."""
    source, roster = Path(arguments.directory), Path(arguments.roster) if arguments.roster else None
    _write_stdout_as_utf8()
    if arguments.kit:
        return _write_kit(source, arguments)
    if arguments.project or arguments.build or arguments.stage:
        raise ConfigError("grading the project needs --kit; to grade a node here, use `learn project --node`")
    if arguments.hand_out:
        print(hand_out(find_students(source, roster), arguments.salt), end="")
        return Exit.OK
    return _grade(source, roster, arguments)


def _grade(source: Path, roster: Path | None, arguments: argparse.Namespace) -> int:
    require_unix("the sandbox of grade")
    _check_scale(arguments)
    if arguments.into:
        check_result_directory(Path(arguments.into), "--into")  # before the work of grading
    is_import = arguments.out in SYSTEMS  # an import names the absent students itself, with what they get
    students, unmatched, single = read_class(
        source, roster, single=arguments.single, name_absent=not is_import
    )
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
    warnings = _warn([*unmatched, *(line for one in students for line in file_warnings(one, exercises))])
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
    texts = {name: write(grades, single=single) for name, write in FORMATS.items()}
    if gradebook is not None:
        sums = {student.id: total(one.points for one in own) for student, own in by_student(grades)}
        warnings += _warn(gradebook.leave_out([one.student.id for one in grades if one.is_undecided]))
        warnings += _warn(gradebook.lowering_warnings(sums))
        texts[arguments.out] = gradebook.text(sums)
    texts["html"] = html(grades, single=single, warnings=warnings, note=note)
    if arguments.into:
        files = {FILES.get(name, f"{name}.csv"): text for name, text in texts.items()}
        files |= {OPEN_CASES: open_cases(grades), RECORD: _record(arguments, maximums)}
        files |= {f"{FEEDBACK_DIRECTORY}/{name}": text for name, text in feedback(grades).items()}
        _write_all(Path(arguments.into), files)
    print(texts[arguments.out], end="")
    return Exit.OK


def _record(arguments: argparse.Namespace, maximums: Mapping[int, float]) -> str:
    """Return how to repeat this grading: the command without its salt, and the versions."""
    words = ["raftkv", "grade", arguments.directory, "--exercise", ",".join(map(str, maximums))]
    words += ["--points", ",".join(f"{number}={total([points])}" for number, points in maximums.items())]
    for name in ("roster", "decisions", "out", *(["assignment"] if arguments.out in SYSTEMS else [])):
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
        f"with {maximum} points in total. To grade only what is due, pass --exercise."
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
    if arguments.roster or arguments.hand_out or arguments.into or arguments.decisions:
        raise ConfigError(
            "a kit grades one submission at a time, without --roster, --hand-out, --decisions or --into"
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


def _write_all(directory: Path, files: Mapping[str, str]) -> None:
    make_result_directory(directory, "--into")
    try:
        (directory / FEEDBACK_DIRECTORY).mkdir()
        for name, text in files.items():
            (directory / name).write_text(text, encoding="utf-8", errors="surrogateescape")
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
