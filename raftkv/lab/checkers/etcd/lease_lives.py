"""The keys of leases, by the true list of changes: from when to when each was attached."""

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import NamedTuple

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.etcd.revision_times import NEVER


class Attachment(NamedTuple):
    """The revisions from ``first`` up to ``until`` during which a key was attached to a lease."""

    key: bytes
    first: int
    until: float = NEVER


class LeaseEnd(NamedTuple):
    """A revision that deleted ``keys`` of a lease.

    ``left`` are the keys that were still attached afterwards.
    """

    lease: int
    revision: int
    keys: tuple[bytes, ...]
    left: tuple[bytes, ...]


class Attachments:
    """Key attachments from the change log.

    ``ends`` is in revision order; ``late`` has puts to ended leases.
    """

    def __init__(self, changes: Sequence[Change], by_client: Callable[[Change], bool]) -> None:
        """``by_client`` returns whether a deletion may have been requested by a client."""
        self.of: dict[int, list[Attachment]] = {}
        self.ends: list[LeaseEnd] = []
        self.ended: dict[int, int] = {}
        self.late: list[Change] = []
        self._by_client = by_client
        self._lease: dict[bytes, tuple[int, int]] = {}
        self._keys: dict[int, dict[bytes, int]] = {}
        for revision, group in groupby(changes, key=lambda change: change.revision):
            self._revision(revision, list(group))
        for lease, keys in self._keys.items():
            self.of.setdefault(lease, []).extend(Attachment(key, first) for key, first in keys.items())

    def _revision(self, revision: int, changes: Sequence[Change]) -> None:
        expired: dict[int, list[bytes]] = {}
        for change in changes:
            lease = self._detach(change)
            if change.value is not None and change.lease:
                self._attach(change)
            elif change.value is None and lease and not self._by_client(change):
                expired.setdefault(lease, []).append(change.key)
        for lease, keys in expired.items():
            self.ends.append(LeaseEnd(lease, revision, tuple(keys), tuple(self._keys[lease])))
            self.ended.setdefault(lease, revision)

    def _detach(self, change: Change) -> int:
        lease, first = self._lease.pop(change.key, (0, 0))
        if lease:
            del self._keys[lease][change.key]
            self.of.setdefault(lease, []).append(Attachment(change.key, first, change.revision))
        return lease

    def _attach(self, change: Change) -> None:
        if change.lease in self.ended:
            self.late.append(change)
        self._lease[change.key] = (change.lease, change.revision)
        self._keys.setdefault(change.lease, {})[change.key] = change.revision
