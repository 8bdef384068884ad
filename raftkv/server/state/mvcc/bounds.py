"""Key ranges, and sets of them.

A request names a range with ``key`` and ``range_end``. An empty range_end means the single key, one zero byte
means all keys from ``key`` on, and anything else is an exclusive end. An end at or below the key gives an
empty range, which is not an error.
"""

from bisect import bisect_left, bisect_right

type Bounds = tuple[bytes, bytes | None]
"""The range [start, end) in byte order. An end of None means no upper bound."""

FROM_KEY = b"\x00"
"""The range_end that means "no upper bound"."""


def bounds(key: bytes, range_end: bytes) -> Bounds:
    """Convert a request's key and range_end to bounds."""
    if not range_end:
        return key, key + b"\x00"
    if range_end == FROM_KEY:
        return key, None
    return key, range_end


class BoundsSet:
    """A union of ranges, stored sorted and disjoint so that a lookup is one binary search."""

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._ends: list[tuple[bool, bytes]] = []  # (True, b"") = no upper bound

    def add(self, start: bytes, end: bytes | None) -> None:
        """Add [start, end); an empty range adds nothing."""
        if end is not None and end <= start:
            return
        upper = (end is None, end or b"")
        first = bisect_left(self._ends, (False, start))
        last = len(self._starts) if end is None else bisect_right(self._starts, end)
        if first < last:
            start = min(start, self._starts[first])
            upper = max(upper, self._ends[last - 1])
        self._starts[first:last] = [start]
        self._ends[first:last] = [upper]

    def covers(self, start: bytes, end: bytes | None) -> bool:
        """Return whether the set contains all of [start, end). For an empty range, ``start`` is checked."""
        number = bisect_right(self._starts, start) - 1
        if number < 0:
            return False
        upper = (end is None, end or b"")
        return max(upper, (False, start + b"\x00")) <= self._ends[number]

    def __bool__(self) -> bool:
        return bool(self._starts)

    def __contains__(self, key: bytes) -> bool:
        number = bisect_right(self._starts, key) - 1
        return number >= 0 and (False, key) < self._ends[number]
