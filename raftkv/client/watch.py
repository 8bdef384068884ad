"""Watches, which deliver every change of a key range in order and exactly once."""

from contextlib import suppress

from raftkv.client.http import Http
from raftkv.client.position import Event, Position
from raftkv.client.subscription import Subscription
from raftkv.schema.watch import WatchCreateRequest, WatchResponse

__all__ = ["Event", "Watch"]


class Watch(Subscription[WatchResponse, Event]):
    """An iterator over the events of a watch: ``async for event in watch``."""

    def __init__(self, http: Http, request: WatchCreateRequest) -> None:
        self._position = Position(request)
        super().__init__(http, self._position)

    @property
    def next_revision(self) -> int:
        """The ``start_revision`` for a new watch that misses none of the unread events.

        In the middle of a transaction's events it is that transaction's revision, so the events already read
        would repeat.
        """
        with suppress(IndexError):  # another thread may take the last event at any time
            return self._unread[0][0].revision
        return self._position.next_revision
