# breaks more_than_fits
"""A watcher is live although it had no room for the past."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex10_watch import Change, Compacted, HubWithoutRules, Watcher


class MyHub(HubWithoutRules):
    def publish(self, changes: Sequence[Change]) -> None:
        for watcher, start in list(self.live.items()):
            wanted = [change for change in changes if watcher.wants(change) and change.revision >= start]
            if wanted and not watcher.take(wanted):
                del self.live[watcher]

    def resume(self, watcher: Watcher, revision: int) -> None:
        if revision < self.oldest:
            raise Compacted
        wanted = [change for change in self.history if change.revision >= revision and watcher.wants(change)]
        if wanted:
            watcher.take(wanted)
        self.live[watcher] = revision
