"""Snapshot sections: the interface through which each part of the state is dumped and loaded.

A dump is a sequence of *blocks*, each one msgpack array of up to about 256 KiB or 500 keys. Small blocks keep
each step short, so that a member keeps serving while it writes or loads a snapshot.
"""

from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Any, ClassVar, NamedTuple, Protocol

import msgpack

from raftkv.errors import PeerProtocolError


class Block(NamedTuple):
    """One block of a section, in that section's format ``version``."""

    part: str
    version: int
    data: bytes


class Dump(Protocol):
    """A point-in-time view of one section. It must be closed after use."""

    def blocks(self) -> Iterator[bytes]:
        """Yield at least one block. Each takes bounded time, and entries may be applied in between."""

    def close(self) -> None:
        """Release what the dump holds. May be called more than once."""


class Section(Protocol):
    """A part of the replicated state that has its own section in a snapshot.

    ``name`` and ``version`` are stored in snapshot files. Loading a dump into an empty instance must
    reproduce the same ``content``.
    """

    name: ClassVar[str]
    version: ClassVar[int]

    def content(self) -> Iterable[Any]:
        """Yield the section's data as msgpack values, in the same order on every member."""

    def dump(self) -> Dump:
        """Capture the current state in one short step, whatever its size."""

    def load(self, data: bytes) -> None:
        """Load the next block of a dump. The section must have been empty before the first block.

        Raises PeerProtocolError for a malformed block.
        """

    def finish_load(self) -> bool:
        """Do one slice of the work that follows the last block. Return True while more remains.

        Raises PeerProtocolError if the blocks are incomplete or inconsistent.
        """


class CopiedDump:
    """The dump of a section that is small enough to copy in one step."""

    def __init__(self, blocks: Iterable[bytes]) -> None:
        """``blocks`` must not depend on anything that can still change."""
        self._blocks = blocks

    def blocks(self) -> Iterator[bytes]:
        return iter(self._blocks)

    def close(self) -> None:
        """See ``Dump``: nothing is kept."""


def pack_block(*values: Any) -> bytes:
    """Encode ``values`` as one block."""
    packed: bytes = msgpack.packb(values)
    return packed


def unpack_block(data: bytes) -> tuple[Any, ...]:
    """Decode a block, with every array as a tuple. Raises PeerProtocolError."""
    try:
        values = msgpack.unpackb(data, use_list=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise invalid_snapshot(str(error)) from error
    if not isinstance(values, tuple):
        raise invalid_snapshot("a block is not an array")
    return values


def invalid_snapshot(reason: str) -> PeerProtocolError:
    """Return the error for a malformed snapshot."""
    return PeerProtocolError(f"not a dump of the state machine: {reason}")


def digest_of(sections: Iterable[Section]) -> bytes:
    """Return a SHA-256 over the content of all sections, for comparing members."""
    hashed = sha256()
    for section in sections:
        hashed.update(msgpack.packb((section.name, section.version)))
        for value in section.content():
            hashed.update(msgpack.packb(value))
    return hashed.digest()
