"""The rules of a live copy's watch: how its events change the copy, and when it must end. Does no I/O."""

from raftkv.client.keys import shown
from raftkv.client.position import Event, Position
from raftkv.client.prefix_state import PrefixState
from raftkv.schema.kv import KeyValue
from raftkv.schema.watch import EventType, WatchCreateRequest, WatchRequest, WatchResponse


class CopyPosition(Position):
    """The ``Source`` of a watch of [key, end) that begins after a ``state``, and keeps that up to date.

    A restored store may have the same cluster id, and may have passed the watch's revision before the watch
    is back. Only a read of all keys can show that, so this watch is never resumed. It still reconnects, with
    the usual backoff, to learn when that read is due.
    """

    def __init__(self, key: bytes, end: bytes, state: PrefixState) -> None:
        super().__init__(WatchCreateRequest(key=key, range_end=end, start_revision=state.revision + 1))
        self.state = state
        self.name = f"the live copy of {shown(key)}"
        self._connections = 0

    @property
    def has_reconnected(self) -> bool:
        """Whether the first connection has been lost. ``state`` then no longer changes."""
        return self._connections > 1

    def request(self) -> WatchRequest:
        """Return the request that opens a stream."""
        self._connections += 1
        return super().request()

    def take(self, reply: WatchResponse) -> list[Event]:
        """Apply the events that this response completes. Return one item if the copy must act."""
        events = super().take(reply)
        if self.has_reconnected:
            return [Event(EventType.PUT, KeyValue(), None)]
        if events:
            self.state = self.state.after(events)
        return events[-1:]
