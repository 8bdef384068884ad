"""JSON encoding of watch responses. Shared events are encoded once, and large batches in pieces."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from raftkv.schema import json_encode
from raftkv.schema.watch import Event, WatchResponse
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.watch.watchers import EventBatch

MAX_CACHED_BYTES = 16 * 1024
"""Encoded events up to this size are cached for other watchers that receive the same ones."""

MAX_CACHED_LATE_BYTES = 64 * 1024
"""Replaces ``MAX_CACHED_BYTES`` while delivery is late. Every merged reply fits."""

MAX_HEAD_BYTES = 128
"""A response without its events takes fewer protobuf bytes than this."""

PIECE_EVENTS = 200
"""Events encoded before yielding to the event loop: about 1 ms."""

PIECE_BYTES = 256 * 1024
"""A batch also ends at this many bytes of keys and values, including previous values."""

_YIELD: Final = b""
"""An empty piece, which makes the sender yield to the event loop."""


class WatchJson:
    """Encoder for watch responses. Each fragment of a split response stays below ``limit`` protobuf bytes."""

    def __init__(self, store: Callable[[], Store], limit: int) -> None:
        self._store = store
        self._limit = limit

    def lines(self, replies: list[WatchReply]) -> Iterable[bytes]:
        """Yield the text of ``replies`` in pieces; see ``duplex.Encode``."""
        for reply in replies:
            if reply.changes is None:
                yield b'{"result":%s}\n' % json_encode.encode(reply.response)
            elif (text := cached_events(reply, reply.changes.texts, self._limit)) is not None:
                yield b'%s,"events":[%s]}}\n' % (_head(reply.response), text)
            elif reply.fragment:
                yield from self._fragments(reply, reply.changes)
            else:
                yield from self._whole(reply, reply.changes)

    def _whole(self, reply: WatchReply, changes: EventBatch) -> Iterator[bytes]:
        parts = event_batches(reply.events(self._store))
        text = _encode(next(parts))
        part = next(parts, None)
        if part is None and is_worth_caching(changes, [text]):
            changes.texts[reply.prev_kv] = text
        yield b'%s,"events":[%s' % (_head(reply.response), text)
        while part is not None:
            yield _YIELD
            yield b"," + _encode(part)
            part = next(parts, None)
        yield b"]}}\n"

    def _fragments(self, reply: WatchReply, changes: EventBatch) -> Iterator[bytes]:
        """Split a response into fragments, all but the last with the ``fragment`` flag set."""
        sizes = FragmentSizes(reply.response, self._limit)
        texts: list[bytes] = []
        for part in event_batches(reply.events(self._store)):
            if texts:
                yield _YIELD
            for event in part:
                if not sizes.fits(event):
                    yield _line(reply.response, texts, more=True)
                    texts = []
                texts.append(json_encode.encode(event))
        if changes.late_bytes and len(texts) == len(changes.versions) and is_worth_caching(changes, texts):
            changes.texts[reply.prev_kv] = b",".join(texts)
        yield _YIELD  # only now, so that the other watchers find the text
        yield _line(reply.response, texts, more=False)


def is_worth_caching(changes: EventBatch, encoded: list[bytes]) -> bool:
    """Return whether to keep the encoded events of a batch for its other watchers."""
    limit = MAX_CACHED_LATE_BYTES if changes.late_bytes else MAX_CACHED_BYTES
    return changes.is_shared and sum(map(len, encoded)) <= limit


def cached_events(reply: WatchReply, cache: dict[bool, bytes], limit: int) -> bytes | None:
    """Return a reply's events as another watcher has encoded them, unless they may need fragments."""
    events = cache.get(reply.prev_kv)
    if events is not None and reply.fragment and MAX_HEAD_BYTES + len(events) >= limit:
        return None
    return events


def event_batches(events: Iterator[Event]) -> Iterator[list[Event]]:
    """Group events into batches that are small enough to encode without yielding to the event loop."""
    part: list[Event] = []
    size = 0
    for event in events:
        part.append(event)
        size += sum(len(pair.key) + len(pair.value) for pair in (event.kv, event.prev_kv) if pair is not None)
        if len(part) == PIECE_EVENTS or size >= PIECE_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part


def _encode(events: list[Event]) -> bytes:
    return b",".join(map(json_encode.encode, events))


def _head(response: WatchResponse) -> bytes:
    """Return the start of a line: everything but the events, which are the last field."""
    return b'{"result":%s' % json_encode.encode(response)[:-1]


def _line(response: WatchResponse, texts: list[bytes], *, more: bool) -> bytes:
    response.fragment = more
    return b'%s,"events":[%s]}}\n' % (_head(response), b",".join(texts))
