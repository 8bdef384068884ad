"""Encoding of a watch reply's events, for any protocol: in pieces, and once for all watchers of a batch."""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Final, Literal

from raftkv.schema.size import encoded_size
from raftkv.schema.watch import Event, WatchResponse
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply

MAX_HEAD_BYTES = 128
"""A response without its events takes fewer protobuf bytes than this."""

PIECE_EVENTS = 200
"""Events encoded before yielding to the event loop: about 1 ms."""

PIECE_BYTES = 256 * 1024
"""A piece also ends at this many bytes of keys and values, including previous values."""

PAUSE: Final = "pause"
FRAGMENT_END: Final = "fragment end"
REPLY_END: Final = "reply end"

Piece = bytes | Literal["pause", "fragment end", "reply end"]
"""Some encoded events, or a mark. At a pause, the sender yields to the event loop."""

EncodeEvents = Callable[[list[Event]], bytes]


def pieces_of(reply: WatchReply, encode: EncodeEvents, limit: int) -> Iterable[Piece]:
    """Return a reply's encoded events. If it may be split, each fragment stays below ``limit`` bytes."""
    changes = reply.changes
    assert changes is not None, "a reply without events"
    if not changes.is_shared:
        sizes = FragmentSizes(encoded_size(reply.response), limit) if reply.fragment else None
        pieces = _encode_in_pieces(reply.events(), encode, sizes)
        # Measuring the events for fragments is slow, so a queue of such replies must not run in one go.
        return chain([PAUSE], pieces) if reply.fragment else pieces
    form = encode, reply.prev_kv, reply.fragment
    if (shared := changes.encodings.get(form)) is None:
        sizes = FragmentSizes(MAX_HEAD_BYTES, limit) if reply.fragment else None
        shared = changes.encodings[form] = _Shared(_encode_in_pieces(reply.events(), encode, sizes))
    return shared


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


def _encode_in_pieces(
    events: Iterator[Event], encode: EncodeEvents, sizes: FragmentSizes | None
) -> Iterator[Piece]:
    part: list[Event] = []
    size = 0
    for event in events:
        ends_fragment = sizes is not None and not sizes.fits(event)
        if ends_fragment or len(part) == PIECE_EVENTS or size >= PIECE_BYTES:
            yield encode(part)
            if ends_fragment:
                yield FRAGMENT_END
            yield PAUSE
            part, size = [], 0
        part.append(event)
        size += sum(len(pair.key) + len(pair.value) for pair in (event.kv, event.prev_kv) if pair is not None)
    yield encode(part)
    yield REPLY_END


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
