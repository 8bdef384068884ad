"""The replicated state, as a set of snapshot sections."""

from raftkv.server.state.alarms import Alarms
from raftkv.server.state.auth.store import AuthStore
from raftkv.server.state.cluster_version import FeatureLevel
from raftkv.server.state.dedup import Sessions
from raftkv.server.state.leases import Leases
from raftkv.server.state.membership import Membership
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.sections import Section
from raftkv.server.state.storage_ids import StorageIds

OPTIONAL_SECTIONS = frozenset({"auth", "leases", "level", "storage"})
"""Sections that the first format of 0.1 did not have.

A snapshot omits such a section while it is empty, so that older members can read the snapshot, and a missing
one is loaded as empty. This allows rolling upgrades.
"""


class State:
    """All replicated state, and the index of the last applied entry.

    The sections are independent, except that the store checks whether a lease exists. To add one, implement
    ``Section``, add an attribute here and list it in ``sections``.
    """

    def __init__(self) -> None:
        leases = Leases()
        self.level = FeatureLevel()
        self.store = Store(leases)
        self.membership = Membership()
        self.sessions = Sessions()
        self.alarms = Alarms()
        self.leases = leases
        self.auth = AuthStore()
        self.storage_ids = StorageIds()
        self.applied_index = 0

    @property
    def size_bytes(self) -> int:
        """Estimated size of the data in bytes. The quota applies to this figure."""
        return self.store.size_bytes + self.leases.size_bytes

    @property
    def settled_size_bytes(self) -> int:
        """The part of ``size_bytes`` that no pending compaction can free. Only it can raise NOSPACE."""
        return self.store.settled_size_bytes + self.leases.size_bytes

    def sections(self) -> tuple[Section, ...]:
        """Return all sections in snapshot order."""
        return (
            self.level,
            self.store,
            self.membership,
            self.sessions,
            self.alarms,
            self.leases,
            self.auth,
            self.storage_ids,
        )

    def swap(self, other: State) -> None:
        """Swap all state with ``other``, in constant time."""
        mine, its = dict(vars(self)), dict(vars(other))  # all attributes, so none can be missed
        vars(self).update(its)
        vars(other).update(mine)
