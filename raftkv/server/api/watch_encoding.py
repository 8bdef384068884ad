"""Encoding of a watch reply's events, for any protocol: in pieces, and once for all their watchers."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from itertools import starmap
from typing import Final, Literal

from raftkv.schema.size import encoded_size
from raftkv.schema.watch import Event, WatchResponse
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply, to_event
from raftkv.server.state.mvcc.versions import Version
from raftkv.server.state.watch.merging import EVENT_OVERHEAD_BYTES

MAX_HEAD_BYTES = 128
"""A response without its events takes fewer protobuf bytes than this."""

PIECE_EVENTS = 200
"""Events encoded before yielding to the event loop: about 1 ms."""

PIECE_BYTES = 256 * 1024
"""A piece also ends at this many bytes."""

MAX_RECENT_BYTES = 4 << 20
"""Limit on the encoded events that are kept for other replies. Beyond it, all of them are forgotten."""

RECENT_SECONDS = 1.0
"""They are also forgotten after this time, because a compaction may have removed them from the store."""

PAUSE: Final = "pause"
FRAGMENT_END: Final = "fragment end"
REPLY_END: Final = "reply end"

Piece = bytes | Literal["pause", "fragment end", "reply end"]
"""Some encoded events, or a mark. At a pause, the sender yields to the event loop."""


class EventEncoder:
    """Encoder for the events of one protocol, which puts ``separator`` between two of them.

    Watchers of the same changes share the pieces of their batch. Ranges that only overlap get different
    batches, so the encoder also keeps their recent events one by one.
    """

    def __init__(self, encode: Callable[[Event], bytes], separator: bytes) -> None:
        self._encode = encode
        self._separator = separator
        self._recent: dict[int, bytes] = {}  # by the version's ``id``, negated if it has a previous value
        self._versions: list[Version] = []  # while they are alive, no other version has their ``id``
        self._recent_bytes = 0
        self._expiry: asyncio.TimerHandle | None = None

    def pieces_of(self, reply: WatchReply, limit: int) -> Iterable[Piece]:
        """Return a reply's encoded events. If it may be split, each fragment stays below ``limit`` bytes.

        The reply loses its changes, so that a stream that stalls does not keep them beside their encoding.
        """
        changes, reply.changes = reply.changes, None
        assert changes is not None, "a reply without events"
        may_split = reply.fragment and MAX_HEAD_BYTES + changes.size >= limit
        form = self._encode, reply.prev_kv, may_split
        if (pieces := changes.encodings.get(form)) is not None:
            return pieces
        previous = changes.previous if reply.prev_kv else {}
        pairs = ((version, previous.get(id(version))) for version in changes.versions)
        encode = self._recent_event if changes.overlaps else self._new_event
        if may_split:
            head_bytes = MAX_HEAD_BYTES if changes.is_shared else encoded_size(reply.response)
            pieces = self._in_pieces(encode, pairs, FragmentSizes(head_bytes, limit))
        elif len(changes.versions) > PIECE_EVENTS or changes.size > PIECE_BYTES:
            pieces = self._in_pieces(encode, pairs, None)
        else:
            pieces = [self._separator.join(starmap(encode, pairs)), REPLY_END]
        if changes.is_shared:
            pieces = changes.encodings[form] = pieces if isinstance(pieces, list) else _Shared(pieces)
        return pieces

    def _in_pieces(
        self,
        encode: Callable[[Version, Version | None], bytes],
        pairs: Iterator[tuple[Version, Version | None]],
        sizes: FragmentSizes | None,
    ) -> Iterator[Piece]:
        part: list[bytes] = []
        size = 0
        for version, previous in pairs:
            ends_fragment = sizes is not None and not sizes.fits(to_event(version, previous))
            if ends_fragment or len(part) == PIECE_EVENTS or size >= PIECE_BYTES:
                yield self._separator.join(part)
                if ends_fragment:
                    yield FRAGMENT_END
                yield PAUSE
                part, size = [], 0
            part.append(encode(version, previous))
            size += len(part[-1])
        yield self._separator.join(part)
        yield REPLY_END

    def _new_event(self, version: Version, previous: Version | None) -> bytes:
        return self._encode(to_event(version, previous))

    def _recent_event(self, version: Version, previous: Version | None) -> bytes:
        key = id(version) if previous is None else -id(version)
        if (data := self._recent.get(key)) is None:
            data = self._recent[key] = self._new_event(version, previous)
            self._versions.append(version)
            self._recent_bytes += EVENT_OVERHEAD_BYTES + len(data)
            if self._recent_bytes > MAX_RECENT_BYTES:
                self._forget()
            elif self._expiry is None:
                self._expiry = asyncio.get_running_loop().call_later(RECENT_SECONDS, self._expire)
        return data

    def _expire(self) -> None:
        self._expiry = None
        self._forget()

    def _forget(self) -> None:
        self._recent, self._versions, self._recent_bytes = {}, [], 0


def by_response(response: WatchResponse, pieces: Iterable[Piece]) -> Iterator[list[bytes] | None]:
    """Yield the pieces of each fragment, after setting its flag in ``response``, and None for a pause."""
    events: list[bytes] = []
    for piece in pieces:
        if isinstance(piece, bytes):
            events.append(piece)
        elif piece is PAUSE:
            yield None
        else:
            response.fragment = piece is FRAGMENT_END
            yield events
            events = []


class _Shared:
    """The pieces of a shared batch, which each watcher reads at its own pace.

    Whichever is ahead encodes the next piece. All take the same pauses, so that together they encode only one
    piece in an iteration of the event loop.
    """

    def __init__(self, source: Iterator[Piece]) -> None:
        self._source = source
        self._pieces: list[Piece] = []

    def __iter__(self) -> Iterator[Piece]:
        return iter(self._pieces) if self._pieces and self._pieces[-1] is REPLY_END else self._share()

    def _share(self) -> Iterator[Piece]:
        position, piece = 0, None
        while piece is not REPLY_END:
            if position == len(self._pieces):
                # If the source has failed for another watcher, this raises RuntimeError. Ending quietly
                # would pass off part of a revision as the whole.
                self._pieces.append(next(self._source))
            yield (piece := self._pieces[position])
            position += 1
