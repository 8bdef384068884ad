"""The rules of a live copy's watch: how its events change the copy, and when it may resume. Does no I/O."""

from raftkv.client.errors import Refused
from raftkv.client.keys import shown
from raftkv.client.pages import SMALL_PAGE_KEYS
from raftkv.client.position import Event, Position
from raftkv.client.prefix_state import PrefixState
from raftkv.schema.kv import KeyValue, RangeRequest, RangeResponse
from raftkv.schema.watch import WatchCreateRequest, WatchResponse


class CopyPosition(Position):
    """The ``Source`` of a watch of [key, end) that begins after a ``state``, and keeps that up to date.

    A restored store may have the same cluster id, and may have passed the watch's revision before the watch
    is back. A plain watch would then skip the changes in between. A copy knows what the range held, so one
    more read precedes each resumption: at the last revision that the copy has heard of, the range must have
    the same number of keys and the same newest pairs. That spares it reading all keys after each failover.
    """

    def __init__(self, key: bytes, end: bytes, state: PrefixState) -> None:
        super().__init__(WatchCreateRequest(key=key, range_end=end, start_revision=state.revision + 1))
        self.state = state
        self.name = f"the live copy of {shown(key)}"
        self._store_revision = state.revision
        self._is_checked = True  # the state has only just been read
        self._expected: list[KeyValue] | None = None  # the newest pairs, while they are being compared

    def check(self) -> RangeRequest | None:
        """Return the reads of a plain watch, and then that of the newest pairs."""
        if self._expected is None:
            return super().check()
        return RangeRequest(
            key=self.key,
            range_end=self._request.range_end,
            revision=self.next_revision - 1,
            min_mod_revision=self._expected[0].mod_revision if self._expected else 0,
            limit=SMALL_PAGE_KEYS,
        )

    def verify(self, outcome: RangeResponse | Refused) -> None:
        """Record the outcome of a read. Raises StoreReplaced, or the read's own error, such as Compacted."""
        if self._expected is None:
            super().verify(outcome)
            if self._is_checked:
                self._expected = self.state.newest_pairs()[:SMALL_PAGE_KEYS]
            return
        if isinstance(outcome, Refused):
            raise outcome
        if (outcome.count, list(outcome.kvs)) != (len(self.state), self._expected):
            raise self._replaced(f"revision {self.next_revision - 1} no longer has the keys of the copy")
        self._expected = None

    def take(self, reply: WatchResponse) -> list[Event]:
        """Apply the events that this response completes, and return only the last, as a sign of a change."""
        if events := super().take(reply):
            self.state = self.state.after(events)
        return events[-1:]
