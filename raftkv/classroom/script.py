"""Runs scripts: sequences of one-line commands that exercise a student's code.

A script is plain data, so it can be read, stored, shrunk and replayed. Its first command creates the test
harness (``Stage``), which interprets all other commands except ``expect``. ``expect n2 ...`` requires its
text to occur in the output since the previous ``expect``, or in a status line that starts with ``n2``.
"""

import sys
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from difflib import SequenceMatcher
from itertools import chain
from pathlib import Path
from typing import NamedTuple, NoReturn, Protocol

from raftkv.classroom.answer import CallTracer, Endless, described, no_endless_call, place_of
from raftkv.classroom.claims import (
    NO_BREAKPOINT,
    NO_EXCEPTION,
    NO_VERDICT,
    RETURNS,
    WRITTEN,
    Claim,
)
from raftkv.classroom.sandbox_rules import REMOVED
from raftkv.lab.rafttest.cluster import Impossible
from raftkv.lab.rafttest.shrink import Script

EXPECT = "expect "

WITHHELD = "it calls a function of raftkv that would give the answer away and is withheld."

USE_PDB = "it calls the debugger. Remove that call; `raftkv learn pdb N` stops in your code."

UNEXPECTED = Claim("unexpected", "exercise", "The run produces the output that the script expects.")


class Stage(Protocol):
    """A test harness that runs script commands against the code under test."""

    @property
    def lines(self) -> list[str]:
        """The output of the last command. This is always the same list object."""

    def do(self, command: str) -> None:
        """Run one command.

        Raises Impossible if the command does not apply in the current state, and Broken if it shows that the
        code is wrong. Any other exception is the student's if it passes through their file.
        """

    def status(self) -> list[str]:
        """Return the current state, as lines that each start with the name of their subject."""


class Broken(Exception):
    """A property was violated. ``place`` overrides the location from the traceback.

    ``node_id`` is the server at fault, if that is known.
    """

    def __init__(
        self, claim: Claim, detail: str, place: str = "", *, expected: str = "", node_id: int | None = None
    ) -> None:
        super().__init__(detail)
        self.claim = claim
        self.place = place
        self.expected = expected
        self.node_id = node_id


class BreakpointReached(BaseException):
    """Raised by ``breakpoint()`` during a check; ``except Exception`` in an answer does not catch it."""


@contextmanager
def no_breakpoint() -> Iterator[None]:
    """Make ``breakpoint()`` raise ``BreakpointReached``, and ``pdb.set_trace()`` too if pdb is imported."""

    def refuse(*arguments: object, **options: object) -> NoReturn:
        raise BreakpointReached(USE_PDB)

    # The globals of the module pdb. If it is not imported, a throwaway dict takes the assignments.
    pdb = vars(sys.modules["pdb"]) if "pdb" in sys.modules else {}
    old_hook, old_set_trace = sys.breakpointhook, pdb.get("set_trace")
    sys.breakpointhook = pdb["set_trace"] = refuse
    try:
        yield
    finally:
        sys.breakpointhook, pdb["set_trace"] = old_hook, old_set_trace


class Failure(NamedTuple):
    """A violated property, and the script up to the command that revealed it, or the state that did.

    ``expected`` and ``state`` are as in ``Card``. ``field`` names the wrong value, and ``node_id`` the server
    that has it, if they are known.
    """

    claim: Claim
    detail: str
    place: str
    script: Script
    expected: str = ""
    state: tuple[str, ...] = ()
    field: str = ""
    node_id: int | None = None


class StatePosition(NamedTuple):
    """The index of a specification in its check, and the index of a state in that specification."""

    spec: int
    state: int


class Found(NamedTuple):
    """A failure and the seed that reproduces it. The seed is None if every check reproduces it."""

    failure: Failure
    seed: int | None = None
    stage: str = ""
    """The stage that failed, in an exercise that has stages."""
    position: StatePosition | None = None
    """The state that failed; None if a script failed."""


OnCommand = Callable[[str, list[str]], None]
"""Callback that receives each command and its output."""


