"""Request deduplication, which makes it safe to forward and retry proposals (thesis §6.3).

A proposal can reach the log twice: a follower forwards it again after a timeout, or a message is duplicated.
The second entry must have no effect. Each member numbers its starts (boots), and its requests within each
boot. This replicated table records which recent sequence numbers of the recent boots were applied. These are
the thesis' client sessions, with members in the role of clients.

A request too old to be in the table is treated as a duplicate. That is safe, because its client timed out
long ago with an unknown outcome. So a member must have at most ``WINDOW`` requests in flight.
"""

import zlib
from functools import lru_cache
from typing import Any, ClassVar

from raftkv.server.state.commands import RequestId
from raftkv.server.state.sections import CopiedDump, invalid_snapshot, pack_block, unpack_block

WINDOW = 65_536
"""Sequence numbers tracked per boot, one byte each. Older ones count as duplicates."""

MAX_BOOTS = 4
"""Boots tracked per member. Requests from older boots count as duplicates."""


class _Boot:
    """The applied requests of one boot: a ring buffer with one byte for each of the last WINDOW numbers.

    The buffer grows on demand: until it wraps for the first time, it ends at the highest number.
    """

    __slots__ = ("highest", "ring")

    def __init__(self, highest: int = -1, ring: bytes = b"") -> None:
        self.highest = highest
        self.ring = bytearray(ring[: highest + 1])

    def has_seen(self, sequence: int) -> bool:
        """Return whether ``admit`` would refuse a number."""
        return sequence <= self.highest and (
            sequence <= self.highest - WINDOW or self.ring[sequence % WINDOW] == 1
        )

    def admit(self, sequence: int) -> bool:
        """Record a number; return False if it was recorded before or is below the window."""
        if sequence > self.highest:
            self._advance(sequence)
        elif self.has_seen(sequence):
            return False
        self.ring[sequence % WINDOW] = 1
        return True

    def _advance(self, sequence: int) -> None:
        if len(self.ring) < WINDOW:
            self.ring += bytes(min(sequence + 1, WINDOW) - len(self.ring))
        if sequence - self.highest >= WINDOW:
            self.ring = bytearray(WINDOW)
        elif sequence != self.highest + 1:
            self._clear((self.highest + 1) % WINDOW, sequence % WINDOW)
        self.highest = sequence

    def _clear(self, first: int, end: int) -> None:
        """Mark the skipped numbers, which may still arrive, as not applied."""
        if first <= end:
            self.ring[first:end] = bytes(end - first)
        else:
            self.ring[first:] = bytes(WINDOW - first)
            self.ring[:end] = bytes(end)


class Sessions:
    """The applied request ids of all members; up to 64 KiB for each of at most four boots of a member."""

    name: ClassVar[str] = "sessions"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self._members: dict[int, dict[int, _Boot]] = {}

    def is_duplicate(self, request_id: RequestId) -> bool:
        """Return whether ``admit`` would refuse a request; nothing is recorded."""
        member, boot, sequence = request_id
        boots = self._members.get(member, {})
        if boot in boots:
            return boots[boot].has_seen(sequence)
        return len(boots) >= MAX_BOOTS and boot < min(boots)

    def admit(self, request_id: RequestId) -> bool:
        """Record a request as applied; return False if it is a duplicate and must have no effect."""
        member, boot, sequence = request_id
        boots = self._members.get(member)
        if boots is None:
            boots = self._members[member] = {}
        session = boots.get(boot)
        if session is None:
            if not self._evict_for(boots, boot):
                return False
            session = boots[boot] = _Boot()
        return session.admit(sequence)

    def newest(self, member: int) -> tuple[int, int]:
        """Return the boot and sequence number of a member's newest applied request; (0, 0) for none."""
        boots = self._members.get(member, {})
        return max(((boot, session.highest) for boot, session in boots.items()), default=(0, 0))

    @staticmethod
    def _evict_for(boots: dict[int, _Boot], boot: int) -> bool:
        if len(boots) < MAX_BOOTS:
            return True
        oldest = min(boots)
        if boot < oldest:
            return False
        del boots[oldest]
        return True

    def content(self) -> list[tuple[int, int, int, bytes]]:
        """Return (member, boot, highest sequence, ring of applied numbers), ordered by member and boot."""
        return [
            (member, boot, session.highest, bytes(session.ring))
            for member, boots in sorted(self._members.items())
            for boot, session in sorted(boots.items())
        ]

    def dump(self) -> CopiedDump:
        """See ``Section``: an empty block, then ``[member, boot, highest, zlib(ring)]`` per boot."""
        copied = self.content()
        return CopiedDump(_encode(session) for session in [(), *copied])

    def load(self, data: bytes) -> None:
        match unpack_block(data):
            case ():
                return
            case (int(member), int(boot), int(highest), bytes(packed)) if highest >= 0:
                boots = self._members.setdefault(member, {})
                if boot in boots or len(boots) == MAX_BOOTS:
                    raise invalid_snapshot("too many sessions of a member")
                boots[boot] = _Boot(highest, _decode_ring(packed))
            case _:
                raise invalid_snapshot("not a session")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False


def _encode(session: tuple[Any, ...]) -> bytes:
    if not session:
        return pack_block()
    member, boot, highest, ring = session
    return pack_block(member, boot, highest, encode_ring(ring))


@lru_cache(maxsize=32)
def encode_ring(ring: bytes) -> bytes:
    """Pad a ring to its full length and compress it. Cached, because past boots do not change."""
    return zlib.compress(ring.ljust(WINDOW, b"\0"), 1)


def _decode_ring(packed: bytes) -> bytes:
    """Decompress a ring, allocating no more than a ring's size whatever ``packed`` claims."""
    inflater = zlib.decompressobj()
    try:
        ring = inflater.decompress(packed, WINDOW + 1)
    except zlib.error as error:
        raise invalid_snapshot(f"a session: {error}") from error
    if len(ring) != WINDOW or not inflater.eof or ring.translate(None, b"\0\1"):
        raise invalid_snapshot("a session has an invalid window")
    return ring
