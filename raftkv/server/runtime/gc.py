"""Garbage collector tuning that keeps pauses short while a large state is loaded or freed.

A million loaded keys are a million tuples, none of which can be part of a cycle. Full collections would scan
all of them repeatedly as their number grows, and block the member each time.

So full collections are rare, and a cycle that is frozen is never freed. Whatever belongs to a connection or a
call must therefore be freed by reference counting alone; ``tests/server/api/test_leftovers.py`` checks that.
"""

import asyncio
import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from raftkv.server.state.mvcc.slicing import Pauses, Sliced

FREEZE_SLICES: Final = 200
"""Slices between two freezes: 100,000 keys. Freezing is rare because frozen cycles are never freed."""

_thread = threading.local()


def leave_untuned() -> None:
    """Disable all tuning on this thread, whose member is a guest in another program's process."""
    _thread.untuned = True


def _may_tune() -> bool:
    return gc.isenabled() and not getattr(_thread, "untuned", False)


@contextmanager
def gc_suspended() -> Iterator[None]:
    """Disable collection during the block, then exempt all surviving objects from later collections.

    Reference counting still frees them. If the collector is already disabled, this does nothing.
    """
    if not _may_tune():
        yield
        return
    gc.disable()
    try:
        yield
        gc.freeze()
    finally:
        gc.enable()


def freezing[T](work: Sliced[T]) -> Sliced[T]:
    """Run sliced work, and now and then exempt all existing objects from later collections.

    Each deleted key gets a list of versions, and a full collection over a million of them takes 400 ms.
    """
    pauses = Pauses(work)
    for count, _ in enumerate(pauses, 1):
        if count % FREEZE_SLICES == 0 and _may_tune():
            gc.freeze()
        yield
    return pauses.result


def collect_young() -> None:
    """Collect the young generations, unless the collector is disabled. Call it periodically while freeing.

    The collector is triggered by allocations minus deallocations. While the two balance it does not run, and
    afterwards it scans everything allocated meanwhile in one pause: 100 ms after a compaction under load.
    """
    if _may_tune():
        gc.collect(1)


def forget_frames(error: BaseException | None) -> None:
    """Drop the tracebacks of an error that has been handled, and of the errors that led to it.

    An error that was stored before it was raised, as in a future, is in a cycle with the frames that it has
    passed, and with all that their variables hold.
    """
    while error is not None:
        error.__traceback__ = None
        error = error.__context__


def forget_cancellation(task: asyncio.Task[Any]) -> None:
    """Done callback that drops the frames of a cancelled task which nobody awaits.

    The task keeps its CancelledError, and so these frames. An ``asyncio.timeout`` in them refers to the task.
    """
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()  # hands the error over
