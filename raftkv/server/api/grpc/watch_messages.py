"""Protobuf encoding of watch responses. Shared events are encoded once, and large batches in steps."""

from collections.abc import Callable, Generator

from raftkv.schema import protobuf
from raftkv.schema.watch import Event, WatchResponse
from raftkv.server.api.http.watch_json import cached_events, event_batches, is_worth_caching
from raftkv.server.service.watch_replies import FragmentSizes, WatchReply
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.watch.watchers import EventBatch

EVENTS_TAG = protobuf.varint(11 << 3 | protobuf.LENGTH)
"""Tag of ``WatchResponse.events``. It is the last field, so encoded events can be appended to the rest."""

Messages = Generator[list[bytes] | None, None, None]
"""Yields each message as a list of pieces, or None where the sender should yield to the event loop."""


class WatchMessages:
    """Encoder for watch responses. Each fragment of a split response stays below ``limit`` bytes."""

    def __init__(self, store: Callable[[], Store], limit: int) -> None:
        self._store = store
        self.limit = limit

    def messages(self, replies: list[WatchReply]) -> Messages:
        """Yield the messages of ``replies``."""
        for reply in replies:
            changes = reply.changes
            if changes is None:
                yield [protobuf.encode(reply.response)]
            elif (events := cached_events(reply, changes.messages, self.limit)) is not None:
                yield [protobuf.encode(reply.response), events]
            elif reply.fragment:
                yield from self._fragments(reply, changes)
            else:
                pieces: list[bytes] = []
                for part in event_batches(reply.events(self._store)):
                    if pieces:
                        yield None
                    pieces.append(b"".join(map(_encode, part)))
                if len(pieces) == 1 and is_worth_caching(changes, pieces):
                    changes.messages[reply.prev_kv] = pieces[0]
                yield [protobuf.encode(reply.response), *pieces]

    def _fragments(self, reply: WatchReply, changes: EventBatch) -> Messages:
        """Split a response into fragments, all but the last with the ``fragment`` flag set."""
        sizes = FragmentSizes(reply.response, self.limit)
        events: list[bytes] = []
        for part in event_batches(reply.events(self._store)):
            if events:
                yield None
            for event in part:
                if not sizes.fits(event):
                    yield _fragment(reply.response, events, more=True)
                    events = []
                events.append(_encode(event))
        if changes.late_bytes and len(events) == len(changes.versions) and is_worth_caching(changes, events):
            changes.messages[reply.prev_kv] = b"".join(events)
        yield None  # only now, so that the other watchers find the encoding
        yield _fragment(reply.response, events, more=False)


def _encode(event: Event) -> bytes:
    data = protobuf.encode(event)
    return EVENTS_TAG + protobuf.varint(len(data)) + data


def _fragment(response: WatchResponse, events: list[bytes], *, more: bool) -> list[bytes]:
    response.fragment = more
    return [protobuf.encode(response), *events]
