"""The arguments of ``raftkv learn``."""

from argparse import ArgumentParser
from typing import Any

from raftkv.cli.words import Later, parent, positive, verb


def add_learn(verbs: Any) -> None:
    """Add the verb with its actions."""
    learn = verbs.add_parser(
        "learn",
        help="write Raft yourself, rule by rule",
        description="Write Raft yourself, rule by rule, in files of the current folder.",
        allow_abbrev=False,
    )
    actions = learn.add_subparsers(title="actions", metavar="ACTION", description="without one: list")
    learn.set_defaults(run=Later("course.learn.run", "list"), json=False)
    number = parent("number", type=int, metavar="N", help="the exercise's number")
    twist = parent("--twist", metavar="NAME", help="from now on with this change of a rule ('' for none)")
    verb(actions, "list", "list the exercises and how far you are", Later("course.learn.run", "list"))
    verb(
        actions,
        "report",
        "write what you have done so far to learn-report.md",
        Later("course.learn.run", "report"),
    )
    verb(
        actions,
        "start",
        "explain an exercise and write the file to fill in",
        Later("course.learn.run", "start"),
        number,
        twist,
    )
    _add_check(actions, number, twist)
    verb(
        actions,
        "hint",
        "give a hint; each time one that tells more",
        Later("course.learn.run", "hint"),
        number,
    )
    show = verb(
        actions,
        "show",
        "show what is wrong as a page in the browser",
        Later("course.learn.run", "show"),
        number,
    )
    step = verb(
        actions, "step", "go through what is wrong step by step", Later("course.learn.run", "step"), number
    )
    debug = verb(
        actions,
        "pdb",
        "stop in your code at a step of what is wrong",
        Later("course.learn.run", "pdb"),
        number,
    )
    debug.add_argument("step", type=positive, metavar="STEP", help="the step's number on the card")
    for one in (show, step, debug):
        one.add_argument("--seed", type=int, default=0, metavar="S", help="as check had it (default: 0)")
    why = verb(actions, "why", "say why a rule has to hold", Later("course.learn.run", "why"))
    why.add_argument("rule", metavar="RULE", help="its name, as a card has it, or a section like 5.4.1")
    verb(
        actions,
        "reset",
        "begin an exercise again; your file is kept as NAME.py.old",
        Later("course.learn.run", "reset"),
        number,
    )
    solution = verb(
        actions,
        "solution",
        "print a right answer, once you have passed",
        Later("course.learn.run", "solution"),
        number,
    )
    solution.add_argument("--give-up", action="store_true", help="print it all the same")


def _add_check(actions: Any, number: ArgumentParser, twist: ArgumentParser) -> None:
    check = verb(
        actions,
        "check",
        "say whether your answer is right, and why not",
        Later("course.learn.run", "check"),
        number,
        twist,
    )
    check.add_argument("--watch", action="store_true", help="check again whenever the file is saved")
    check.add_argument(
        "--seed", type=int, default=0, metavar="S", help="begin with these random schedules (default: 0)"
    )
    check.add_argument("--long", action="store_true", help="play sixty times as many")
