"""The first phase of a start: decide what to do with the data directory, given its state.

Nothing here writes, so a start that is refused changes nothing. ``opening.py`` carries out the plan.
"""

import os
import secrets
from collections.abc import Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from raftkv.errors import (
    ConfigError,
    DataDirMismatch,
    MemberRefused,
    MemberRemoved,
    RaftKvError,
    SnapshotDamaged,
)
from raftkv.raft import Entry, HardState, bootstrap_entry
from raftkv.server.config import Config, cluster_id, member_id
from raftkv.server.datadir import earlier_releases
from raftkv.server.datadir.bootstrap import NewCluster, bootstrap_members
from raftkv.server.datadir.etcd_files import EtcdFiles
from raftkv.server.datadir.identity import (
    check_not_another_member,
    check_not_restored_alone,
    current_peer_urls,
    recorded_members,
)
from raftkv.server.datadir.layout import DataDir, exists, is_link
from raftkv.server.datadir.nearby import check_nearby_data
from raftkv.server.datadir.records import ExclusionRecord, IdentityRecord, read_record
from raftkv.server.datadir.stored import (
    StoredMember,
    keep_writers_out,
    read_member,
    replay_log,
    unregistered_snapshots,
)
from raftkv.server.datadir.survey import State, Survey, survey
from raftkv.server.datadir.wal_dir import (
    WalLocation,
    check_not_etcds,
    check_not_shared,
    find_wal,
    link_for_new_wal,
)
from raftkv.server.node.transport import REJOIN
from raftkv.server.peer.bootstrap import Tls, discover_ids, started_before
from raftkv.server.state.membership import MemberInfo, encode_bootstrap
from raftkv.server.storage.disk import ReadOnlyDisk
from raftkv.server.storage.records import Metadata


class Create(NamedTuple):
    """Create a new member, whose WAL begins with this content."""

    metadata: Metadata
    hard_state: HardState
    entries: Sequence[Entry]


class Import(NamedTuple):
    """Write a member with the data that etcdutl has restored."""

    cluster: NewCluster


class Force(NamedTuple):
    """Replace the member with the only member of a new cluster that has the same data."""

    cluster: NewCluster
    old_cluster_id: int


@dataclass(slots=True)
class Plan:
    """The steps that a start has to take in ``directory``, which for an import is ``member/raftkv``.

    A ``StoredMember`` as the ``action`` is simply continued; None means that the action is done. ``new_link``
    is the directory that ``member/wal`` must be made to link to. ``warning`` is for the log.
    """

    directory: DataDir
    action: StoredMember | Create | Import | Force | None
    new_link: Path | None
    finishes_import: bool = False
    warning: str = ""


def check_flags(config: Config) -> None:
    """Raise ConfigError for flags that a member cannot start with, given its data directory."""
    for url in config.initial_advertise_peer_urls:
        config.peer_side.check_scheme("initial-advertise-peer-urls", url)
    if survey(DataDir(config.data_folder), config.wal_dir).state is not State.EMPTY:
        return
    if config.force_new_cluster and config.initial_cluster_state == "new":
        raise ConfigError(
            f"--force-new-cluster: {config.data_folder} holds no member to recover. Give --data-dir the "
            f"surviving member's data directory; to start an empty cluster, remove the flag"
        )
    config.check_initial_cluster()


async def plan_start(config: Config, tls: Tls) -> Plan:
    """Read the data directory and decide how to start. The caller locks it, and has called ``check_flags``.

    Raises ConfigError, StorageError and its subclasses, MemberRefused and MemberRemoved.
    """
    directory = DataDir(config.data_folder)
    found, etcd = survey(directory, config.wal_dir), EtcdFiles(directory, config.wal_dir)
    async with aclosing(ReadOnlyDisk()) as disk:
        match found.state:
            case State.EMPTY:
                return await _plan_first_start(config, tls, disk, found)
            case State.MEMBER | State.DRAFT | State.UNFINISHED_IMPORT:
                return await _plan_later_start(config, disk, found, etcd)
            case State.RESTORED_BY_ETCDUTL:
                return await _plan_import(config, disk, found, etcd.read_new_cluster())
            case State.INTERRUPTED_RESTORE:
                raise DataDirMismatch(
                    f"{directory.path} holds an interrupted restore. Run raftkv snapshot restore again"
                )
            case State.ETCD:
                raise etcd.cannot_open()
            case State.MEMBER_AND_RESTORE:
                raise etcd.copied_over_member(is_overwritten=await _has_lost_its_snapshots(disk, found))


