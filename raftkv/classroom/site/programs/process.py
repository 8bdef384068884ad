"""One run of one program: a coroutine that stops before each call, until the scheduler lets it go on."""

import math
import traceback
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from types import FrameType
from typing import Any, NamedTuple

from raftkv.classroom.answer import described
from raftkv.classroom.site.programs.etcd import Etcd
from raftkv.classroom.site.programs.source import (
    CHECK_FILE,
    OTHERS_FILE,
    PROGRAM_FILE,
    Interpreter,
    Unsupported,
)

AN_EVENT = "an event"


class Killed(BaseException):
    """Ends a program that has crashed, or whose run is over. Programs know it as ``CancelledError``."""


class TimedOut(Killed):
    """Unwinds a program to the end of an ``asyncio.timeout`` block, which is inside ``depth`` others."""

    def __init__(self, depth: int) -> None:
        self.depth = depth


def always() -> bool:
    """Return True."""
    return True


def never() -> bool:
    """Return False."""
    return False


class Wait:
    """The point at which a program has stopped.

    It can go on when ``is_ready()``, or with a TimeoutError at the time ``until``. ``reason`` says for what
    it waits meanwhile, and ``intent`` what it will do next, if its line does not show that. ``is_write``
    means that its next call is one that a client never repeats.
    """

    __slots__ = ("intent", "is_ready", "is_write", "reason", "until")

    def __init__(
        self,
        is_ready: Callable[[], bool],
        reason: str,
        until: float = math.inf,
        *,
        is_write: bool = False,
        intent: str = "",
    ) -> None:
        self.is_ready = is_ready
        self.reason = reason
        self.until = until
        self.is_write = is_write
        self.intent = intent

    @property
    def is_for_event(self) -> bool:
        """Whether the program waits for the next event of a watch."""
        return self.reason == AN_EVENT

    def __await__(self) -> Generator[Wait, str, str]:
        """Return the move that lets the program go on: ``step``, ``lose`` or ``delay``."""
        return (yield self)


class Failure(NamedTuple):
    """An exception that ended a program, and its line. ``is_fatal`` means that the scheduler raised it."""

    text: str
    line: int
    is_fatal: bool


def failure_of(error: BaseException) -> Failure:
    """Describe an exception, with the innermost line of the screen's code in its traceback."""
    if isinstance(error, SyntaxError):
        return Failure(error.msg, error.lineno or 0, is_fatal=True)
    lines = [
        line
        for frame, line in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename in (PROGRAM_FILE, OTHERS_FILE, CHECK_FILE)
    ]
    line = lines[-1] if lines else 0
    if isinstance(error, Unsupported):
        return Failure(str(error), line, is_fatal=True)
    text = described(error).removeprefix("raftkv.client.errors.")
    return Failure(text[:200], line, is_fatal=False)


class Process:
    """A program from its start to its end or crash.

    ``seen`` is a hash of all that it has received, which determines its state. ``news`` has an entry for
    each thing that it has done, if ``frames`` is to describe them.
    """

    def __init__(
        self,
        name: str,
        etcd: Etcd,
        interpreter: Interpreter,
        generation: int,
        news: list[tuple[Any, ...]] | None,
    ) -> None:
        self.name = name
        self.etcd = etcd
        self.generation = generation  # the number of its earlier starts
        self.wait: Wait | None = None  # where it has stopped, or None if it is not running
        self.is_cut = self.is_paused = self.has_crashed = self.has_ended = False
        self.result: object = None
        self.failure: Failure | None = None
        self.output: list[str] = []  # the lines that it has printed or logged
        self.timeouts: list[float] = []  # the deadlines of the ``asyncio.timeout`` blocks that it is in
        self.seen = 0
        self._interpreter = interpreter
        self._news = news  # collects what it does for the captions, unless None
        self._coroutine: Coroutine[Any, Any, Any] | None = None

    def start(self, create: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        """Run the program up to its first call."""

        async def run() -> Any:  # so that an error in create() is the program's failure too
            return await create()

        self._coroutine = run()
        self._resume(self._coroutine.send, None)

    def is_connected(self) -> bool:
        """Return whether a request would reach the store."""
        return not self.is_cut

    @property
    def is_ready(self) -> bool:
        """Whether it can go on without time passing."""
        return self.wait is not None and not self.is_paused and self.wait.is_ready()

    @property
    def wakes_at(self) -> float:
        """The time at which its sleep or timeout ends, or infinity."""
        if self.wait is None or self.is_paused:
            return math.inf
        return min((self.wait.until, *self.timeouts))

    def note(self, fact: object) -> None:
        """Record something that the program receives."""
        self.seen = hash((self.seen, fact))

    def tell(self, kind: str, *details: object) -> None:
        """Record something that has happened, for the caption."""
        if self._news is not None:
            self._news.append((kind, self.name, *details))

    def step(self, move: str) -> None:
        """Let the program go on to its next call.

        If it is not ready, or the move is ``late``, its sleep or timeout ends. Its wait then raises
        TimeoutError, or TimedOut if the timeout is that of an enclosing block.
        """
        assert self._coroutine is not None
        if self.is_ready and move != "late":
            self.note(move == "step")  # "lose" and "delay" look alike to the program
            self._resume(self._coroutine.send, move)
            return
        self.note(None)
        depth = next((depth for depth, when in enumerate(self.timeouts) if when <= self.etcd.now), None)
        is_sleeping = self.wait is not None and self.wait.is_ready is never
        self.tell("woke" if is_sleeping and depth is None else "timeout")
        if depth is not None:
            self.timeouts[depth] = math.inf  # it cancels only once
        self._resume(self._coroutine.throw, TimeoutError() if depth is None else TimedOut(depth))

    def _resume(self, method: Callable[[Any], Any], argument: object) -> None:
        """Call the coroutine's ``send`` or ``throw``, and record its next wait, its result or its failure."""
        self.wait = None
        self._interpreter.begin_step()
        try:
            wait = method(argument)
        except StopIteration as end:
            self.has_ended, self.result = True, end.value
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (a program can raise anything, even SystemExit)
            self.failure = failure_of(error)
        else:
            if isinstance(wait, Wait):
                self.wait = wait
                return
            self.failure = Failure("it awaits something that the scheduler does not know", 0, is_fatal=True)
        self.kill()

    def kill(self) -> None:
        """End the program. None of the calls in its ``finally`` blocks reaches the store."""
        coroutine = self._coroutine
        self._coroutine = self.wait = self._news = None
        if coroutine is not None:
            self._interpreter.begin_step(iterations=0)  # so it cannot catch the exception in a loop
            with suppress(BaseException):  # whatever it raises, it has ended
                while True:
                    coroutine.throw(Killed())

    def frames(self) -> list[FrameType]:
        """Return the stack frames of the program's own functions, outermost first."""
        return frames_of(self._coroutine)


def frames_of(coroutine: Any) -> list[FrameType]:
    """Return the frames of a program's functions in a suspended coroutine, outermost first."""
    frames = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        if frame.f_code.co_filename in (PROGRAM_FILE, OTHERS_FILE):
            frames.append(frame)
        coroutine = coroutine.cr_await
    return frames
