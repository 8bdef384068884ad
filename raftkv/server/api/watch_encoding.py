"""Encoding of a watch reply's events, for any protocol: in pieces, and once for all their watchers."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Literal

from raftkv.schema.size import encoded_size
from raftkv.schema.watch import Event, WatchResponse
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply, to_event
from raftkv.server.state.mvcc.versions import Version
from raftkv.server.state.watch.merging import EVENT_OVERHEAD_BYTES, Previous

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
        self._plain: dict[int, bytes] = {}  # the recent events, by the ``id`` of their versions
        self._with_previous: dict[int, bytes] = {}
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
        events = self._events(changes.versions, previous, keep=changes.overlaps)
        if may_split:
            sizes = FragmentSizes(
                MAX_HEAD_BYTES if changes.is_shared else encoded_size(reply.response), limit
            )
            fits = (sizes.fits(to_event(version, previous.get(id(version)))) for version in changes.versions)
            pieces = self._in_pieces(events, fits)
        elif len(changes.versions) > PIECE_EVENTS or changes.size > PIECE_BYTES:
            pieces = self._in_pieces(events, None)
        else:
            pieces = [self._separator.join(events), REPLY_END]
        if changes.is_shared:
            pieces = changes.encodings[form] = pieces if isinstance(pieces, list) else _Shared(pieces)
        return pieces

    def _in_pieces(self, events: Iterator[bytes], fits: Iterator[bool] | None) -> Iterator[Piece]:
        """Join events into pieces. ``fits`` tells for each whether its fragment has room for it."""
        part: list[bytes] = []
        size = 0
        for event in events:
            ends_fragment = fits is not None and not next(fits)
            if ends_fragment or len(part) == PIECE_EVENTS or size >= PIECE_BYTES:
                yield self._separator.join(part)
                if ends_fragment:
                    yield FRAGMENT_END
                yield PAUSE
                part, size = [], 0
            part.append(event)
            size += len(event)
        del fits  # it still refers to the changes
        yield self._separator.join(part)
        yield REPLY_END

    def _events(self, versions: list[Version], previous: Previous, *, keep: bool) -> Iterator[bytes]:
        """Yield the encoded events. With ``keep``, take them from the recent ones, or add them to those."""
        recent = self._with_previous if previous else self._plain
        for version in versions:
            if not keep or (event := recent.get(id(version))) is None:
                event = self._encode(to_event(version, previous.get(id(version))))
                if keep:
                    recent[id(version)] = event
                    self._charge(version, len(event))
            yield event

    def _charge(self, version: Version, size: int) -> None:
        self._versions.append(version)
        self._recent_bytes += EVENT_OVERHEAD_BYTES + size
        if self._recent_bytes > MAX_RECENT_BYTES:
            self._forget()
        elif self._expiry is None:
            self._expiry = asyncio.get_running_loop().call_later(RECENT_SECONDS, self._expire)

    def _expire(self) -> None:
        self._expiry = None
        self._forget()

    def _forget(self) -> None:
        self._plain.clear()
        self._with_previous.clear()
        self._versions.clear()
        self._recent_bytes = 0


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
