"""Plays scripts: commands, one a line, that make a student's code do something.

A script is plain data, so it can be read, kept, cut shorter and played again. Its first command sets the
stage. What the commands mean is known to the ``Stage`` alone, but for one: ``expect n2 ...`` demands that
these words were told since the last ``expect``, or are part of a line of the status that begins with ``n2``.
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from typing import NamedTuple, NoReturn, Protocol

from raftkv.classroom.answer import Endless, Watch, described, no_endless_call, place_of
from raftkv.classroom.claims import NO_BREAKPOINT, NO_EXCEPTION, RETURNS, RIGHT_TYPE, WRITTEN, Claim
from raftkv.lab.ddmin import Script
from raftkv.lab.rafttest.group import Impossible

EXPECT = "expect "

NOT_THERE = "it relies on a function of raftkv that is an answer itself, and is not there."

USE_PDB = "it calls the debugger. Remove that call; `raftkv learn pdb N STEP` stops in your code at a step."

UNEXPECTED = Claim("unexpected", "exercise", "What a script expects is told.")


class Stage(Protocol):
    """What a script is played on: somebody's code, with the little that it needs around it."""

    @property
    def lines(self) -> list[str]:
        """What the last command made happen; always the same list."""

    def do(self, command: str) -> None:
        """Carry out a command.

        Raises Impossible if it makes no sense now, and Broken if it shows that the code is wrong. All else
        that it raises counts as raised by the student's code.
        """

    def status(self) -> list[str]:
        """Return how things are now; each line begins with the name of what it is about."""


class Broken(Exception):
    """Something did not hold. ``place``: where in the student's file, if that is not where it came from."""

    def __init__(self, claim: Claim, detail: str, place: str = "") -> None:
        super().__init__(detail)
        self.claim = claim
        self.place = place


class BreakpointReached(BaseException):
    """Raised by ``breakpoint()`` during a check; ``except Exception`` in an answer does not catch it."""


@contextmanager
def no_breakpoint() -> Iterator[None]:
    """Make ``breakpoint()`` raise ``BreakpointReached``, and ``pdb.set_trace()`` too if pdb is imported."""

    def refuse(*arguments: object, **options: object) -> NoReturn:
        raise BreakpointReached(USE_PDB)

    pdb = vars(sys.modules["pdb"]) if "pdb" in sys.modules else {}
    before = sys.breakpointhook, pdb.get("set_trace")
    sys.breakpointhook = pdb["set_trace"] = refuse
    try:
        yield
    finally:
        sys.breakpointhook, pdb["set_trace"] = before


class Failure(NamedTuple):
    """A claim that did not hold, and the commands up to the one that showed it."""

    claim: Claim
    detail: str
    place: str
    script: Script


class Found(NamedTuple):
    """A failure, and the seed that showed it (None: any check does)."""

    failure: Failure
    seed: int | None = None


class CodeLine(str):
    """A line that says what the student's code did."""


Told = Callable[[str, list[str]], None]
"""Hears of each command, and what it made happen."""


def play(
    make: Callable[[str], Stage],
    script: Script,
    answer: Path,
    *,
    told: Told = lambda command, lines: None,
    watch: Watch | None = None,
    draw: Callable[[Stage], Iterable[str]] = lambda stage: (),
) -> Failure | None:
    """Play a script and return what breaks first, or None. What is impossible is left out.

    ``make`` sets the stage by the first command. What ``watch`` sees becomes part of what is told. ``draw``
    goes on with commands that may depend on how things are by then.
    """
    done, heard = [script[0]], list[str]()
    try:
        with no_endless_call(answer), no_breakpoint():
            stage = _begin(make, script[0], told, watch)
            for command in chain(script[1:], draw(stage)):
                done.append(command)
                try:
                    _do(stage, command, heard)
                except Impossible:
                    stage.lines[:] = ["not possible now"]
                    done.pop()
                finally:
                    told(command, stage.lines)
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001 (whatever a student's file may raise, SystemExit too)
        return judged(error, tuple(done), answer)
    return None


def _begin(make: Callable[[str], Stage], command: str, told: Told, watch: Watch | None) -> Stage:
    """Set the stage. What the student's code does meanwhile is told too, and all the more if it fails."""
    lines: list[str] = []
    if watch is not None:
        watch.tell = lambda text: lines.append(CodeLine(text))
    try:
        stage = make(command)
    finally:
        told(command, lines)
    if watch is not None:
        watch.tell = lambda text: stage.lines.append(CodeLine(text))
    return stage


def _do(stage: Stage, command: str, heard: list[str]) -> None:
    if not command.startswith(EXPECT):
        stage.do(command)
        heard += stage.lines
        return
    text = command.removeprefix(EXPECT)
    subject = text.split(maxsplit=1)[0]
    status = [line for line in stage.status() if line.startswith(f"{subject} ")]
    stage.lines[:] = status
    if not any(text in line for line in (*heard, *status)):
        raise Broken(UNEXPECTED, f"it should have come to this: {text.rstrip(',')}")
    heard.clear()


def judged(error: BaseException, script: Script, answer: Path) -> Failure:
    """Return what an error says about the student's code."""
    place = place_of(error, answer)
    match error:
        case Broken():
            place = error.place or place_of(error.__cause__, answer)
            return Failure(error.claim, f"{error}.", place, script)
        case Endless():
            return Failure(RETURNS, f"{error}.", place, script)
        case BreakpointReached():
            return Failure(NO_BREAKPOINT, USE_PDB, place, script)
        case NotImplementedError():
            missing = f"{place.partition(' ')[2]} is not written yet." if place else NOT_THERE
            return Failure(WRITTEN, missing, place, script)
        case _:
            return Failure(NO_EXCEPTION, described(error), place, script)


def wrong_type(text: str, place: str) -> Broken:
    """Return the error for a rule that returned something else than its signature says."""
    return Broken(RIGHT_TYPE, text, place)
