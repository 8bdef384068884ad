"""Arguments of the course's subcommands: ``learn`` and ``grade``."""

import argparse
import re
from functools import partial
from typing import Any

from raftkv.cli.args import JSON, GetHandler, may_be_empty, parent, positive, subcommand
from raftkv.cli.course.arguments import exercise_numbers
lazy from raftkv.cli.course import grade, learn, project, site

_NUMBER_HELP = "exercise number, or its file in the current directory"
_NUMBER = parent("number", metavar="N", help=_NUMBER_HELP)
_TWIST_HELP = "use this variant of the exercise from now on ('' for none)"
_TWIST = parent("--twist", type=may_be_empty, metavar="NAME", help=_TWIST_HELP)


def add_subcommands(subparsers: Any) -> None:
    """Add ``learn`` and ``grade``."""
    _add_learn(subparsers)
    _add_grade(subparsers)


def _learn(action: str) -> GetHandler:
    return lambda: partial(learn.run, action)


def _points(text: str) -> list[tuple[int, float]]:
    """Parse a value of ``--points``, such as ``14=20`` or ``4,5=2.5,14=20``. This is an argument type."""
    part = r"([^=]+)=\s*(\d{1,5}(?:\.\d\d?)?)\s*(?:,|$)"
    pairs = re.findall(part, text)
    if not re.fullmatch(f"(?:{part})+", text) or not all(float(points) for _, points in pairs):
        raise argparse.ArgumentTypeError(
            f"{text!r}: give exercises and their points, as in 14=20 or 0-6=2.5,14=20; "
            "points are above 0, and have at most two decimals"
        )
    return [(number, float(points)) for numbers, points in pairs for number in exercise_numbers(numbers)]


def _add_learn(subparsers: Any) -> None:
    text = "implement Raft yourself, one rule at a time, in files in the current directory"
    parser = subcommand(subparsers, "learn", text, _learn("list"))
    parser.set_defaults(json=False)
    group = parser.add_subparsers(
        title="subcommands", metavar="SUBCOMMAND", description="the default is list"
    )
    subcommand(group, "list", "list the exercises and your progress", _learn("list"))
    subcommand(group, "report", "write your progress to learn-report.md", _learn("report"))
    text = "print an exercise and create the file to fill in"
    add = subcommand(group, "start", text, _learn("start"), _TWIST).add_argument
    add("number", nargs="+", metavar="N", help="exercise numbers, as in 2, 0-6 or 4,5,14, or a file's name")

    text = "check your answer, and explain any failure"
    add = subcommand(group, "check", text, _learn("check"), _NUMBER, _TWIST).add_argument
    add("--watch", action="store_true", help="check again whenever the file is saved")
    add(
        "--seed", type=int, default=0, metavar="SEED", help="first seed for the random schedules (default: 0)"
    )
    add("--long", action="store_true", help="run sixty times as many random schedules")
    subcommand(group, "hint", "print the next hint about your failure", _learn("hint"), _NUMBER)

    seed = parent(
        "--seed", type=int, default=0, metavar="SEED", help="the seed given to `check` (default: 0)"
    )
    text = "show the failure, or a guided scenario, as a page in the browser"
    add = subcommand(group, "show", text, _learn("show"), seed).add_argument
    add("number", nargs="?", metavar="N", help=_NUMBER_HELP)
    text = (
        "play a narrated scenario instead: write, election, split-vote, log-repair, partitioned-leader, "
        "figure-8, figure-8e, stale-read, snapshot or membership"
    )
    add("--scenario", metavar="NAME", help=text)
    subcommand(group, "step", "go through the failure one step at a time", _learn("step"), _NUMBER, seed)
    pdb = subcommand(
        group, "pdb", "debug your code where it fails, or at one step", _learn("pdb"), _NUMBER, seed
    )
    pdb.add_argument(
        "step",
        type=positive,
        nargs="?",
        metavar="STEP",
        help="step number in the report (default: where it fails)",
    )

    why = subcommand(group, "why", "explain why a rule or invariant must hold", _learn("why"))
    why.add_argument("rule", metavar="RULE", help="its name in a failure report, or a section such as 5.4.1")
    text = "start an exercise again; your file is kept as NAME.py.old, and older copies get a number"
    subcommand(group, "reset", text, _learn("reset"), _NUMBER)
    text = "print the reference solution, once you have passed"
    solution = subcommand(group, "solution", text, _learn("solution"), _NUMBER)
    solution.add_argument("--give-up", action="store_true", help="print it even if you have not passed")
    _add_project(group)
    _add_site(group)


