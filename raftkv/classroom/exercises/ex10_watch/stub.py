"""Exercise 10: watch. Run ``raftkv learn check 10`` to test it, ``raftkv learn hint 10`` for help."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex10_watch import (
    Change,
    Compacted,  # noqa: F401 (you will need this)
    HubWithoutRules,
    Watcher,
)


class MyHub(HubWithoutRules):
    """A hub that delivers changes to watchers with etcd's guarantees."""

    def publish(self, changes: Sequence[Change]) -> None:
        """Deliver a new revision to the live watchers. ``changes`` holds all changes of that revision.

        Each change has a ``revision`` and a ``key``.

        ``watcher.wants(change)`` returns whether it watches the key, and ``watcher.take(changes)`` delivers a
        batch. If that returns False, the buffer was full and nothing was delivered; the watcher will come
        back through ``resume``.
        """
        raise NotImplementedError

    def resume(self, watcher: Watcher, revision: int) -> None:
        """Deliver the history from ``revision`` on, and make the watcher live so that ``publish`` continues.

        ``self.history`` has all changes in order, starting at revision ``self.oldest``. Raise ``Compacted``
        for an earlier revision. Use ``self.live`` (a dict) to map each live watcher to its start revision.
        """
        raise NotImplementedError
