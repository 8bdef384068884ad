"""Checks that verdicts are deterministic: ``python -m tests.classroom.repeats [NUMBER ...]``.

The cases are run repeatedly on each solution. Then the full check, with its random schedules, is run
repeatedly on the solution and on all wrong answers. The failure report must be identical each time; for a
passing answer, all commands and their output must be.

The default run takes an hour on one core: 1,000 repetitions of the cases (one second each) and 50 of all
answers. ``--write`` records each exercise in docs/reports/exercises.md as soon as it is done.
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

TABLE = re.compile(r"(\n## Determinism\n.*?\n\|[-|]+\|\n)((?:\|[^\n]*\n)*)", re.S)
"""Matches the table's heading and its rows."""


class Trace:
    """A digest of commands and their output."""

    def __init__(self) -> None:
        self._digest = blake2b(digest_size=16)

    def record(self, command: str, lines: list[str]) -> None:
        """Add a command and its output to the digest."""
        self._digest.update("\n".join((command, *lines, "")).encode())

    def __str__(self) -> str:
        """Return the digest."""
        return self._digest.hexdigest()


@contextmanager
def traced() -> Iterator[Trace]:
    """Trace every script that an exercise's check runs."""
    trace = Trace()
    before: Any = vars(script_check)["play"]
    script_check.play = partial(play, on_command=trace.record)  # type: ignore[attr-defined]
    try:
        yield trace
    finally:
        script_check.play = before  # type: ignore[attr-defined]


def play_cases(one: ScriptCheck, answer: Answer) -> str:
    """Run the cases of a check once, and return their digest."""
    trace = Trace()
    code = one.code_of(answer)
    for case in one.all_cases():
        with redirect_stdout(StringIO()):
            failure = play(partial(one.stage, code), case.script, answer.path, on_command=trace.record)
        trace.record(case.claim.name, [str(failure)])
    return str(trace)


def check_whole(number: int, file: Path) -> str:
    """Run the full check once, and return the failure report, or the digest of all runs if it passes.

    Failures are compared by report only, because an answer that uses unseeded randomness runs differently
    each time.
    """
    with traced() as trace:
        card = check(number, file)
    return str(trace) if card is None else text(card)


def assert_deterministic(what: str, times: int, once: Callable[[], str]) -> None:
    """Call ``once`` ``times`` times, and assert that the results are equal."""
    digests = {once() for _ in range(times)}
    assert len(digests) <= 1, f"{what}: {len(digests)} different runs in {times}"


def repeat(lesson: Lesson, cases: int, whole: int) -> str:
    """Repeat an exercise's checks, and return its row of the table."""
    solution = load(lesson.solution)
    assert isinstance(solution, Answer)
    played = 0
    for one in checks_of(lesson).values():
        played += len(one.all_cases())
        assert_deterministic(f"cases of {lesson.name}", cases, partial(play_cases, one, solution))
    answers = [lesson.solution, *sorted((HERE / "wrong" / f"{lesson.number:02}").glob("*.py"))]
    for file in answers:
        assert_deterministic(f"{lesson.name}, {file.name}", whole, partial(check_whole, lesson.number, file))
    return f"| {lesson.number} | {played} | {cases if played else 0:,} | {len(answers)} | {whole} |"


def with_row(row: str, page: str) -> str:
    """Return the page with ``row`` inserted into its table, replacing that exercise's old row."""

    def fill(table: re.Match[str]) -> str:
        rows = {int(one.split()[1]): one for one in (*table[2].splitlines(), row)}
        return table[1] + "".join(f"{rows[number]}\n" for number in sorted(rows))

    return TABLE.sub(fill, page)


def main(argv: list[str]) -> None:
    """Repeat the selected exercises."""
    parser = argparse.ArgumentParser(prog="python -m tests.classroom.repeats", description=__doc__)
    parser.add_argument("--cases", type=int, default=1000, metavar="N", help="repetitions of the cases")
    parser.add_argument("--whole", type=int, default=50, metavar="N", help="repetitions of the full check")
    parser.add_argument("exercises", type=int, nargs="*", metavar="NUMBER", help="only these")
    parser.add_argument("--write", action="store_true", help=f"record the results in {PAGE.name}")
    arguments = parser.parse_args(argv)
    for number in arguments.exercises or sorted(lessons()):
        row = repeat(lessons()[number], arguments.cases, arguments.whole)
        sys.stdout.write(f"{row}\n")
        sys.stdout.flush()
        if arguments.write:
            PAGE.write_text(with_row(row, PAGE.read_text(encoding="utf-8")), encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
