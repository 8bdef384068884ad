"""A sorted map from keys to values, designed for a million keys without long pauses.

Keys are stored in sorted blocks, with parallel blocks of values and a list of each block's last key. A lookup
is two binary searches, one among the last keys and one in the block. Lookups, inserts and removals take a few
microseconds even in the worst case: a block may be split, but the whole map is never copied, as a growing
dict is (23 ms at 700,000 keys). A range is read by slicing lists. A reader remembers only the last key it
saw, so the map may change between two reads.

sortedcontainers' ``SortedDict`` finds a key faster, but it has that dict's pauses, and needs more memory.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence

_BLOCK_KEYS = 512
"""A block is split in two when it has grown to twice this many keys."""


class KeyIndex[V]:
    """A sorted map with byte strings for keys."""

    def __init__(self, items: Iterable[tuple[bytes, V]] = ()) -> None:
        """Build from pairs of key and value, whose keys must be ascending and without duplicates."""
        self._keys: list[list[bytes]] = []
        self._values: list[list[V]] = []
        self._last: list[bytes] = []
        self._length = 0
        for key, value in items:
            self._append(key, value)

    def __len__(self) -> int:
        return self._length

    def get(self, key: bytes) -> V | None:
        """Return the value of ``key``, or None if it is absent."""
        number = bisect_left(self._last, key)
        if number == len(self._keys):
            return None
        block = self._keys[number]
        offset = bisect_left(block, key)
        return self._values[number][offset] if block[offset] == key else None

    def replace(self, key: bytes, value: V) -> None:
        """Replace the value of an existing key."""
        number, offset = self._seek(key)
        assert self._keys[number][offset] == key, "the key to replace is not in the index"
        self._values[number][offset] = value

    def add(self, key: bytes, value: V) -> None:
        """Insert a new key."""
        number, offset = self._seek(key)
        if number == len(self._keys):
            self._append(key, value)
            return
        block = self._keys[number]
        assert block[offset] != key, "a key was added twice"
        block.insert(offset, key)
        self._values[number].insert(offset, value)
        self._length += 1
        if len(block) >= 2 * _BLOCK_KEYS:
            self._split(number)

    def _append(self, key: bytes, value: V) -> None:
        # Keys often arrive in ascending order. Starting a new block keeps blocks full; a split halves them.
        if self._keys and len(self._keys[-1]) < _BLOCK_KEYS:
            self._keys[-1].append(key)
            self._values[-1].append(value)
            self._last[-1] = key
        else:
            self._keys.append([key])
            self._values.append([value])
            self._last.append(key)
        self._length += 1

    def extend(self, keys: Sequence[bytes], values: Sequence[V]) -> None:
        """Append ascending keys that are all greater than the existing ones."""
        assert not keys or not self._last or self._last[-1] < keys[0], "keys were not added in order"
        start = 0
        while start < len(keys):
            if not self._keys or len(self._keys[-1]) >= _BLOCK_KEYS:
                self._keys.append([])
                self._values.append([])
                self._last.append(b"")
            end = start + _BLOCK_KEYS - len(self._keys[-1])
            self._keys[-1] += keys[start:end]
            self._values[-1] += values[start:end]
            self._last[-1] = self._keys[-1][-1]
            start = end
        self._length += len(keys)

    def add_all(self, keys: Sequence[bytes], value: V) -> None:
        """Insert new keys, given in ascending order, all with the same value."""
        if keys and self._last and keys[0] <= self._last[-1]:
            for key in keys:
                self.add(key, value)
        else:
            self.extend(keys, [value] * len(keys))

    def _split(self, number: int) -> None:
        keys, values = self._keys[number], self._values[number]
        self._keys.insert(number + 1, keys[_BLOCK_KEYS:])
        self._values.insert(number + 1, values[_BLOCK_KEYS:])
        self._last.insert(number, keys[_BLOCK_KEYS - 1])
        del keys[_BLOCK_KEYS:], values[_BLOCK_KEYS:]

    def remove(self, key: bytes) -> None:
        """Remove an existing key."""
        number, offset = self._seek(key)
        block = self._keys[number]
        assert block[offset] == key, "a key that is not in the index was removed"
        del block[offset], self._values[number][offset]
        self._length -= 1
        if not block:
            del self._keys[number], self._values[number], self._last[number]
        elif offset == len(block):
            self._last[number] = block[-1]

    def repack(self, start: bytes, blocks: int) -> bytes | None:
        """Rewrite ``blocks`` adjacent blocks (at least 2) as full ones, from the block of ``start``.

        Return the key to continue from, or None at the end. The index may change between calls.
        """
        first = bisect_left(self._last, start)
        if first == len(self._keys):
            return None
        window = slice(first, first + blocks)
        keys = [key for block in self._keys[window] for key in block]
        values = [value for block in self._values[window] for value in block]
        starts = range(0, len(keys), _BLOCK_KEYS)
        self._keys[window] = [keys[start : start + _BLOCK_KEYS] for start in starts]
        self._values[window] = [values[start : start + _BLOCK_KEYS] for start in starts]
        self._last[window] = [block[-1] for block in self._keys[first : first + len(starts)]]
        last = first + len(starts) - 1
        # The last block may be short; the next call starts with it and fills it.
        return self._keys[last][0] if last + 1 < len(self._keys) else None

    def drop_block(self) -> bool:
        """Drop the last block, to free a large index in slices. Return False if the index was empty."""
        if not self._keys:
            return False
        self._length -= len(self._keys[-1])
        del self._keys[-1], self._values[-1], self._last[-1]
        return True

    def slice(self, start: bytes, end: bytes | None, limit: int) -> list[V]:
        """Return the values of at most ``limit`` keys in [start, end), in key order.

        An ``end`` of None means no upper bound.
        """
        found: list[V] = []
        number, offset = self._seek(start)
        while number < len(self._keys) and len(found) < limit:
            values = self._values[number]
            stop = len(values)
            if end is not None and self._last[number] >= end:
                stop = bisect_left(self._keys[number], end, offset)
            found += values[offset : min(stop, offset + limit - len(found))]
            if stop < len(values):
                break
            number += 1
            offset = 0
        return found

    def count(self, start: bytes, end: bytes | None) -> int:
        """Count the keys in [start, end), in time proportional to the number of blocks."""
        if end is not None and end <= start:
            return 0
        first, low = self._seek(start)
        last, high = self._seek(end) if end is not None else (len(self._keys), 0)
        return sum(map(len, self._keys[first:last])) - low + high

    def estimate(self, start: bytes, end: bytes | None) -> int:
        """Estimate the number of keys in [start, end) in 3 microseconds. Exact for the whole index."""
        if end is not None and end <= start:
            return 0
        first, low = self._seek(start)
        last, high = self._seek(end) if end is not None else (len(self._keys), 0)
        if first == last:
            return high - low
        return max(self._length * (last - first) // len(self._keys) - low + high, 0)

    def _seek(self, key: bytes) -> tuple[int, int]:
        """Return block and offset of the first key >= ``key``; a block past the end if there is none."""
        number = bisect_left(self._last, key)
        if number == len(self._keys):
            return number, 0
        return number, bisect_left(self._keys[number], key)


def after(key: bytes) -> bytes:
    """Return the smallest key above ``key``."""
    return key + b"\x00"
