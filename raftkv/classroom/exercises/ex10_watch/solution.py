"""Exercise 10: reference solution."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex10_watch import Change, Compacted, HubWithoutRules, Watcher


class MyHub(HubWithoutRules):
    """Catches a lagging watcher up from the history."""

    def publish(self, changes: Sequence[Change]) -> None:
        """Drop a watcher whose buffer is full, because it will catch up when it resumes."""
        for watcher in list(self.live):
            if not self._tell(watcher, changes):
                del self.live[watcher]

    def resume(self, watcher: Watcher, revision: int) -> None:
        """Deliver one revision at a time until the watcher has caught up or its buffer is full."""
        self.live.pop(watcher, None)
        if revision < self.oldest:
            raise Compacted
        self.live[watcher] = revision
        for past in sorted({change.revision for change in self.history}):
            if not self._tell(watcher, [change for change in self.history if change.revision == past]):
                del self.live[watcher]
                return

    def _tell(self, watcher: Watcher, changes: Sequence[Change]) -> bool:
        since = self.live[watcher]
        wanted = [change for change in changes if change.revision >= since and watcher.wants(change)]
        return not wanted or watcher.take(wanted)
