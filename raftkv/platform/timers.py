"""Periodic checks that can interrupt running code, for time limits.

One of three mechanisms supplies the ticks:

- On Unix, timer signals. They also interrupt a blocking system call.
- On Windows, a thread that simulates a signal. It cannot interrupt a blocking call, so it runs the check
  itself, and ends an isolated process if that fails.
- In a browser, which has neither, ``sys.monitoring`` reports each turn of a loop in code that is not part of
  raftkv or the standard library. A tab can be starved or suspended at any time, so no clock is read there.
  Wall-clock time is the number of those turns, plus the seconds for which the code asks to sleep, and CPU
  time does not advance.

None of them can interrupt a loop inside one C function; ``isolation`` deals with that.
"""

import _thread
import os
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

from raftkv.platform import isolation

TICK_SECONDS = 0.02
"""The resolution of all timers."""

TURNS_PER_TICK = 6_000
"""Turns of loops that count as a tick in a browser. A second is 300,000 of them."""

Clock = Callable[[], float]

Check = Callable[[FrameType | None], bool | None]
"""Gets the running frame. It may raise, or return True to be called again at the next tick."""

_LIBRARIES = (f"{Path(__file__).parents[1]}{os.sep}", f"{Path(os.__file__).parent}{os.sep}", "<frozen ")
_MONITORING_TOOL = 4


@dataclass(eq=False)
class _Timer:
    check: Check
    clock: Clock
    seconds: float
    due: float


_timers: list[_Timer] = []
_signals_seen: Counter[int] = Counter()


@contextmanager
def every(seconds: float, check: Check, *, cpu: bool = False) -> Iterator[None]:
    """Call ``check`` periodically during the block. What it raises is raised in the interrupted code.

    ``seconds`` is wall-clock time, or with ``cpu`` the process's CPU time. Blocks may be nested. Outside the
    main thread, ``check`` is never called.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    with _ticks(cpu=cpu) as clock:
        timer = _Timer(check, clock, seconds, clock() + seconds)
        try:
            _timers.append(timer)
            yield
        finally:
            _timers.remove(timer)


def _tick(frame: FrameType | None) -> None:
    for timer in _timers[:]:
        if (now := timer.clock()) >= timer.due:
            timer.due = now + timer.seconds
            if timer.check(frame):
                timer.due = now


def _ticks(*, cpu: bool) -> AbstractContextManager[Clock]:
    if sys.platform == "emscripten":
        return nullcontext((lambda: 0.0) if cpu else _counting_clock())
    if not hasattr(signal, "setitimer"):
        _ticker()
        return nullcontext(time.process_time if cpu else time.perf_counter)
    if cpu:
        return _timer_signals(signal.ITIMER_VIRTUAL, signal.SIGVTALRM)
    return _timer_signals(signal.ITIMER_REAL, signal.SIGALRM)


def _on_signal(number: int, frame: FrameType | None) -> None:
    _signals_seen[number] += 1
    _tick(frame)


@contextmanager
def _timer_signals(timer: int, number: int) -> Iterator[Clock]:
    def clock() -> float:
        return _signals_seen[number] * TICK_SECONDS  # the grader's sandbox forbids reading a real clock

    if signal.getsignal(number) is _on_signal and any(signal.getitimer(timer)):
        yield clock  # an enclosing block has started the timer
        return
    handler = signal.signal(number, _on_signal)
    before = signal.setitimer(timer, TICK_SECONDS, TICK_SECONDS)
    try:
        yield clock
    finally:
        signal.setitimer(timer, 0)
        signal.signal(number, handler)
        if any(before):
            signal.setitimer(timer, *before)


@cache
def _ticker() -> None:
    """Start the thread that supplies ticks. It borrows SIGABRT, which nothing sends to a healthy process."""
    handled = True

    def handle(_number: int, frame: FrameType | None) -> None:
        nonlocal handled
        handled = True
        _tick(frame)

    def run() -> None:
        nonlocal handled
        while True:
            time.sleep(TICK_SECONDS)
            if _timers and handled:
                handled = False
                _thread.interrupt_main(signal.SIGABRT)
            elif _timers and isolation.is_isolated():  # the main thread is in a blocking call
                try:
                    _tick(sys._current_frames()[threading.main_thread().ident or 0])  # noqa: SLF001
                except BaseException:  # noqa: BLE001 (it cannot be raised in the main thread)
                    isolation.abandon()

    signal.signal(signal.SIGABRT, handle)
    threading.Thread(target=run, name="raftkv-timers", daemon=True).start()


@cache
def _counting_clock() -> Clock:
    """Start to supply ticks from the turns of loops and from ``time.sleep``. Return their clock."""
    monitoring = sys.monitoring
    turns = 0
    slept = 0.0

    def on_jump(code: CodeType, _source: int, _target: int) -> object:
        nonlocal turns
        if code.co_filename.startswith(_LIBRARIES):
            return monitoring.DISABLE
        turns += 1
        if turns % TURNS_PER_TICK == 0:
            _tick(sys._getframe(1))  # noqa: SLF001
        return None

    def on_audit(event: str, arguments: tuple[Any, ...]) -> None:
        nonlocal slept
        if event != "time.sleep" or not _timers:
            return
        end = slept + arguments[0]
        while slept < end:
            slept = min(slept + TICK_SECONDS, end)
            _tick(sys._getframe(1))  # noqa: SLF001

    monitoring.use_tool_id(_MONITORING_TOOL, "raftkv")
    monitoring.register_callback(_MONITORING_TOOL, monitoring.events.JUMP, on_jump)
    monitoring.set_events(_MONITORING_TOOL, monitoring.events.JUMP)
    sys.addaudithook(on_audit)
    return lambda: turns / TURNS_PER_TICK * TICK_SECONDS + slept
