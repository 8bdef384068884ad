"""The initial state of a new cluster: its members, and the files of one that starts from existing data."""

from collections.abc import Sequence
from contextlib import AsyncExitStack, closing

from raftkv.raft import Configuration, HardState, Snapshot
from raftkv.server.config import Config, member_id
from raftkv.server.state.cluster_version import WITH_STORAGE_IDS
from raftkv.server.state.dedup import Sessions
from raftkv.server.state.machine import Machine
from raftkv.server.state.membership import MemberInfo, Membership, encode_members
from raftkv.server.state.storage_ids import StorageIds
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.snapshot_format import Block, SnapshotMeta
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Wal


def bootstrap_members(config: Config) -> list[MemberInfo]:
    """Return the initial members, with the ids that follow from their URLs and the token."""
    token = config.initial_cluster_token
    return [
        MemberInfo(member_id(urls, token), name, tuple(sorted(urls)), (), is_learner=False)
        for name, urls in sorted(config.initial_cluster.items())
    ]


def reset_membership(machine: Machine, members: Sequence[MemberInfo], index: int) -> None:
    """Turn the state of an old cluster into that of a new one, whose log begins at ``index``.

    The data stays. Everything that refers to the old members or to positions in the old log is replaced.
    """
    machine.membership = Membership()
    machine.membership.apply_bootstrap(encode_members([member._replace(name="") for member in members]))
    machine.sessions = Sessions()
    machine.storage_ids = StorageIds()
    machine.level.number = min(machine.level.number, WITH_STORAGE_IDS)  # the founders are not recorded yet
    machine.applied_index = index
    machine.leases.begin_at(index)


async def write_new_cluster(
    disk: Disk,
    path: str,
    machine: Machine,
    members: Sequence[MemberInfo],
    metadata: Metadata,
    *,
    index: int,
    term: int,
) -> None:
    """Write one member of a new cluster to ``path``: a snapshot of ``machine``, then an empty log."""
    reset_membership(machine, members, index)
    position = Snapshot(index, term, Configuration(tuple(sorted(member.id for member in members))))
    snapshots = SnapshotDirectory(disk, f"{path}/snap")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(snapshots.close)
        view = stack.enter_context(closing(machine.view()))
        meta = SnapshotMeta(metadata.cluster_id, position, view.revision, view.compact_revision, view.keys)
        draft = await snapshots.create(meta)
        for block in view.blocks():
            await draft.write(Block(*block))
        await draft.finish()
        ref = await snapshots.publish(draft)
    wal, _ = await Wal.create(disk, f"{path}/wal", metadata, HardState(term, commit=index), [], snapshot=ref)
    await wal.close()
