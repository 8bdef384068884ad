"""The first phase of a start: work out what the data directory is, whose it is, and what has to be done.

Nothing here writes, so a start that is refused changes nothing. ``opening.py`` carries out the plan.
"""

import secrets
from collections.abc import Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from raftkv.errors import ConfigError, DataDirMismatch, MemberRefused, MemberRemoved
from raftkv.raft import Entry, HardState, bootstrap_entry
from raftkv.server.config import Config, cluster_id, member_id
from raftkv.server.datadir.bootstrap import NewCluster, bootstrap_members
from raftkv.server.datadir.identity import (
    check_not_another_member,
    check_not_restored_alone,
    current_peer_urls,
    recorded_members,
)
from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.ownership import ExclusionRecord, IdentityRecord, ImportRecord, read_record
from raftkv.server.datadir.stored import (
    StoredMember,
    keep_writers_out,
    read_member,
    replay_log,
    unregistered_snapshots,
)
from raftkv.server.datadir.wal_dir import (
    WalLocation,
    check_new_wal_dir,
    check_not_shared,
    find_wal,
    resolved,
    wal_dir_of_import,
)
from raftkv.server.node.transport import REJOIN
from raftkv.server.peer.bootstrap import Tls, discover_ids, started_before
from raftkv.server.state.membership import MemberInfo, encode_bootstrap
from raftkv.server.storage.disk import ReadOnlyDisk
from raftkv.server.storage.records import Metadata

if TYPE_CHECKING:
    from raftkv.server.datadir.importing import EtcdFiles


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
    """The steps that a start has to take in ``directory``.

    A ``StoredMember`` as the ``action`` is simply continued; None means that the action is done. ``new_link``
    is the directory that ``member/wal`` must be made to link to. ``import_record`` is to be written to
    ``import_paths``.
    """

    directory: DataDir
    action: StoredMember | Create | Import | Force | None
    new_link: Path | None
    import_record: ImportRecord | None = None
    import_paths: Sequence[str] = ()


def check_flags(config: Config) -> None:
    """Raise ConfigError for flags that a member cannot start with, given its data directory."""
    for url in config.initial_advertise_peer_urls:
        config.peer_side.check_scheme("initial-advertise-peer-urls", url)
    if DataDir(config.data_folder).has_member() or DataDir.holds_etcd(config.data_folder):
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
    path = config.data_folder
    directory = DataDir(path)
    directory.check_one_member(path)
    async with aclosing(ReadOnlyDisk()) as disk, AsyncExitStack() as locks:
        etcd = _etcd_files(config)
        if etcd is not None and not etcd.imported.is_begun() and (cluster := etcd.read_new_cluster()):
            return await _plan_import(config, disk, etcd, cluster)
        wal_dir = config.wal_dir if directory.path == path else wal_dir_of_import(path, config.wal_dir)
        current = directory.with_draft_installed()
        await keep_writers_out(disk, current.wal, locks)
        current.check_not_restored_over()
        location = await find_wal(disk, current, wal_dir)
        if not location.source:
            directory.check_fit_for_new_member()
            return Plan(directory, await _plan_first_start(config, tls), location.new_link)
        if location.source != current.wal:
            await keep_writers_out(disk, location.source, locks)
        stored = await read_member(disk, current, location.source)
        check_not_shared(current, location.source)
        import_record = None if etcd is None else etcd.check_unchanged(stored.identity, location.source)
        action = _plan_later_start(config, current, location, stored)
        return Plan(directory, action, location.new_link, import_record, etcd.record_paths if etcd else ())


def _etcd_files(config: Config) -> "EtcdFiles | None":
    """Return etcd's files in the data directory, unless it has none or they are just left beside a member."""
    path = config.data_folder
    if not DataDir.holds_etcd(path) or (DataDir(path).path == path and DataDir(path).knows_its_member()):
        return None
    from raftkv.server.datadir.importing import EtcdFiles

    return EtcdFiles(path, config.wal_dir)


async def _plan_import(config: Config, disk: ReadOnlyDisk, etcd: "EtcdFiles", cluster: NewCluster) -> Plan:
    etcd.imported.check_vacant()
    members = [member._replace(name="") for member in cluster.members]  # as the new member will record them
    if not config.force_new_cluster:
        check_not_restored_alone(config, members)
    check_not_another_member(config, cluster.metadata, members)
    new_link = None
    if wal_dir := wal_dir_of_import(config.data_folder, config.wal_dir):
        new_link = resolved(wal_dir)
        await check_new_wal_dir(disk, etcd.imported, new_link)
    return Plan(etcd.imported, Import(cluster), new_link, etcd.describe_database(), etcd.record_paths)


