"""Checks that a member at rest has released its pins and removed its compacted versions."""

from raftkv.lab.sim.members import Member
from raftkv.server.storage.snapshots import DRAFT_SUFFIX

SLOW_COMPACTION_LIMITS = ("compaction-revisions", "compaction-versions", "free-blocks", "free-leases")
"""Scenario options with which freeing may take longer than the rest of a run."""


def leak_of(member: Member, *, frees_quickly: bool) -> str:
    """Describe what a member holds without need, or return "". It is a leak only if it lasts."""
    node = member.node
    if node is None or any(path.endswith(DRAFT_SUFFIX) for path in member.disk.names):
        return ""  # a snapshot that is being written pins the store
    store = node.machine.store
    if store.readers != bool(node.watches.synced):
        return f"has had {store.readers} pins on its store, with {node.watches.synced} synced watchers"
    if store.has_garbage and frees_quickly:
        return f"has not finished its compaction to revision {store.compact_revision}"
    return ""
