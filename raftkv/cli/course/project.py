"""``raftkv learn project``: print the task, write a starter, or grade a node."""

import argparse
import json
import re
import shutil
import sys
from itertools import count
from pathlib import Path

from raftkv.classroom.project import STARTERS, starter, task
from raftkv.classroom.project.grade import Submission, grade
from raftkv.classroom.project.results import Result
from raftkv.classroom.project.stages import STAGES
from raftkv.cli.args import parse_seconds
from raftkv.cli.exits import Exit
from raftkv.cli.lab.chaos import run_with_cleanup
from raftkv.cli.output import print_stderr, print_verdict
from raftkv.cli.progress import Progress
from raftkv.errors import ConfigError
from raftkv.lab.chaos.report.report import JUNIT
from raftkv.lab.chaos.report.run_dir import new_run_directory
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.outputs import check_output
from raftkv.platform import console


def run(arguments: argparse.Namespace) -> int:
    """Run ``learn project`` and return its exit code."""
    if arguments.node is not None:
        if arguments.starter:
            raise ConfigError("--starter cannot be combined with --node")
        return _grade(arguments)
    for name in ("stage", "keep_going", "out", "junit", "json"):
        if getattr(arguments, name):
            raise ConfigError(f"--{name.replace('_', '-')} needs --node COMMAND")
    if arguments.starter:
        _write_starter(arguments.starter)
    else:
        print(task(), end="")
    return Exit.OK


def _write_starter(language: str) -> None:
    path = Path(STARTERS[language])
    try:
        with path.open("x", encoding="utf-8") as file:
            file.write(starter(language))
    except FileExistsError:
        raise ConfigError(f"{path} already exists; move it away to get a new starter") from None
    if language == "go":
        build, command = "go build node.go && ", "./node"
    else:
        build, command = "", f"{console.PYTHON} node.py"
    print(f"wrote {path}")
    print(f"Grade it: {build}{command_hint(console.join(['learn', 'project', '--node', command]))}")


def _grade(arguments: argparse.Namespace) -> int:
    out = new_run_directory("project-run") if arguments.out is None else Path(arguments.out)
    submission = Submission(
        arguments.node, out, arguments.seed, parse_seconds(arguments.timeout, "--timeout")
    )
    check_output("--junit", arguments.junit, arguments.node.split())
    show = print_stderr if arguments.json else print_verdict
    points = {number: worth for text in arguments.stage for number, worth in parse_stages(text).items()}
    keep_going = arguments.keep_going or bool(points)
    stages, finished = len(points or STAGES), count(1)
    with Progress(sys.stderr, stages, None) as bar:

        def report(result: Result) -> None:
            bar.clear()
            show(str(result))
            done = next(finished)
            bar.show(done, f"{done} of {stages} stages")

        bar.show(0, f"0 of {stages} stages")
        grading = run_with_cleanup(grade(submission, points, report, keep_going=keep_going))
    if arguments.junit:
        shutil.copyfile(out / JUNIT, arguments.junit)
    found = grading.as_object()
    show(f"{grading.summary()}; results in {out}")
    if arguments.json:
        print_verdict(json.dumps(found))
    return Exit.OK if found["passed"] == found["total"] else Exit.FAILED


_STAGE_RANGE = re.compile(r"(?P<first>\d{1,3})(-(?P<last>\d{1,3}))?(=(?P<points>\d{1,6}(\.\d{1,6})?))?")


def parse_stages(text: str) -> dict[int, float]:
    """Return the points by stage for a value of ``--stage``, such as ``3`` or ``1-6=5,7-11=10``."""
    points: dict[int, float] = {}
    for part in text.split(","):
        found = _STAGE_RANGE.fullmatch(part.replace(" ", ""))
        numbers = range(0)
        if found:
            last = found["last"] or found["first"]
            numbers = range(int(found["first"]), int(last) + 1)
        if not found or not numbers or not STAGES.keys() >= set(numbers):
            raise ConfigError(
                f"--stage {text}: give stages from 1 to {len(STAGES)}, each with its points if you like, "
                "such as 3, 1-6 or 1-6=5,7-11=10"
            )
        worth = float(found["points"] or 1)
        points |= dict.fromkeys(numbers, int(worth) if worth.is_integer() else worth)
    return points
