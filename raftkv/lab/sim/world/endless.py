"""Interrupts an endless loop in the code under test, so that it fails a run instead of hanging it."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

STUCK_CPU_SECONDS = 3.0
"""CPU time without progress after which code is interrupted. A correct step takes a few milliseconds."""

SAMPLES = 6


class EndlessLoop(Exception):
    """Raised inside code that does not return."""


@contextmanager
def interrupting_endless_loops(position: Callable[[], object]) -> Iterator[None]:
    """Raise EndlessLoop in the block if ``position()`` stays the same for ``STUCK_CPU_SECONDS``.

    ``position`` returns None while no code under test is running. The guard needs a timer signal, so it does
    nothing outside the main thread, or if the caller already uses that timer.
    """
    if threading.current_thread() is not threading.main_thread() or any(
        signal.getitimer(signal.ITIMER_VIRTUAL)
    ):
        yield
        return
    last: object = None
    repeats = 0

    def sample(_number: int, frame: FrameType | None) -> None:
        nonlocal last, repeats
        now = position()
        last, repeats = now, repeats + 1 if now is not None and now == last else 0
        if repeats >= SAMPLES:
            where = f", and was interrupted in {frame.f_code.co_qualname}" if frame is not None else ""
            raise EndlessLoop(f"a step did not finish in {STUCK_CPU_SECONDS:g} s of CPU time{where}")

    before, interval = signal.signal(signal.SIGVTALRM, sample), STUCK_CPU_SECONDS / SAMPLES
    signal.setitimer(signal.ITIMER_VIRTUAL, interval, interval)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