def advice_to_readmit(directory: DataDir) -> str:
    """Return the advice for a member that has stored a refusal by mistake."""
    return f"If the refusal was a mistake, remove its cause and delete {directory.exclusion}"


async def _has_lost_its_snapshots(disk: ReadOnlyDisk, found: Survey) -> bool:
    """Return whether the member needs a snapshot, and has no intact one. etcd's files have the same names."""
    try:
        location = await find_wal(disk, found.current, found.wal_dir)
        await read_member(disk, found.current, location.source)
    except RaftKvError as error:  # a later start reports any other problem
        return isinstance(error, SnapshotDamaged)
    return False


async def _plan_import(config: Config, disk: ReadOnlyDisk, found: Survey, cluster: NewCluster) -> Plan:
    members = [member._replace(name="") for member in cluster.members]  # as the new member will record them
    if not config.force_new_cluster:
        check_not_restored_alone(config, members)
    check_not_another_member(config, cluster.metadata, members)
    new_link = await link_for_new_wal(disk, found.current, found.wal_dir)
    return Plan(found.current.of_import, Import(cluster), new_link, finishes_import=True)


async def _plan_first_start(config: Config, tls: Tls, disk: ReadOnlyDisk, found: Survey) -> Plan:
    check_not_etcds(found.wal_dir)
    new_link = await link_for_new_wal(disk, found.current, found.wal_dir)
    warning = check_nearby_data(found.current.path) if config.initial_cluster_state == "new" else ""
    return Plan(found.current, await _new_member(config, tls), new_link, warning=warning)


async def _new_member(config: Config, tls: Tls) -> Create:
    """Decide who the new member is, and ask its peers whether it really is new."""
    if config.initial_cluster_state == "existing":
        metadata = Metadata(*await discover_ids(config, tls), config.name)
        return Create(metadata, HardState(), [])  # the leader has the entries
    members = bootstrap_members(config)
    ids = [member.id for member in members]
    own = next(member.id for member in members if member.name == config.name)
    others = {member.id: member.peer_urls for member in members if member.id != own}
    if await started_before(own, others, tls, config.peer_connect_timeout):
        raise DataDirMismatch(
            f"member {config.name!r} ({own:x}) has been part of this cluster before, but "
            f"{config.data_folder} is empty: a member that forgot its votes and its log could lose "
            f"acknowledged writes. Put its own directory back. {REJOIN}"
        )
    entry = bootstrap_entry(ids, encode_bootstrap([member._replace(name="") for member in members]))
    return Create(Metadata(cluster_id(ids), own, config.name), HardState(term=1, commit=1), [entry])


async def _plan_later_start(config: Config, disk: ReadOnlyDisk, found: Survey, etcd: EtcdFiles) -> Plan:
    directory, is_import = found.current, found.state is State.UNFINISHED_IMPORT
    if not is_import:
        check_not_etcds(found.wal_dir)
    async with AsyncExitStack() as locks:
        await keep_writers_out(disk, directory.wal, locks)
        location = await find_wal(disk, directory, found.wal_dir)
        if location.source != directory.wal:
            await keep_writers_out(disk, location.source, locks)
        if is_import:
            etcd.check_around_import(location.source)
        stored = await read_member(disk, directory, location.source)
    check_not_shared(directory, location.source)
    if is_import:
        etcd.check_imported_as(stored.log.metadata, location.source)
    members = recorded_members(stored.loaded.machine, stored.entries)
    name = check_not_another_member(config, stored.log.metadata, members)
    was_moved_by_operator = location.source == str(location.new_link)
    if was_moved_by_operator:
        _check_vouched_for(config, directory, location, stored, is_renamed=name != config.name)

    action: StoredMember | Force = stored
    if config.force_new_cluster and not exists(directory.force_guard):
        _check_replaceable(directory, location)
        action = _plan_force(config, directory, stored)
    else:
        _check_not_excluded(config, directory, stored)
        has_never_run = stored.loaded.last_index == stored.log.replay.hard_state.term == 1
        if has_never_run:
            check_not_restored_alone(config, stored.loaded.machine.membership.members())
    return Plan(DataDir(directory.path), action, location.new_link, finishes_import=is_import)


