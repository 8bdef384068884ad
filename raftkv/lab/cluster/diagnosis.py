"""Which members of a local cluster cannot start, and whether the others are a majority.

This reads the data directories as a start would, but takes no lock and writes nothing. It imports much of the
server, so import it only when a member is not running.
"""

import asyncio
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress
from typing import NamedTuple

from raftkv.errors import DataDirMismatch, RaftKvError, StorageCorrupt
from raftkv.lab.cluster.errors import first_sentence
from raftkv.lab.cluster.layout import Layout, MemberPlace
from raftkv.lab.cluster.serving import serving_pid
from raftkv.lab.cluster.status import ListedMember
from raftkv.server.datadir.etcd_files import EtcdFiles
from raftkv.server.datadir.layout import DataDir, has_segments
from raftkv.server.datadir.records import ExclusionRecord, IdentityRecord, read_record
from raftkv.server.datadir.stored import read_member, replay_log
from raftkv.server.datadir.survey import State, survey
from raftkv.server.state.membership import MemberInfo
from raftkv.server.storage.disk import ReadOnlyDisk


class Survivor(NamedTuple):
    """A member with the term and index of its last entry, and the state after that entry.

    ``damaged_file`` keeps the member from starting. Its log was read without that file.
    """

    member: MemberPlace
    last_entry: tuple[int, int]
    needs_login: bool
    listed: list[ListedMember]
    was_removed: bool = False
    damaged_file: str = ""


class _DataOfAnotherMember(DataDirMismatch):
    def __init__(self, owner: MemberPlace) -> None:
        super().__init__(f"it belongs to {owner.name}")
        self.owner = owner


class _DiskWithout(ReadOnlyDisk):
    """The disk as it would be without one file."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self._hidden = path

    async def list(self, directory: str) -> list[str]:
        return [name for name in await super().list(directory) if f"{directory}/{name}" != self._hidden]


class Diagnosis:
    """The state of a cluster's members, from their data and from the member list.

    ``listed`` is the membership as a running member reports it. If that is empty, the newest log tells.
    ``causes`` says of each member that cannot start why not. ``unreadable`` has the error of each one whose
    data a start would refuse.
    """

    def __init__(self, layout: Layout, listed: Sequence[ListedMember]) -> None:
        self.layout = layout
        self.running = [member for member in layout.members if serving_pid(layout, member)]
        self.unreadable: dict[MemberPlace, str] = {}
        self._survivors: dict[MemberPlace, Survivor | None] = {}
        self._owners: dict[MemberPlace, MemberPlace] = {}  # by the member whose directory has their data
        self.listed = listed
        if not listed and (newest := self.newest()):
            self.listed = newest.listed
        causes = {member: self._cause(member) for member in layout.members}
        self.causes = {member: cause for member, cause in causes.items() if cause}

    @property
    def has_majority(self) -> bool:
        """Whether a majority of the voters is running or can start."""
        able = [member for member in self.layout.members if member not in self.causes]
        return self._are_majority(able) and not self.rival_clusters

    @property
    def misplaced(self) -> dict[MemberPlace, MemberPlace]:
        """The members whose directories hold data that its owner lacks, each with that owner."""
        return {holder: owner for holder, owner in self._owners.items() if owner in self.causes}

    @property
    def rival_clusters(self) -> list[list[MemberPlace]]:
        """The members that can start, by cluster, if their data is of several and none has a majority."""
        clusters: dict[str, list[MemberPlace]] = {}
        for member in self.layout.members:
            with suppress(RaftKvError):
                record = read_record(IdentityRecord, DataDir(str(self.layout.data(member))).identity)
                if record is not None and member not in self.causes:
                    clusters.setdefault(record.cluster_id, []).append(member)
        is_undecided = len(clusters) > 1 and not any(map(self._are_majority, clusters.values()))
        return list(clusters.values()) if is_undecided else []

    @property
    def unstarted(self) -> list[ListedMember]:
        """The members that ``member add`` has added at an address of their own, and that have never run."""
        return [one for one in self._at_other_addresses() if not one.name]

    def is_awaited(self, member: MemberPlace) -> bool:
        """Return whether the cluster lists a member that has yet to join, and so admits it without data."""
        has_never_joined = any(one.peer_url == member.peer_url and not one.name for one in self.listed)
        return has_never_joined and any(one.name for one in self.listed)

    def newest(self) -> Survivor | None:
        """Return the member with the newest log, if any can be read.

        That log has every committed entry that any of the readable ones has (Raft paper, §5.4.1).
        """
        readable = filter(None, map(self.survivor, self.layout.members))
        return max(
            readable,
            key=lambda one: (one.last_entry, not one.was_removed, not one.damaged_file),
            default=None,
        )

    def _are_majority(self, members: Sequence[MemberPlace]) -> bool:
        able = {member.peer_url for member in members}
        # A member that has run at an address of its own is its user's to start.
        able |= {one.peer_url for one in self._at_other_addresses() if one.name}
        voters = [one.peer_url for one in self.listed if not one.is_learner]
        voters = voters or [member.peer_url for member in self.layout.members]
        return len(able.intersection(voters)) > len(voters) // 2

    def _at_other_addresses(self) -> list[ListedMember]:
        own_urls = {member.peer_url for member in self.layout.members}
        return [one for one in self.listed if one.peer_url not in own_urls]

    def _cause(self, member: MemberPlace) -> str:
        """Return why a member cannot start, or "" if it can, or is running."""
        entry = next((one for one in self.listed if one.peer_url == member.peer_url), None)
        if self.listed and entry is None and member not in self.running:
            return f"{member.name} is no longer a member of the cluster"
        if self.layout.has_lost_data(member):
            return f"the data of {member.name} is missing from {self.layout.data(member)}"
        if member in self.running:
            return ""
        survivor = self.survivor(member)
        if survivor is not None and survivor.was_removed:
            return f"the data of {member.name} is that of a member that was removed"
        if member in self.unreadable:
            return f"the data of {member.name} cannot be used: {self.unreadable[member]}"
        if entry is not None and entry.is_new:
            return f"{member.name} was added to the cluster, but has not joined it"
        return ""

    def survivor(self, member: MemberPlace) -> Survivor | None:
        """Read a member's data, once. Return None if it has none, or its log cannot be read."""
        if self.layout.unsettled_moves():
            return None  # its files may still have the old ports, until the next start settles the move
        if member not in self._survivors and self.layout.has_data(member):
            try:
                self._survivors[member] = self._read_now(member)
            except (RaftKvError, OSError) as error:
                self._survivors[member], self.unreadable[member] = None, first_sentence(str(error))
                if isinstance(error, _DataOfAnotherMember):
                    self._owners[member] = error.owner
                elif isinstance(error, StorageCorrupt):
                    with suppress(RaftKvError, OSError):  # the log needs that file
                        self._survivors[member] = self._read_now(member, without=error.path)
        return self._survivors.get(member)

    def _read_now(self, member: MemberPlace, without: str = "") -> Survivor | None:
        with ThreadPoolExecutor(1) as pool:  # the caller's thread may run an event loop
            return pool.submit(asyncio.run, _read(self.layout, member, without)).result()


