"""The choice of the member from which a local cluster recovers after it has lost its majority."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing

from raftkv.errors import RaftKvError
from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.stored import read_member, replay_log
from raftkv.server.storage.disk import ReadOnlyDisk


def most_up_to_date(layout: Layout, survivors: Sequence[MemberPlace]) -> MemberPlace:
    """Return the survivor whose log has every committed entry that any of them has (Raft paper, §5.4.1)."""
    return max(survivors, key=lambda member: asyncio.run(_last_entry(DataDir(str(layout.data(member))))))


async def _last_entry(directory: DataDir) -> tuple[int, int]:
    """Return the term and the index of a member's last entry, or zeros if its data cannot be read."""
    async with aclosing(ReadOnlyDisk()) as disk:
        try:
            last = replay_log(directory, await read_member(disk, directory, directory.wal)).last
        except RaftKvError:
            return 0, 0
    return last.term, last.index