def _add_site(group: Any) -> None:
    text = "write the course as a static web site, with exercises that are checked in the browser"
    add = subcommand(group, "site", text, lambda: site.run).add_argument
    add("directory", metavar="DIR", help="where to write it; the first build needs npm and a network")
    text = "offer only these exercises, as in 2, 0-6 or 7,8,13; may be repeated (default: all)"
    add("--exercise", type=exercise_numbers, action="extend", default=[], metavar="N", help=text)
    text = "use the chapters in this directory; if it does not exist, copy raftkv's there first, to edit them"
    add("--chapters", metavar="DIR", help=text)
    add("--solutions", action="store_true", help="let students see the reference solutions")
    text = "let students install raftkv from the site; the package has all solutions"
    add("--wheel", action="store_true", help=text)
    add("--serve", action="store_true", help="then serve the site on this machine, until Ctrl-C")
    add("--port", type=int, default=8000, metavar="PORT", help="the port for --serve (default: 8000)")


def _add_project(group: Any) -> None:
    text = "build a whole Raft key-value store in any language; without options, print the task"
    add = subcommand(group, "project", text, lambda: project.run, JSON).add_argument
    add("--starter", choices=("python", "go"), help="write node.py or node.go, a node without Raft")
    add("--node", metavar="COMMAND", help="grade the node that this command starts")
    text = (
        "run only these stages, from 1 to 15, and give each POINTS (default: 1), as in 3 or 1-6=5,7-11=10; "
        "may be repeated (default: all that apply to the node, up to the first of each kind that fails)"
    )
    add("--stage", action="append", default=[], metavar="N[-M][=POINTS]", help=text)
    add("--keep-going", action="store_true", help="continue after a stage fails")
    add("--seed", type=int, default=0, metavar="N", help="seed for the requests and faults (default: 0)")
    text = "how long nodes may take to start, or to acknowledge the next request (default: 30s)"
    add("--timeout", default="30s", metavar="DURATION", help=text)
    add("--out", metavar="DIR", help="a new directory for the results (default: project-run-N)")
    add("--junit", metavar="FILE", help="also write the JUnit report to this file")


def _add_grade(subparsers: Any) -> None:
    parser = subcommand(subparsers, "grade", "grade a class's submissions", lambda: grade.run)
    add = parser.add_argument
    add(
        "directory",
        metavar="DIR",
        help="directory or zip archive: a directory for each student, a download from Canvas, Moodle or "
        "Gradescope, or one student's answers; or a single answer's file; "
        "with --kit, the directory to write",
    )
    students = parser.add_mutually_exclusive_group()
    text = "the students, as CSV: your own list, or an export from Canvas or Moodle"
    students.add_argument("--roster", metavar="FILE", help=text)
    text = "treat DIR as one student's submission, even if it has subdirectories"
    students.add_argument("--single", action="store_true", help=text)
    text = "your own points and comments, as CSV with the columns student, exercise, points and comment"
    add("--decisions", metavar="FILE", help=text)
    text = "print a roster that assigns each student a twist of exercise 14, instead of grading"
    add("--hand-out", action="store_true", help=text)
    text = "take each student's twist from this file, which --hand-out has printed"
    add("--twists", metavar="FILE", help=text)
    add(
        "--salt",
        default="",
        metavar="SECRET",
        help="a secret of yours that selects the hidden test schedules",
    )
    formats = ("gradescope", "junit", "csv", "html", "projector", "review", "canvas", "moodle")
    add("--out", choices=formats, default="csv", help="output format (default: csv)")
    text = "the gradebook column that --out canvas and --out moodle fill (default: raftkv)"
    add("--assignment", default="raftkv", metavar="TITLE", help=text)
    text = "scale the points to the assignment's maximum in Canvas or Moodle; needs --exercise"
    add("--scale", action="store_true", help=text)
    add(
        "--into",
        metavar="DIR",
        help="also write each format, the open cases and each student's feedback to this new directory, "
        "with feedback.zip for a download from Canvas or Moodle; canvas or moodle only if --out names it",
    )
    add(
        "--partial",
        action="store_true",
        help="give points for each stage of exercise 14 up to the first that fails",
    )
    _add_kit(parser)
    text = (
        "grade only these exercises, as in 2, 0-6 or 7,8,13; may be repeated "
        "(default: each one that any student has submitted)"
    )
    add("--exercise", type=exercise_numbers, action="extend", default=[], metavar="N", help=text)
    text = (
        "the points of exercises, as in 14=20 or 0-6=2.5,14=20; may be repeated "
        "(default: one for each ten minutes that `learn list` estimates)"
    )
    add("--points", type=_points, action="extend", default=[], metavar="N=POINTS", help=text)


def _add_kit(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    text = "write an autograder into DIR, instead of grading: for Gradescope, or with classroom a GitHub "
    text += "Actions workflow; needs --exercise or --project"
    add("--kit", choices=("gradescope", "classroom"), help=text)
    text = "with --kit: grade the Raft project, whose node this command starts in the submission's directory"
    add("--project", metavar="COMMAND", help=text)
    text = "with --project: run this command first, for example to compile the node"
    add("--build", default="", metavar="COMMAND", help=text)
    text = "with --project: grade these stages, as for `learn project`; may be repeated (default: all)"
    add("--stage", action="append", default=[], metavar="STAGES", help=text)
