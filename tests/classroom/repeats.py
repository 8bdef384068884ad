"""Checks the same answers again and again: ``python -m tests.classroom.repeats [NUMBER ...]``.

A student who runs the same file twice has to see the same. The cases written by hand are played with each
solution; then whole exercises, with their random schedules, judge the solution and all wrong answers. The
card has to be the same to the letter each time; where there is none, whatever was commanded and told.

All of it takes an hour on one core: a thousand times the cases, which are a second together, and fifty times
all answers. ``--write`` enters each exercise into docs/exercises.md as soon as it is done.
"""

import argparse
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout
from functools import partial
from hashlib import blake2b
from io import StringIO
from pathlib import Path
from typing import Any

from raftkv.classroom import script_check
from raftkv.classroom.answer import Answer, load
from raftkv.classroom.card import text
from raftkv.classroom.exercise import Lesson, lessons
from raftkv.classroom.script import play
from raftkv.classroom.script_check import ScriptCheck, checks_of
from tests.classroom.table import PAGE
from tests.classroom.test_exercises import HERE, check

TABLE = re.compile(r"(\n## The same each time\n.*?\n\|[-|]+\|\n)((?:\|[^\n]*\n)*)", re.S)
"""Where the page has it, and its rows."""


class Trace:
    """A digest of what was commanded and told."""

    def __init__(self) -> None:
        self._digest = blake2b(digest_size=16)

    def told(self, command: str, lines: list[str]) -> None:
        """Take in a command and what it made happen."""
        self._digest.update("\n".join((command, *lines, "")).encode())

    def __str__(self) -> str:
        """Return the digest."""
        return self._digest.hexdigest()


@contextmanager
def traced() -> Iterator[Trace]:
    """Take down all scripts that are played for a whole exercise."""
    trace = Trace()
    before: Any = vars(script_check)["play"]
    script_check.play = partial(play, on_command=trace.told)  # type: ignore[attr-defined]
    try:
        yield trace
    finally:
        script_check.play = before  # type: ignore[attr-defined]


def play_cases(one: ScriptCheck, answer: Answer) -> str:
    """Play the cases of a check once, and return the digest of all."""
    trace = Trace()
    code = one.code_of(answer)
    for case in one.all_cases():
        with redirect_stdout(StringIO()):
            failure = play(partial(one.stage, code), case.script, answer.path, on_command=trace.told)
        trace.told(case.claim.name, [str(failure)])
    return str(trace)


def check_whole(number: int, file: Path) -> str:
    """Check an answer once as students do, and return its card, or the digest of all that was played.

    An answer that draws chance of its own is wrong, and plays something else each time.
    """
    with traced() as trace:
        card = check(number, file)
    return str(trace) if card is None else text(card)


def demand_same(what: str, times: int, once: Callable[[], str]) -> None:
    """Do something ``times`` times. Raises AssertionError when it differs."""
    digests = {once() for _ in range(times)}
    assert len(digests) <= 1, f"{what}: {len(digests)} different runs in {times}"


def repeat(lesson: Lesson, cases: int, whole: int) -> str:
    """Repeat all of an exercise, and return a row of the table."""
    solution = load(lesson.solution)
    assert isinstance(solution, Answer)
    played = 0
    for one in checks_of(lesson).values():
        played += len(one.all_cases())
        demand_same(f"cases of {lesson.name}", cases, partial(play_cases, one, solution))
    answers = [lesson.solution, *sorted((HERE / "wrong" / f"{lesson.number:02}").glob("*.py"))]
    for file in answers:
        demand_same(f"{lesson.name}, {file.name}", whole, partial(check_whole, lesson.number, file))
    return f"| {lesson.number} | {played} | {cases if played else 0:,} | {len(answers)} | {whole} |"


def entered(row: str, page: str) -> str:
    """Return the page with a row in its table, in the place of what that said of the same exercise."""

    def fill(table: re.Match[str]) -> str:
        rows = {int(one.split()[1]): one for one in (*table[2].splitlines(), row)}
        return table[1] + "".join(f"{rows[number]}\n" for number in sorted(rows))

    return TABLE.sub(fill, page)


def main(words: list[str]) -> None:
    """Repeat all exercises."""
    parser = argparse.ArgumentParser(prog="python -m tests.classroom.repeats", description=__doc__)
    parser.add_argument("--cases", type=int, default=1000, metavar="N", help="how often cases are played")
    parser.add_argument("--whole", type=int, default=50, metavar="N", help="how often answers are checked")
    parser.add_argument("exercises", type=int, nargs="*", metavar="NUMBER", help="only these")
    parser.add_argument("--write", action="store_true", help=f"enter what was done into {PAGE.name}")
    arguments = parser.parse_args(words)
    for number in arguments.exercises or sorted(lessons()):
        row = repeat(lessons()[number], arguments.cases, arguments.whole)
        sys.stdout.write(f"{row}\n")
        sys.stdout.flush()
        if arguments.write:
            PAGE.write_text(entered(row, PAGE.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
