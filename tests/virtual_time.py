"""Virtual time for event loops, so that tests neither wait for timers nor depend on the machine's speed."""

import asyncio
from collections.abc import Callable
from typing import Any

READING_SECONDS = 0.000005
"""The time that a reading of the clock takes after ``skip_waits``, so that time passes in a busy loop too."""


class Clock(asyncio.SelectorEventLoop):
    """An event loop whose time advances only when a test sets ``now`` or all tasks are waiting."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        select = self._selector.select  # type: ignore[attr-defined]

        def jump(timeout: float | None) -> list[Any]:
            self.now += timeout or 0.0
            return select(0)  # type: ignore[no-any-return]

        self._selector.select = jump  # type: ignore[attr-defined]

    def time(self) -> float:
        return self.now


def skip_waits(*, awaits_sockets: bool = True) -> Callable[[float], None]:
    """Put the running event loop on virtual time, for the rest of its life.

    Work then takes the same time however busy the machine is, and an idle loop jumps to its next timer. While
    a socket is open, or once ``asyncio.to_thread`` has been used, an idle loop really waits, because an
    answer may be on its way. It does not wait for other threads, so give their work to an ``InlineExecutor``.
    If both ends of every socket are on this loop, nothing can be on its way: pass ``awaits_sockets=False``.

    Returns a function that lets seconds pass as a blocking call would.
    """
    loop = asyncio.get_running_loop()
    if type(loop) is not asyncio.SelectorEventLoop or "time" in vars(loop):
        return lambda _: None  # it has virtual time already
    selector = loop._selector
    real_select, real_time = selector.select, loop.time
    now = real_time()

    def select(timeout: float | None) -> list[Any]:
        nonlocal now
        # One socket is the loop's own, through which threads wake it.
        has_sockets = awaits_sockets and len(selector.get_map()) > 1
        has_threads = loop._default_executor is not None
        if has_sockets or has_threads or timeout is None:
            began = real_time()
            events = real_select(timeout)
            waited = real_time() - began
            now += waited if timeout is None else min(waited, timeout)
        else:
            events = real_select(0)
            now += 0 if events else timeout
        return events

    def time() -> float:
        nonlocal now
        now += READING_SECONDS
        return now

    def block(seconds: float) -> None:
        nonlocal now
        now += seconds

    selector.select = select
    loop.time = time
    return block
