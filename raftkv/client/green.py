"""Event loops on the green threads of gevent and eventlet.

asyncio keeps the running loop per system thread, which all green threads share. So green loops take turns:
one holds the turn except while it waits in its selector, and only then is it the running loop.
"""

import asyncio
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from selectors import BaseSelector
from typing import Any


@cache
def _turn(_pid: int) -> threading.Lock:
    """Return this process's lock. It is created late, since a program may patch after its imports."""
    return threading.Lock()


@contextmanager
def taking_turns(selector: BaseSelector) -> Iterator[None]:
    """Let the block run an event loop with this selector on a green thread."""
    pid, select = os.getpid(), selector.select
    turn, other = _turn(pid), (None, (None, None))

    def swap() -> None:
        """Exchange asyncio's state of the system thread with the one that was put aside."""
        nonlocal other
        (loop, hooks), other = other, (asyncio._get_running_loop(), sys.get_asyncgen_hooks())  # type: ignore[assignment]  # noqa: SLF001
        asyncio._set_running_loop(loop)  # noqa: SLF001 - asyncio exports both for event loops
        sys.set_asyncgen_hooks(*hooks)

    def select_out_of_turn(timeout: float | None = None) -> Any:
        swap()
        turn.release()
        try:
            return select(timeout)
        finally:
            if os.getpid() != pid:  # unlike a real thread, a green one is copied by a fork
                threading.Event().wait()
            turn.acquire()
            swap()

    selector.select = select_out_of_turn  # type: ignore[method-assign]
    with turn:
        swap()
        try:
            yield
        finally:
            swap()
