"""Long work as a generator that yields after each slice, so that its caller can do other things in between.

The caller decides when to resume it. The result never depends on where it pauses.
"""

from collections.abc import Generator, Iterable, Iterator
from heapq import merge
from itertools import islice
from typing import Final

type Sliced[T] = Generator[None, None, T]
"""Work that yields after each slice and returns its result."""

SLICE_KEYS: Final = 500
"""Keys or operations in one slice: one to three milliseconds."""


class Pauses[T]:
    """Runs sliced work as it is iterated: one item per pause. ``result`` is set when the iteration ends."""

    result: T

    def __init__(self, work: Sliced[T]) -> None:
        self._work = work

    def __iter__(self) -> Iterator[None]:
        self.result = yield from self._work


def finish[T](work: Sliced[T]) -> T:
    """Run all slices without a pause and return the result."""
    try:
        while True:
            next(work)
    except StopIteration as end:
        result: T = end.value
        return result


def batches[T](items: Iterable[T], size: int) -> Generator[list[T]]:
    """Yield the items in lists of at most ``size``."""
    rest = iter(items)
    while batch := list(islice(rest, size)):
        yield batch


def sort_in_slices(keys: Iterable[bytes], slice_keys: int) -> Sliced[Iterable[bytes]]:
    """Sort each slice of ``keys``, and return a lazy merge of them."""
    runs: list[list[bytes]] = []
    for batch in batches(keys, slice_keys):
        runs.append(sorted(batch))
        yield
    return runs[0] if len(runs) == 1 else merge(*runs)
