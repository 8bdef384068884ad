"""Checksum of the keys and their history up to a revision, computed in slices (etcd's HashKV).

It covers exactly the readable versions (see ``visible_from``). So members with the same revision and compact
revision get the same value, however far their physical compaction has come and whether they replayed the log
or loaded a snapshot.
"""

from collections.abc import Callable
from types import TracebackType
from typing import Self
from zlib import crc32

import msgpack

from raftkv.server.state.mvcc.dump import StoreDump

HASH_PREFIX = b"raftkv"
"""Hashed first, so that an empty store has a non-zero checksum: JSON omits a zero."""


class RevisionHash:
    """A checksum in progress. Call ``step`` until it returns False, then read ``value``.

    The value is zlib's CRC-32 of ``HASH_PREFIX`` followed by each version in msgpack, ordered by key and then
    by age. ``current`` and ``compact_revision`` are the store's at the start. The versions stay pinned until
    it is closed; it can be used as a context manager.
    """

    def __init__(self, dump: StoreDump, current: int, compact_revision: int) -> None:
        self.current = current
        self.compact_revision = compact_revision
        self.value = crc32(HASH_PREFIX)
        self._dump = dump
        self._versions = dump.versions()
        self._pack: Callable[[object], bytes] = msgpack.Packer().pack

    def step(self) -> bool:
        """Hash one slice, about 1 ms. Return True while more remains."""
        versions = next(self._versions, None)
        if versions is None:
            return False
        self.value = crc32(b"".join(map(self._pack, versions)), self.value)
        return True

    def close(self) -> None:
        """Release the pinned versions."""
        self._dump.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
