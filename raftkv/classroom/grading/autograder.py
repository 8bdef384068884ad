"""The program inside a kit: ``python -m raftkv.classroom.grading.autograder SETTINGS SUBMISSION``.

It grades one submission. For Gradescope it prints results.json. For GitHub Classroom it prints the outputs of
a workflow step: a line ``RUNNER=RESULT`` for each of ``Settings.runners``, with the result as JSON in base64.
"""

import json
import os
import subprocess
import sys
from base64 import b64encode
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from raftkv.classroom.grading import formats
from raftkv.classroom.grading.judge import grade
from raftkv.classroom.grading.roster import Student, file_warnings, read_class
from raftkv.errors import ConfigError

SALT_VARIABLE = "RAFTKV_SALT"

MAX_OUTPUT_CHARACTERS = 4000
"""Characters shown of a failed build's output. Earlier ones are left out."""


class Settings(NamedTuple):
    """The subject of a kit: ``exercises``, or else the ``stages`` of the project that ``node`` starts."""

    service: str
    exercises: tuple[int, ...] = ()
    salt: str = ""
    partial_credit: bool = False
    node: str = ""
    build: str = ""
    stages: tuple[str, ...] = ()

    @property
    def runners(self) -> list[str]:
        """The names of the results for Classroom's reporter, which weights all tests of a result equally."""
        return [f"exercise-{number}" for number in self.exercises] or ["project"]


def _exercises(settings: Settings, submission: Path) -> list[dict[str, Any]]:
    """Grade the exercises. Return one result for Gradescope, or one for each runner."""
    try:
        (student,) = read_class(submission, None, single=True).students
    except ConfigError:  # nothing was handed in
        student = Student(submission.name, "", submission)
    salt = "\0".join([settings.salt, os.environ.get(SALT_VARIABLE, ""), _owner(submission)])
    grades = grade([student], settings.exercises, salt, partial_credit=settings.partial_credit)
    if settings.service == "classroom":
        return [json.loads(formats.classroom([one], single=True)) for one in grades]
    warnings = "\n".join(file_warnings(student, settings.exercises))
    return [json.loads(formats.gradescope(grades, single=True)) | {"output": warnings}]


def _owner(submission: Path) -> str:
    """Return a name for the student, so that each gets their own hidden schedules."""
    metadata = submission.with_name("submission_metadata.json")
    users = json.loads(metadata.read_text(encoding="utf-8")).get("users", []) if metadata.is_file() else []
    return " ".join(str(user.get("id")) for user in users) or os.environ.get("GITHUB_REPOSITORY", "")


def _project(settings: Settings, submission: Path) -> list[dict[str, Any]]:
    """Build and grade the project. A stage that did not pass has no points."""
    built = _run(["/bin/sh", "-c", settings.build or "true"], submission)
    with TemporaryDirectory() as directory:
        results = Path(directory, "run", "results.json")
        node = settings.node if built.returncode == 0 else "false"  # the stages and their points still count
        command = [sys.executable, "-P", "-m", "raftkv", "learn", "project", "--node", node]
        command += ["--out", str(results.parent), *(f"--stage={one}" for one in settings.stages)]
        graded = _run([*command, "--keep-going"], submission)
        stages = json.loads(results.read_text(encoding="utf-8"))["stages"] if results.is_file() else []
    problem = "" if stages else f"The node could not be graded:\n{graded.stdout[-MAX_OUTPUT_CHARACTERS:]}"
    if built.returncode != 0:
        problem = f"The build failed: {settings.build}\n{built.stdout[-MAX_OUTPUT_CHARACTERS:]}"
    stages = stages or [{"stage": 1, "title": "start", "status": "error", "max_points": 1}]
    tests = [_stage_test(settings.service, one, problem) for one in stages]
    score, maximum = (sum(test[key] for test in tests) for key in ("score", "max_score"))
    if settings.service == "gradescope":
        return [{"score": score, "visibility": "visible", "tests": tests}]
    return [
        {"version": 1, "status": "pass" if score == maximum else "fail", "max_score": maximum, "tests": tests}
    ]


def _stage_test(service: str, stage: dict[str, Any], problem: str) -> dict[str, Any]:
    passed, points = stage["status"] == "passed", stage["max_points"]
    why = "" if passed else problem or f"{stage['observed']}\n{stage['cause']}".strip()
    test = {
        "name": f"stage {stage['stage']}: {stage['title']}",
        "score": points * passed,
        "max_score": points,
    }
    if service == "gradescope":
        return test | {"status": "passed" if passed else "failed", "output": why}
    return test | {"status": "pass" if passed else "fail", "message": why}


def _run(command: list[str], directory: Path) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(  # noqa: S603 (the teacher's commands)
        command,
        cwd=directory,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
        check=False,
    )


def main(settings_file: str, submission: str) -> None:
    """Grade a submission and print the result."""
    settings = Settings(**json.loads(Path(settings_file).read_text(encoding="utf-8")))
    results = (_exercises if settings.exercises else _project)(settings, Path(submission).resolve())
    if settings.service == "gradescope":
        sys.stdout.write(json.dumps(results[0], indent=2) + "\n")
        return
    for runner, result in zip(settings.runners, results, strict=True):
        sys.stdout.write(f"{runner}={b64encode(json.dumps(result).encode()).decode()}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
