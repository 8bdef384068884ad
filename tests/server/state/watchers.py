"""A watcher that records its events."""

from raftkv import errors
from raftkv.server.state.mvcc.bounds import Bounds
from raftkv.server.state.mvcc.versions import MOD, Version
from raftkv.server.state.watch.watchers import EventBatch, Watcher, Watches


class Recorder(Watcher):
    """Buffers up to ``room`` synced replies until ``drain``. ``received`` lists its events in order."""

    def __init__(self, bounds: Bounds, start: int, *, room: int = 1000, **hides: bool) -> None:
        super().__init__(bounds, start, **hides)
        self.room = room
        self.waiting: list[EventBatch] = []
        self.replies: list[EventBatch] = []
        self.live_revisions: list[int] = []
        self.is_behind = False
        self.compacted = False

    def take(self, changes: EventBatch) -> bool:
        assert not self.is_behind, "an unsynced watcher got a synced reply"
        if len(self.waiting) >= self.room:
            return False
        self.waiting.append(changes)
        self.live_revisions.append(changes.revision)
        return True

    def fall_behind(self) -> None:
        assert not self.synced
        self.is_behind = True

    def drain(self) -> None:
        self.replies += self.waiting
        self.waiting = []

    def catch_up(self, watches: Watches, budget: int = 1000) -> None:
        """Drain the buffer, then read one slice of history."""
        self.drain()
        if not self.is_behind or self.compacted:
            return
        try:
            changes = watches.catch_up(self, budget)
        except errors.Compacted:
            self.compacted = True
            return
        if changes is not None:
            self.replies.append(changes)
        if self.synced:
            self.is_behind = False

    @property
    def received(self) -> list[Version]:
        return [version for changes in self.replies for version in changes.versions]

    @property
    def revisions(self) -> list[int]:
        return [version[MOD] for version in self.received]


def settle(watches: Watches, *watchers: Recorder, budget: int = 1000) -> None:
    """Deliver all pending events to all watchers."""
    while watches.step(budget) or any(w.waiting or (w.is_behind and not w.compacted) for w in watchers):
        for watcher in watchers:
            watcher.catch_up(watches, budget)
    for watcher in watchers:
        watcher.drain()