async def _plan_first_start(config: Config, tls: Tls) -> Create:
    """Decide who the new member is, and ask its peers whether it really is new."""
    if config.initial_cluster_state == "existing":
        metadata = Metadata(*await discover_ids(config, tls), config.name)
        return Create(metadata, HardState(), [])  # the leader has the entries
    members = bootstrap_members(config)
    ids = [member.id for member in members]
    own = next(member.id for member in members if member.name == config.name)
    others = {member.id: member.peer_urls for member in members if member.id != own}
    if await started_before(own, others, tls):
        raise DataDirMismatch(
            f"member {config.name!r} ({own:x}) has been part of this cluster before, but "
            f"{config.data_folder} is empty: a member that forgot its votes and its log could lose "
            f"acknowledged writes. Put its own directory back. {REJOIN}"
        )
    entry = bootstrap_entry(ids, encode_bootstrap([member._replace(name="") for member in members]))
    return Create(Metadata(cluster_id(ids), own, config.name), HardState(term=1, commit=1), [entry])


def _plan_later_start(
    config: Config, directory: DataDir, location: WalLocation, stored: StoredMember
) -> StoredMember | Force:
    members = recorded_members(stored.loaded.machine, stored.entries)
    name = check_not_another_member(config, stored.log.metadata, members)
    if location.source == str(location.new_link):
        _check_vouched_for(config, directory, location, stored, is_renamed=name != config.name)
    if config.force_new_cluster and not directory.has_force_guard():
        directory.check_replaceable(location.new_link)
        return _plan_force(config, directory, stored)
    _check_not_excluded(directory, stored)
    has_never_run = stored.loaded.last_index == stored.log.replay.hard_state.term == 1
    if has_never_run:
        check_not_restored_alone(config, stored.loaded.machine.membership.members())
    return stored


def _check_vouched_for(
    config: Config, directory: DataDir, location: WalLocation, stored: StoredMember, *, is_renamed: bool
) -> None:
    """Refuse a doubtful WAL in a new place, unless the data directory shows that it is its own."""
    if stored.loaded.kept or read_record(IdentityRecord, directory.identity) is not None:
        return
    if snapshots := unregistered_snapshots(directory, stored):
        raise DataDirMismatch(
            f"--wal-dir {location.source} holds the WAL of {stored.identity}, which does not know the "
            f"snapshot {snapshots[-1]}. So {directory.path} may be another member's. Nothing was changed. "
            f"Correct --data-dir or --wal-dir. If both are right, the member stopped just after it had "
            f"written that file: move it away"
        )
    if is_renamed:
        raise DataDirMismatch(
            f"--wal-dir {location.source} holds the WAL of {stored.identity}, but --name is "
            f"{config.name!r}, and {directory.path} has no record of its WAL. Nothing was changed. Correct "
            f"--wal-dir. If it is right, start the member once under its old name"
        )


def _check_not_excluded(directory: DataDir, stored: StoredMember) -> None:
    record = read_record(ExclusionRecord, directory.exclusion)
    if record is None or record.storage_id != stored.identity.storage_id:
        return
    if record.was_removed:
        raise MemberRemoved(
            f"{record.reason}. To add it again, use raftkv member add, then start with an empty data "
            f"directory and --initial-cluster-state existing"
        )
    raise MemberRefused(f"this member was refused before: {record.reason}. {directory.how_to_readmit}")


def _plan_force(config: Config, directory: DataDir, stored: StoredMember) -> Force:
    """Draw random ids, so that the former members are refused, and so is another survivor that is forced."""
    machine, last = replay_log(directory, stored)
    old = stored.log.metadata
    recorded = next((one for one in machine.membership.members() if one.id == old.member_id), None)
    urls = current_peer_urls(config, recorded) if recorded else config.initial_advertise_peer_urls
    own = MemberInfo(member_id(urls, secrets.token_hex()), config.name, urls, (), is_learner=False)
    new = Metadata(cluster_id([own.id]), own.id, own.name)
    # Index and term keep growing, because clients compare them with those they saw before.
    term = stored.log.replay.hard_state.term + 1
    return Force(NewCluster(machine, [own], new, index=last.index + 1, term=term), old.cluster_id)
