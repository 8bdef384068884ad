"""``raftkv learn project``: print the task, write a starter, or grade a node."""

import argparse
import json
import shutil
import textwrap
from pathlib import Path

from raftkv.classroom.project import STARTERS, starter, task
from raftkv.classroom.project.grade import Result, Submission, as_object, grade
from raftkv.classroom.project.stages import STAGES
from raftkv.cli.args import parse_seconds
from raftkv.cli.exits import Exit
from raftkv.cli.lab.chaos import check_junit_path, run_with_cleanup
from raftkv.cli.output import print_stderr, print_verdict
from raftkv.errors import ConfigError
from raftkv.lab.chaos.report.report import JUNIT
from raftkv.lab.chaos.report.run_dir import new_run_directory
from raftkv.lab.cluster.errors import command_hint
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
    build, command = (
        ("go build node.go && ", "./node") if language == "go" else ("", f"{console.PYTHON} node.py")
    )
    print(f"wrote {path}")
    print(f"Grade it: {build}{command_hint(console.join(['learn', 'project', '--node', command]))}")


def _grade(arguments: argparse.Namespace) -> int:
    out = new_run_directory("project-run") if arguments.out is None else Path(arguments.out)
    submission = Submission(
        arguments.node, out, arguments.seed, parse_seconds(arguments.timeout, "--timeout")
    )
    check_junit_path(arguments.junit)
    show = print_stderr if arguments.json else print_verdict
    numbers = sorted(set(arguments.stage or STAGES))
    keep_going = arguments.keep_going or bool(arguments.stage)
    results = run_with_cleanup(
        grade(submission, numbers, lambda one: show(_text(one)), keep_going=keep_going)
    )
    if arguments.junit:
        shutil.copyfile(out / JUNIT, arguments.junit)
    found = as_object(results)
    summary = f"{found['passed']} of {found['total']} stages passed; results in {out}"
    print_verdict(json.dumps(found) if arguments.json else summary)
    return Exit.OK if found["passed"] == found["total"] else Exit.FAILED


def _text(result: Result) -> str:
    head = f"stage {result.stage}, {result.title}: {result.status}"
    if result.status == "skipped":
        return head
    head += f" ({result.operations} requests, {result.seconds:.1f} s)"
    if result.status == "passed":
        return head
    lines = [f"{result.check or 'no verdict'}: {result.observed}"]
    lines += textwrap.wrap(f"Usual cause: {result.cause}", 100) if result.cause else []
    lines.append(f"report: {result.report}")
    return f"{head}\n" + textwrap.indent("\n".join(lines), "  ")
