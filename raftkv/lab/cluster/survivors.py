"""The data of the members from which a local cluster can recover after it has lost its majority."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from typing import NamedTuple

from raftkv.errors import RaftKvError
from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.stored import read_member, replay_log
from raftkv.server.storage.disk import ReadOnlyDisk


class Survivor(NamedTuple):
    """A member with the term and index of its last entry, and the state after that entry."""

    member: MemberPlace
    last_entry: tuple[int, int]
    needs_login: bool
    learner_urls: list[str]


def read_survivors(layout: Layout, members: Sequence[MemberPlace]) -> tuple[Survivor | None, list[str]]:
    """Return the member with the newest log, if any can be read, and a line for each one that cannot.

    That log has every committed entry that any of the readable ones has (Raft paper, §5.4.1).
    """
    readable, unreadable = [], []
    for member in members:
        try:
            readable.append(asyncio.run(_read(member, DataDir(str(layout.data(member))))))
        except (RaftKvError, OSError) as error:
            unreadable.append(f"cannot read the data of {member.name}, which may be the newest: {error}")
    return max(readable, key=lambda one: one.last_entry, default=None), unreadable


async def _read(member: MemberPlace, directory: DataDir) -> Survivor:
    async with aclosing(ReadOnlyDisk()) as disk:
        machine, last = replay_log(directory, await read_member(disk, directory, directory.wal))
    learner_urls = [url for one in machine.membership.members() if one.is_learner for url in one.peer_urls]
    return Survivor(member, (last.term, last.index), machine.auth.enabled, learner_urls)
