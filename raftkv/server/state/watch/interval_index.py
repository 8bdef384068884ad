"""An interval index: finds all watched ranges that contain a key.

Ranges are stored in blocks, sorted by start, and each block records the highest end of its ranges. A lookup
skips the blocks that start above the key or end below it. With 10,000 ranges it takes a few microseconds if
they are disjoint, and at most 20 if they all overlap but few contain the key.
"""

from bisect import bisect_left, bisect_right
from operator import itemgetter
from typing import Final

from raftkv.server.state.mvcc.bounds import Bounds

type Upper = tuple[bool, bytes]
"""An exclusive upper bound in a sortable form; (True, b"") means no upper bound."""

_BLOCK_RANGES = 32
"""A block is split in two when it has grown to twice this many ranges."""

_UPPER: Final = itemgetter(1)
_TOP: Final = (True, b"")


class IntervalIndex[V]:
    """A map from ranges to values that can return the values of all ranges containing a key."""

    def __init__(self) -> None:
        self._values: dict[Bounds, V] = {}
        self._blocks: list[list[tuple[bytes, Upper, V]]] = []
        self._firsts: list[tuple[bytes, Upper]] = []
        self._reaches: list[Upper] = []

    def __len__(self) -> int:
        return len(self._values)

    def get(self, bounds: Bounds) -> V | None:
        """Return the value of exactly this range, or None if it is absent."""
        return self._values.get(bounds)

    def values(self) -> list[V]:
        """Return the values of all ranges, in the order in which they were added."""
        return list(self._values.values())

    def add(self, bounds: Bounds, value: V) -> None:
        """Insert a new, non-empty range."""
        assert bounds not in self._values, "a range was added twice"
        self._values[bounds] = value
        start, upper = bounds[0], (bounds[1] is None, bounds[1] or b"")
        number = self._block_of(start, upper)
        if not self._blocks:
            self._blocks.append([])
            self._firsts.append((start, upper))
            self._reaches.append(upper)
        block = self._blocks[number]
        block.insert(bisect_left(block, (start, upper)), (start, upper, value))
        if len(block) >= 2 * _BLOCK_RANGES:
            self._blocks.insert(number + 1, block[_BLOCK_RANGES:])
            del block[_BLOCK_RANGES:]
            self._firsts.insert(number + 1, (b"", _TOP))
            self._reaches.insert(number + 1, (False, b""))
            self._refresh(number + 1)
        self._refresh(number)

    def remove(self, bounds: Bounds) -> None:
        """Remove an existing range."""
        del self._values[bounds]
        start, upper = bounds[0], (bounds[1] is None, bounds[1] or b"")
        number = self._block_of(start, upper)
        block = self._blocks[number]
        del block[bisect_left(block, (start, upper))]
        if block:
            self._refresh(number)
        else:
            del self._blocks[number], self._firsts[number], self._reaches[number]

    def containing(self, key: bytes) -> list[V]:
        """Return the values of all ranges that contain ``key``."""
        point = (False, key)
        found: list[V] = []
        for number in range(bisect_right(self._firsts, (key, _TOP))):
            if self._reaches[number] > point:
                for start, upper, value in self._blocks[number]:
                    if start > key:
                        break
                    if upper > point:
                        found.append(value)
        return found

    def _block_of(self, start: bytes, upper: Upper) -> int:
        """Return the last block whose first range is at or below this one, or the first block."""
        return max(bisect_right(self._firsts, (start, upper)) - 1, 0)

    def _refresh(self, number: int) -> None:
        """Recompute a block's first range and highest end."""
        block = self._blocks[number]
        self._firsts[number] = block[0][:2]
        self._reaches[number] = max(map(_UPPER, block))
