"""Keeps the pauses of Python's garbage collector short while something large is loaded or freed.

A million loaded keys are a million tuples, and none of them can be part of a cycle. A full collection would
look at all of them, again and again while they become more, and hold the member up each time.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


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


def look_at_young() -> None:
    """Collect the young generations, unless the collector is off: for now and then while much is freed.

    The collector counts what was made less what was freed. While as much is freed as is made it does not run,
    and afterwards it looks at all that was made meanwhile in one step: 100 ms after a compaction under load.
    """
    if gc.isenabled():
        gc.collect(1)
