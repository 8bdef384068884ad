"""Watches, which deliver every change of a key range in order and exactly once."""

from dataclasses import dataclass

from raftkv.client.errors import COMPACTED, Compacted, WatchCanceled, WrongAnswer
from raftkv.client.http import Http
from raftkv.client.subscription import Subscription
from raftkv.schema import watch as wire
from raftkv.schema.kv import KeyValue
from raftkv.schema.watch import EventType, WatchCreateRequest, WatchRequest, WatchResponse


@dataclass(frozen=True, slots=True)
class Event:
    """One change of one key. For a deletion, ``kv`` has only the key and the revision.

    ``prev_kv`` is the previous pair, if it was requested, existed, and has not been compacted.
    """

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None

    @property
    def key(self) -> bytes:
        """The key that changed."""
        return self.kv.key

    @property
    def value(self) -> bytes:
        """The new value; empty for a deletion."""
        return self.kv.value

    @property
    def revision(self) -> int:
        """The revision of the change. All changes of one transaction share it."""
        return self.kv.mod_revision

    @property
    def is_delete(self) -> bool:
        """Whether the key was deleted."""
        return self.type is EventType.DELETE


class Position:
    """The position of a watch in the store's history, updated from its responses. Does no I/O.

    A stream is resumed only at a revision boundary. etcd splits a revision only across fragments, and those
    are buffered until the last one arrives.
    """

    def __init__(self, request: WatchCreateRequest) -> None:
        self._request = request
        self._fragments: list[wire.Event] = []
        self._cluster = 0
        self.started = False
        self.next_revision = max(request.start_revision, 0)
        """All events before this revision were delivered; 0 means that the watch starts at the present."""

    def request(self) -> WatchRequest:
        """Return the request that opens a stream where the last one ended."""
        self._fragments = []
        self.started = False
        original = self._request
        create = WatchCreateRequest(
            key=original.key,
            range_end=original.range_end,
            start_revision=self.next_revision,
            progress_notify=True,
            filters=original.filters,
            prev_kv=original.prev_kv,
            fragment=True,
        )
        return WatchRequest(create_request=create)

    def take(self, reply: WatchResponse) -> list[Event]:
        """Return the events that this response completes.

        Raises Compacted, WatchCanceled, or WrongAnswer for a response from another cluster or with a revision
        that was already delivered.
        """
        self._check_cluster(reply)
        if reply.canceled:
            raise _end_of(reply)
        self._fragments.extend(reply.events)
        if reply.fragment:
            return []
        events = [_event(event) for event in self._fragments]
        self._fragments = []
        if events:
            self._move_past(events)
        elif reply.header is not None and reply.watch_id >= 0:
            self._note_progress(reply.header.revision)
        self.started = True
        return events

    def _check_cluster(self, reply: WatchResponse) -> None:
        cluster = reply.header.cluster_id if reply.header is not None else 0
        if cluster and self._cluster not in (0, cluster):
            raise WrongAnswer(f"the watch began in cluster {self._cluster:x}, and this is {cluster:x}")
        self._cluster = cluster or self._cluster

    def _move_past(self, events: list[Event]) -> None:
        revisions = [event.revision for event in events]
        if revisions != sorted(revisions) or revisions[0] < self.next_revision:
            raise WrongAnswer(f"an event of revision {min(revisions)} arrived out of order")
        self.next_revision = revisions[-1] + 1

    def _note_progress(self, revision: int) -> None:
        """Record that no event up to ``revision`` is outstanding."""
        begins_here = self.next_revision == 0
        if self.started or begins_here:
            self.next_revision = max(self.next_revision, revision + 1)


def _event(event: wire.Event) -> Event:
    if event.type not in (EventType.PUT, EventType.DELETE):
        raise WrongAnswer(f"an event of the unknown type {event.type}")
    return Event(EventType(event.type), event.kv or KeyValue(), event.prev_kv)


def _end_of(reply: WatchResponse) -> Exception:
    if reply.compact_revision or reply.cancel_reason == COMPACTED:
        return Compacted(400, 11, COMPACTED, reply.compact_revision)
    return WatchCanceled(reply.cancel_reason or "the server ended the watch")


class Watch(Subscription[WatchResponse, Event]):
    """An iterator over the events of a watch: ``async for event in watch``."""

    def __init__(self, http: Http, request: WatchCreateRequest) -> None:
        self._position = Position(request)
        super().__init__(http, "/v3/watch", WatchResponse, self._position)

    @property
    def next_revision(self) -> int:
        """The ``start_revision`` for a new watch that misses none of the unread events.

        In the middle of a transaction's events it is that transaction's revision, so the events already read
        would repeat.
        """
        return self._items[0].revision if self._items else self._position.next_revision
