"""The program inside a kit: ``python -m raftkv.classroom.grading.autograder SETTINGS SUBMISSION``.

It grades one submission. For Gradescope it prints results.json. For GitHub Actions it prints the job's
summary as Markdown, and exits with 1 unless everything passed.
"""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from raftkv.classroom.grading import formats
from raftkv.classroom.grading.judge import Grade, grade
from raftkv.classroom.grading.roster import Decision, Student, file_warnings, read_class
from raftkv.classroom.project.results import Result
from raftkv.errors import ConfigError
from raftkv.platform import python

SALT_VARIABLE = "RAFTKV_SALT"

NO_SALT = (
    f"This run had no salt, so its hidden schedules can be worked out. The Actions secret {SALT_VARIABLE} is "
    "empty in this repository: a copy of a template has none of the template's secrets. Your teacher can set "
    "it for the organization, or for this repository."
)

MAX_OUTPUT_CHARACTERS = 4000
"""Characters shown of a failed build's output. Earlier ones are left out."""

MAX_REPORT_CHARACTERS = 10_000
"""Characters of one report in a job's summary. GitHub drops a summary of more than 1 MiB."""


class Settings(NamedTuple):
    """The subject of a kit: ``exercises``, or else the ``stages`` of the project that ``node`` starts."""

    service: str
    exercises: tuple[int, ...] = ()
    salt: str = ""
    partial_credit: bool = False
    node: str = ""
    build: str = ""
    stages: tuple[str, ...] = ()
    points: tuple[tuple[int, float], ...] = ()


class Test(NamedTuple):
    """The result of an exercise or a stage. ``report`` says why it did not pass."""

    name: str
    passed: bool
    score: float
    max_score: float
    report: str
    is_undecided: bool = False


def _exercises(settings: Settings, submission: Path) -> tuple[list[Grade], str]:
    """Return the grades of the exercises, and the warnings about the files."""
    try:
        (student,) = read_class(submission, roster=None, single=True).students
    except ConfigError:  # nothing was handed in
        student = Student(submission.name, "", submission)
    if student.answers or not student.others:  # a kit sees the whole submission, so what is missing counts 0
        student = student._replace(decisions={None: Decision(points=0)})
    salt = "\0".join([settings.salt, os.environ.get(SALT_VARIABLE, ""), _owner(submission)])
    points = dict(settings.points)
    grades = grade([student], settings.exercises, salt, points=points, partial_credit=settings.partial_credit)
    return list(grades), "\n".join(file_warnings(student, settings.exercises))


def _exercise_test(result: Grade) -> Test:
    name, report = formats.name_of(result), formats.report(result)
    return Test(name, result.is_right, result.points, result.max_points, report, result.is_undecided)


def _owner(submission: Path) -> str:
    """Return a name for the student, so that each gets their own hidden schedules."""
    metadata = submission.with_name("submission_metadata.json")
    users = json.loads(metadata.read_text(encoding="utf-8")).get("users", []) if metadata.is_file() else []
    return " ".join(str(user.get("id")) for user in users) or os.environ.get("GITHUB_REPOSITORY", "")


def _project(settings: Settings, submission: Path) -> list[Test]:
    """Build and grade the project. A stage that did not pass has no points."""
    built = _run(["/bin/sh", "-c", settings.build or "true"], submission)
    with TemporaryDirectory() as directory:
        results = Path(directory, "run", "results.json")
        # After a failed build, grade the command ``false``, so that the results still list every stage.
        node = settings.node if built.returncode == 0 else "false"
        command = python.command("-m", "raftkv", "learn", "project", "--node", node)
        command += ["--out", str(results.parent), *(f"--stage={one}" for one in settings.stages)]
        graded = _run([*command, "--keep-going"], submission)
        stages = json.loads(results.read_text(encoding="utf-8"))["stages"] if results.is_file() else []
    problem = ""
    if built.returncode != 0:
        problem = f"The build failed: {settings.build}\n{built.stdout[-MAX_OUTPUT_CHARACTERS:]}"
    elif not stages:
        problem = f"The node could not be graded:\n{graded.stdout[-MAX_OUTPUT_CHARACTERS:]}"
    if not stages:
        return [Test("stage 1: start", passed=False, score=0, max_score=1, report=problem)]
    return [_stage_test(Result(**one), problem) for one in stages]


def _stage_test(result: Result, problem: str) -> Test:
    passed = result.status == "passed"
    report = ""
    if not passed:  # the file of the full report is gone with the job
        report = problem or str(result._replace(report=""))
    return Test(f"stage {result.stage}: {result.title}", passed, result.points, result.max_points, report)


def _gradescope_results(tests: Sequence[Test]) -> dict[str, Any]:
    results = [
        {
            "name": test.name,
            "score": test.score,
            "max_score": test.max_score,
            "status": "passed" if test.passed else "failed",
            "output": test.report,
        }
        for test in tests
    ]
    return {"score": sum(test.score for test in tests), "visibility": "visible", "tests": results}


def _score(tests: Sequence[Test]) -> str:
    if any(test.is_undecided for test in tests):
        return "no grade yet"
    return f"{sum(test.score for test in tests):g} of {sum(test.max_score for test in tests):g} points"


def job_summary(tests: Sequence[Test], warnings: str = "") -> str:
    """Return a table of the points and each failure's report, as Markdown."""
    lines = [f"# {_score(tests)}", "", "| test | result | points |", "|---|---|---:|"]
    for test in tests:
        result = "passed" if test.passed else "**failed**"
        result, score = ("**not graded**", "?") if test.is_undecided else (result, f"{test.score:g}")
        lines.append(f"| {test.name} | {result} | {score} of {test.max_score:g} |")
    sections = [(test.name, test.report) for test in tests if not test.passed]
    if warnings:
        sections.append(("Files", warnings))
    for title, text in sections:
        # An indented block has no fence that a student's text could close.
        block = [f"    {line}" for line in text[:MAX_REPORT_CHARACTERS].splitlines()]
        lines += ["", f"## {title}", "", *block]
    return "\n".join(lines) + "\n"


def _run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 (the teacher's commands)
        command,
        cwd=directory,
        env=python.environment(os.environ),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
        check=False,
    )


def main(settings_file: str, directory: str) -> int:
    """Grade a submission, print the result, and return the exit code."""
    settings = Settings(**json.loads(Path(settings_file).read_text(encoding="utf-8")))
    submission = Path(directory).resolve()
    if settings.exercises:
        grades, warnings = _exercises(settings, submission)
        tests = [_exercise_test(one) for one in grades]
        results = json.loads(formats.gradescope(grades, single=True))
        results["output"] = f"{results.get('output', '')}\n{warnings}".strip()
    else:
        tests, warnings = _project(settings, submission), ""
        results = _gradescope_results(tests)
    if settings.service == "gradescope":
        sys.stdout.write(json.dumps(results, indent=2) + "\n")
        return 0
    sys.stdout.buffer.write(job_summary(tests, warnings).encode(errors="backslashreplace"))
    if settings.exercises and not (settings.salt or os.environ.get(SALT_VARIABLE)):
        sys.stdout.buffer.write(f"\n> [!WARNING]\n> {NO_SALT}\n".encode())
        sys.stderr.write(f"::warning::{NO_SALT}\n")  # a workflow command, which annotates the run
    sys.stderr.write(f"{_score(tests)}; the reports are on the Summary page of this run\n")
    return 0 if all(test.passed for test in tests) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