async def _read(layout: Layout, member: MemberPlace, without: str) -> Survivor | None:
    """Return None for a member that has joined, but has not received any entry yet."""
    state, directory, _ = survey(DataDir(str(layout.data(member))))
    if state is State.RESTORED_BY_ETCDUTL:
        restored = EtcdFiles(directory, "").read_new_cluster()
        listed = [_listed(one._replace(name="")) for one in restored.members]
        return Survivor(member, (restored.term, restored.index), restored.machine.auth.enabled, listed)

    if not has_segments(directory.wal):
        raise DataDirMismatch(f"its WAL is missing from {directory.wal}")
    async with aclosing(_DiskWithout(without)) as disk:
        stored = await read_member(disk, directory, directory.wal)
    exclusion = read_record(ExclusionRecord, directory.exclusion)
    is_excluded = exclusion is not None and exclusion.storage_id == stored.identity.storage_id
    if exclusion is not None and is_excluded and not exclusion.was_removed:
        raise DataDirMismatch("it is not the directory that the cluster has recorded for this member")
    if not stored.log.replay.last_index:
        return None

    machine, last = replay_log(directory, stored)
    listed = [_listed(one) for one in machine.membership.members()]
    own_url = next((one.peer_url for one in listed if one.member_id == stored.log.metadata.member_id), "")
    for other in layout.members:
        if other != member and other.peer_url == own_url:
            raise _DataOfAnotherMember(other)
    return Survivor(member, (last.term, last.index), machine.auth.enabled, listed, is_excluded, without)


def _listed(member: MemberInfo) -> ListedMember:
    return ListedMember(member.name, member.peer_urls[0], member.is_learner, member.id)
