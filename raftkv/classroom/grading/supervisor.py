"""Starts a box with a submission in it, asks, and stops waiting for who does not answer.

Nothing rests on the box behaving: it may answer nonsense, too much, or nothing. Whatever happens, the process
is gone when the ``with`` block ends, and it can have started no other one.
"""

import os
import selectors
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple

import msgpack

from raftkv.classroom.claims import CONTRACT, RETURNS, Claim
from raftkv.classroom.grading.far import SPEAKS, Lent, read_answer, value_of
from raftkv.classroom.grading.sandbox import MEMORY_BYTES
from raftkv.classroom.grading.scripts import Task
from raftkv.classroom.grading.structure import Structure
from raftkv.classroom.grading.values import LENGTH_BYTES, MOST_BYTES, framed
from raftkv.classroom.script import Broken
from raftkv.errors import ConfigError

ANSWER_SECONDS = 1.0
"""Of computing for one answer; a sound one takes some microseconds, the first one some milliseconds."""

READ_SECONDS = 10.0
"""The same for reading the source, before anything of it runs; the longest one takes one."""

LOOK_SECONDS = 0.1

READ_BYTES = 1 << 16

IDLE_LOOKS = 10
"""Looks in a row that find the process asleep, and no answer: it waits for something that can't come."""

MOST_LOOKS = 600
"""Looks at all; they end the waiting where the system does not tell how a process is."""

MOST_ANSWERED = 64 << 20
"""Bytes in all answers together; a check needs a tenth of it."""

_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
"""Some Pythons on macOS have no poll()."""

STAYS = Claim("stays", CONTRACT, "A core answers as long as it is asked.")


class Box:
    """A process with a submission in it. Asking raises Broken when it is wrong."""

    def __init__(self, package: Path) -> None:
        """Start it on a copy of the package."""
        path = os.pathsep.join((str(package), str(Path(msgpack.__file__).parents[1])))
        self._process = subprocess.Popen(
            [sys.executable, "-c", "from raftkv.classroom.grading.worker import main; main()"],
            cwd=package,
            env={"PYTHONPATH": path, "PYTHONHASHSEED": "0", "LC_ALL": "C.UTF-8"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        assert self._process.stdin is not None and self._process.stdout is not None, "both are pipes"
        self._requests, self._answers = self._process.stdin.fileno(), self._process.stdout.fileno()
        os.set_blocking(self._requests, False)
        self._watched = 0
        self._lent = Lent()
        self._left = MOST_ANSWERED
        self._buffer = bytearray()
        self.seconds = READ_SECONDS
        self.structure: Structure = {}
        """The submission's fingerprints, from ``begin`` on."""
        self.gone: list[int] = []
        """Numbers of things in the box that nobody needs any more."""

    def __enter__(self) -> "Box":
        return self

    def __exit__(self, kind: type[BaseException] | None, error: object, trace: TracebackType | None) -> None:
        self._process.kill()
        self._process.wait()
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None, "see __init__"
            pipe.close()

    def begin(self, exercise: str, check: str, task: Task) -> None:
        """Lock the box, and put a submission in. Raises ConfigError if this system can't lock one."""
        try:
            self._send(framed((exercise, check)))
            self._answer()
        except (Broken, OSError) as error:
            raise ConfigError(f"no submission can be locked up here, so none is run: {error}") from None
        self._watched = self._process.pid
        self._send(framed(task))
        try:
            self.structure = value_of(self._answer())
        except Broken:  # the source alone was too much
            self._process.kill()
        self.seconds = ANSWER_SECONDS

    def ask(self, verb: str, number: int, *rest: Any) -> Any:
        """Return the next answer: the box plays the same scripts, and knows the question."""
        for argument in rest:
            self._lent.lend(argument)
        while (answer := self._answer())[0] == "called":
            self._lent.call(*answer[1:])
        return value_of(answer)

    def question(self, *words: Any) -> Any:
        """Ask a ``Witness`` something. Raises Broken if it does, or if there is no sound answer."""
        self._send(framed(words))
        return value_of(self._answer())

    def _answer(self) -> tuple[Any, ...]:
        length = int.from_bytes(self._take(LENGTH_BYTES), "big")
        self._left -= length
        if length > MOST_BYTES or self._left < 0:
            raise Broken(SPEAKS, "it sends without end")
        return read_answer(self._take(length))

    def _send(self, data: bytes) -> None:
        with suppress(BrokenPipeError):  # it ended, and may have said why
            while data:
                _wait(self._requests, selectors.EVENT_WRITE, self._watched, self.seconds)
                data = data[os.write(self._requests, data) :]

    def _take(self, length: int) -> bytes:
        while len(self._buffer) < length:
            _wait(self._answers, selectors.EVENT_READ, self._watched, self.seconds)
            part = os.read(self._answers, READ_BYTES)
            if not part:
                raise Broken(STAYS, "the process with the submission ended")
            self._buffer += part
        data = bytes(self._buffer[:length])
        del self._buffer[:length]
        return data


def _wait(pipe: int, event: int, process: int, seconds: float) -> None:
    """Wait until a pipe is ready. Raises Broken if that makes no sense any longer, by what the process does.

    Not by the clock, which a busy machine bends. Process 0: nothing of a submission runs yet.
    """
    selector, looks = _Selector(), list[_Look]()
    selector.register(pipe, event)
    while not selector.select(LOOK_SECONDS):
        looks.append(_look(process))
        if looks[-1].resident_bytes > MEMORY_BYTES:  # the system did not enforce the limit
            raise Broken(STAYS, "the process with the submission used too much memory")
        if looks[-1].computed - looks[0].computed > seconds:
            raise Broken(RETURNS, "a call did not end")
        if len(looks) >= IDLE_LOOKS and all(one.sleeps for one in looks[-IDLE_LOOKS:]):
            raise Broken(RETURNS, "a call waits for something that does not come")
        if len(looks) > MOST_LOOKS:
            raise Broken(RETURNS, "there was no answer")


class _Look(NamedTuple):
    """What a process does: seconds of computing so far, and whether it waits for something."""

    computed: float
    sleeps: bool
    resident_bytes: int = 0


def _look(process: int) -> _Look:
    try:
        stat = Path(f"/proc/{process}/stat").read_text(encoding="ascii", errors="replace")
    except OSError:  # it is gone, or this system does not tell
        return _look_with_ps(process) if process else _Look(0, sleeps=False)
    state, *numbers = stat.rpartition(")")[2].split()
    computed = (int(numbers[10]) + int(numbers[11])) / os.sysconf("SC_CLK_TCK")
    return _Look(computed, state == "S", int(numbers[20]) * os.sysconf("SC_PAGE_SIZE"))


def _look_with_ps(process: int) -> _Look:
    """Read the CPU time, state and memory of a process on a system without /proc."""
    command = ["ps", "-o", "time=", "-o", "state=", "-o", "rss=", "-p", str(process)]
    try:
        clock, state, kibibytes = subprocess.check_output(command, text=True).split()  # noqa: S603
        seconds = sum(float(part) * 60**power for power, part in enumerate(reversed(clock.split(":"))))
        return _Look(seconds, state[0] in "SI", int(kibibytes) * 1024)
    except (OSError, ValueError, subprocess.CalledProcessError):  # no ps, or the process is gone
        return _Look(0, sleeps=False)
