"""Moving a stopped local cluster to other ports.

The members' peer URLs are in the replicated state, and changing them there needs a majority that can already
talk. So this founds a new cluster with the same data, as ``--force-new-cluster`` does for one member. The
most up-to-date log of a majority has every committed entry (Raft paper, section 5.4.1).

A move is atomic. Each new member is first written beside the old one, in a directory that is named after the
new cluster's token. Saving the layout with that token commits the move. ``settle_move`` then installs the new
members, or deletes those of a move that was not committed. It also runs before members start.
"""

import asyncio
import secrets
import shutil
from collections import defaultdict
from contextlib import aclosing

from raftkv.lab.cluster.errors import DataLost, command_hint
from raftkv.lab.cluster.layout import MOVE_PREFIX, Layout, MemberPlace, load, new_cluster_token, save
from raftkv.platform import files
from raftkv.server.config import cluster_id, member_id
from raftkv.server.datadir import drafts
from raftkv.server.datadir.bootstrap import NewCluster
from raftkv.server.datadir.layout import MEMBER, OLD_MEMBER_PREFIX, DataDir, locked
from raftkv.server.datadir.stored import Replayed, read_member, replay_log
from raftkv.server.datadir.survey import State, survey
from raftkv.server.state.membership import MemberInfo
from raftkv.server.storage.disk import FileDisk, ReadOnlyDisk
from raftkv.server.storage.records import Metadata


def move(layout: Layout) -> None:
    """Replace the stored cluster with one that has its data, and the ports of ``layout``.

    Raises ``DataLost`` before it changes anything, and ``StorageError``.
    """
    layout = layout._replace(token=new_cluster_token())
    try:
        asyncio.run(_write_new_members(layout))
        save(layout)
    finally:
        settle_move(load(layout.root))


def settle_move(saved: Layout) -> None:
    """Finish a committed move, and undo any other. Each member's old files are kept beside the new ones."""
    for directory in saved.unsettled_moves():
        data = directory.parent
        if directory.name == MOVE_PREFIX + saved.token and (directory / MEMBER).exists():
            with locked(str(data)):
                if (data / MEMBER).exists():
                    files.replace(data / MEMBER, data / f"{OLD_MEMBER_PREFIX}{saved.token}")
                files.replace(directory / MEMBER, data / MEMBER)
                files.sync_directory(data)
        shutil.rmtree(directory)


def describe_old_files(layout: Layout) -> str:
    """Return where this move and earlier ones have left the members' old files, and how large they are."""
    pattern = f"n*/data/{OLD_MEMBER_PREFIX}local-*"
    size = sum(path.lstat().st_size for path in layout.root.glob(f"{pattern}/**/*"))
    return f"its old files remain, and take {size / 1e6:.0f} MB; you may delete {layout.root / pattern}"


async def _write_new_members(layout: Layout) -> None:
    machine, last = await _newest_state(layout)
    members = [_member_info(layout, member) for member in layout.members]
    new_id = cluster_id([secrets.randbits(64)])
    disk = FileDisk()
    try:
        for member, info in zip(layout.members, members, strict=True):
            directory = DataDir(str(layout.data(member) / f"{MOVE_PREFIX}{layout.token}"))
            metadata = Metadata(new_id, info.id, info.name)
            cluster = NewCluster(machine, members, metadata, index=last.index + 1, term=last.term + 1)
            await disk.make_directories(directory.path)
            await drafts.write_member(disk, directory, cluster, ignores_force=True)
    finally:
        await disk.close()


def _member_info(layout: Layout, member: MemberPlace) -> MemberInfo:
    urls = (member.peer_url,)
    return MemberInfo(member_id(urls, layout.token), member.name, urls, (), is_learner=False)


async def _newest_state(layout: Layout) -> Replayed:
    """Return the state after the most up-to-date log of the one cluster that has a majority's data here.

    The directories belong to several clusters after ``--force-new-cluster``, or during a restore.
    """
    candidates = []
    for states in (await _states_by_cluster(layout)).values():
        newest = max(states.values(), key=lambda state: (state.last.term, state.last.index))
        voters = newest.last.configuration.voters
        if len(states.keys() & voters) > len(voters) // 2:
            candidates.append(newest)
    if len(candidates) != 1:
        raise _cannot_move(layout, "its data directories do not hold the majority of exactly one cluster")
    return candidates[0]


async def _states_by_cluster(layout: Layout) -> dict[int, dict[int, Replayed]]:
    """Return the state after each member's log, by cluster id and member id."""
    found: dict[int, dict[int, Replayed]] = defaultdict(dict)
    async with aclosing(ReadOnlyDisk()) as disk:
        for member in layout.members:
            state, directory, _ = survey(DataDir(str(layout.data(member))))
            if state is State.EMPTY:
                continue
            if state not in (State.MEMBER, State.DRAFT):
                raise _cannot_move(layout, f"the restore of {member.name} is not finished")
            stored = await read_member(disk, directory, directory.wal)
            if stored.log.replay.last_index:
                metadata = stored.log.metadata
                found[metadata.cluster_id][metadata.member_id] = replay_log(directory, stored)
    return found


def _cannot_move(layout: Layout, reason: str) -> DataLost:
    return DataLost(
        f"the cluster in {layout.root} cannot move to other ports, because {reason}. Wait until its ports "
        f"are free, or restore a backup into a new cluster. To back up a stopped member: "
        f"{command_hint('snapshot save FILE --data-dir DIRECTORY')}"
    )