def _check_vouched_for(
    config: Config, directory: DataDir, location: WalLocation, stored: StoredMember, *, is_renamed: bool
) -> None:
    """Refuse a doubtful WAL in a new place, unless the data directory shows that it is its own."""
    if stored.loaded.kept or read_record(IdentityRecord, directory.identity) is not None:
        return
    if snapshots := unregistered_snapshots(directory, stored):
        raise DataDirMismatch(
            f"--wal-dir {location.source} holds the WAL of {stored.identity}, which does not know the "
            f"snapshot {snapshots[-1]}, so {directory.path} may be another member's. Correct --data-dir or "
            f"--wal-dir. If both are right, the member stopped just after it had written that file: move it "
            f"away"
        )
    if is_renamed:
        raise DataDirMismatch(
            f"--wal-dir {location.source} holds the WAL of {stored.identity}, but --name is "
            f"{config.name!r}, and {directory.path} has no record of its WAL. Correct --wal-dir. If it is "
            f"right, start the member once under its old name"
        )


def _check_not_excluded(config: Config, directory: DataDir, stored: StoredMember) -> None:
    """Refuse a member that was removed, or that began empty in the place of a member with data."""
    record = read_record(ExclusionRecord, directory.exclusion)
    if record is None and exists(directory.exclusion):
        raise MemberRefused(
            f"this member was removed or refused, and {directory.exclusion}, which says why, is damaged or "
            f"unreadable. Replace the member. {advice_to_readmit(directory)}"
        )
    if record is None or record.storage_id != stored.identity.storage_id:
        return
    if record.was_removed:
        raise MemberRemoved(
            f"{record.reason}. To add it again, use raftkv member add, then start with an empty data "
            f"directory and --initial-cluster-state existing"
        )
    metadata, has_snapshot = stored.log.metadata, bool(stored.log.replay.snapshots)
    if not earlier_releases.is_temporary_refusal(config, record.reason, metadata, has_snapshot=has_snapshot):
        raise MemberRefused(
            f"this member was refused before: {record.reason}. {advice_to_readmit(directory)}"
        )


def _check_replaceable(directory: DataDir, location: WalLocation) -> None:
    """Raise ConfigError if renaming ``member`` would fail, or would move data off its own volume."""
    for path in (directory.member, directory.wal, directory.snap):
        becomes_link = path == directory.wal and location.new_link is not None
        if is_link(path) or os.path.ismount(path) or becomes_link:
            raise ConfigError(
                f"--force-new-cluster cannot replace {path}, which is a mount point or a link to --wal-dir. "
                f"Use raftkv snapshot save FILE --data-dir {directory.path}, then raftkv snapshot restore"
            )


def _plan_force(config: Config, directory: DataDir, stored: StoredMember) -> Force:
    """Draw a random cluster id, so that the former members are refused, and so is another forced survivor.

    The member's id follows from its flags, as a founder's does. If it is wiped, it therefore recognizes that
    the hellos of its peers are meant for it.
    """
    machine, last = replay_log(directory, stored)
    old = stored.log.metadata
    recorded = next((one for one in machine.membership.members() if one.id == old.member_id), None)
    urls = current_peer_urls(config, recorded) if recorded else config.initial_advertise_peer_urls
    own = MemberInfo(member_id(urls, config.initial_cluster_token), config.name, urls, (), is_learner=False)
    new = Metadata(cluster_id([own.id, secrets.randbits(64)]), own.id, own.name)
    # Index and term keep growing, because clients compare them with those they saw before.
    term = stored.log.replay.hard_state.term + 1
    return Force(NewCluster(machine, [own], new, index=last.index + 1, term=term), old.cluster_id)
