"""Keeps the pauses of Python's garbage collector short while something large is loaded or freed.

A million loaded keys are a million tuples, and none of them can be part of a cycle. A full collection would
look at all of them, again and again while they become more, and hold the member up each time.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Final, TypeVar

from raftkv.server.state.mvcc.slicing import Sliced

T = TypeVar("T")

FREEZE_SLICES: Final = 200
"""Slices between two freezes, 100,000 keys. Rare, because frozen objects in a cycle are never freed."""


@contextmanager
def set_aside() -> Iterator[None]:
    """Collect nothing in the body; what lives after it is never looked at again.

    It is freed as before when nothing refers to it any more. Where the collector is off already, what becomes
    of it is left to whoever switched it off.
    """
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
        gc.freeze()
    finally:
        gc.enable()


def freezing(work: Sliced[T]) -> Sliced[T]:
    """Run sliced work, and now and then exempt all existing objects from later collections.

    Each deleted key gets a list of versions, and a full collection over a million of them takes 400 ms.
    """
    slices = count(1)
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        if next(slices) % FREEZE_SLICES == 0 and gc.isenabled():
            gc.freeze()
        yield


def look_at_young() -> None:
    """Collect the young generations, unless the collector is off: for now and then while much is freed.

    The collector counts what was made less what was freed. While as much is freed as is made it does not run,
    and afterwards it looks at all that was made meanwhile in one step: 100 ms after a compaction under load.
    """
    if gc.isenabled():
        gc.collect(1)