def play(
    make: Callable[[str], Stage],
    script: Script,
    answer: Path,
    *,
    on_command: OnCommand = lambda command, lines: None,
    watch: CallTracer | None = None,
    draw: Callable[[Stage], Iterable[str]] = lambda stage: (),
) -> Failure | None:
    """Run a script and return its first failure, or None. Impossible commands are skipped.

    ``make`` builds the harness from the first command. Calls traced by ``watch`` are added to the output.
    ``draw`` yields further commands after the script, and these may depend on the harness's state.
    """
    done = [script[0]]  # the commands that have run, which a failure carries
    output: list[str] = []  # the lines since the last ``expect``
    try:
        with no_endless_call(answer), no_breakpoint():
            stage = _begin(make, script[0], on_command, watch)
            for command in chain(script[1:], draw(stage)):
                done.append(command)
                try:
                    _do(stage, command, output)
                except Impossible:
                    stage.lines[:] = ["not possible now"]
                    done.pop()
                finally:
                    on_command(command, stage.lines)
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
        return failure_from(error, tuple(done), answer)
    return None


def _begin(
    make: Callable[[str], Stage], command: str, on_command: OnCommand, watch: CallTracer | None
) -> Stage:
    """Build the harness, and report the student's calls during construction even if it fails."""
    lines: list[str] = []
    if watch is not None:
        watch.tell = lines.append
    try:
        stage = make(command)
    finally:
        on_command(command, lines)
    if watch is not None:
        watch.tell = stage.lines.append
    return stage


def _do(stage: Stage, command: str, output: list[str]) -> None:
    """Run a command and add its lines to ``output``, or check an ``expect`` against those and clear them."""
    if not command.startswith(EXPECT):
        stage.do(command)
        output += stage.lines
        return
    text = command.removeprefix(EXPECT)
    subject = text.split(maxsplit=1)[0]
    status = [line for line in stage.status() if line.startswith(f"{subject} ")]
    stage.lines[:] = status
    if not any(text in line for line in (*output, *status)):
        # Report the line about the same subject that is most like the expected one.
        similar = [line for line in (*status, *output) if line.startswith(f"{subject} ")]
        closest = max(
            similar,
            key=lambda line: SequenceMatcher(None, line[: len(text)], text).ratio(),
            default="that did not happen",
        )
        raise Broken(UNEXPECTED, closest.rstrip(","), expected=f"{text.rstrip(',')}.")
    output.clear()


def failure_from(error: BaseException, script: Script, answer: Path) -> Failure:
    """Convert an exception from a run into a ``Failure``."""
    place = place_of(error, answer)
    match error:
        case Broken():
            place = error.place or place_of(error.__cause__, answer)
            if error.claim == NO_EXCEPTION and error.__cause__ is not None and not place:
                # No line of the answer is involved, so the cause may be an internal error of raftkv.
                return failure_from(error.__cause__, script, answer)
            return Failure(error.claim, f"{error}.", place, script, error.expected, node_id=error.node_id)
        case Endless():
            return Failure(RETURNS, f"{error}.", place, script)
        case BreakpointReached():
            return Failure(NO_BREAKPOINT, USE_PDB, place, script)
        case NotImplementedError() if error.args == (REMOVED,):
            return Failure(WRITTEN, WITHHELD, place, script)
        case NotImplementedError():
            _file_and_line, _, method = place.partition(" ")
            return Failure(WRITTEN, f"{method or error} is not implemented yet.", place, script)
        case _ if place:
            return Failure(NO_EXCEPTION, described(error) + _raised_in(error, answer), place, script)
        case _:
            return Failure(
                NO_VERDICT, f"raftkv raised this outside your code: {described(error)}", "", script
            )


def _raised_in(error: BaseException, answer: Path) -> str:
    """Return a remark if the exception only passed through the student's file, from a function of raftkv."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    frame = frames[-1]  # the one that raised it
    module = str(frame.f_globals.get("__name__"))
    if not module.startswith("raftkv.") or frame.f_code.co_filename == str(answer):
        return ""
    return f" (raised in raftkv's {frame.f_code.co_qualname}, during a call from your code)"
