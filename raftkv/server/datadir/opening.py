"""Opening a member's WAL at startup, or creating it on the first start."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager

from raftkv.errors import ConfigError, DataDirMismatch
from raftkv.raft import Entry, HardState, bootstrap_entry
from raftkv.server.config import Config, cluster_id
from raftkv.server.datadir.bootstrap import bootstrap_members
from raftkv.server.datadir.force import force_new_cluster
from raftkv.server.datadir.layout import FORCE_GUARD, DataDir, create_force_guard
from raftkv.server.datadir.wal_dir import own_wal_dir, place_wal, record_owner
from raftkv.server.node.transport import REJOIN
from raftkv.server.peer.bootstrap import Tls, discover_ids, started_before
from raftkv.server.state.membership import encode_bootstrap
from raftkv.server.storage.disk import Disk, FileDisk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import Emit, FlagMismatch


def check_flags(config: Config) -> None:
    """Raise ConfigError for flags that a member cannot start with, given its data directory. Only reads."""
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


async def prepare_directory(config: Config, emit: Emit) -> None:
    """Import what etcdutl restored, and honour ``--wal-dir``. Raises unless a member can start there then."""
    path = config.data_folder
    if DataDir.holds_etcd(path):
        from raftkv.server.datadir.importing import import_restored

        async with _file_disk() as disk:
            if await import_restored(path, config.wal_dir, disk):
                emit(FlagMismatch(f"imported what etcdutl restored into {DataDir(path).path}"))
    if wal_dir := own_wal_dir(path, config.wal_dir):
        async with _file_disk() as disk:
            await place_wal(DataDir(path), wal_dir, disk)
    else:
        DataDir(path).check_owns_wal()
    DataDir(path).check_startable()


@asynccontextmanager
async def _file_disk() -> AsyncIterator[Disk]:
    disk = FileDisk()
    try:
        yield disk
    finally:
        await disk.close()


async def open_log(
    config: Config, disk: Disk, resources: AsyncExitStack, tls: Tls, emit: Emit, **size: int
) -> tuple[Wal, Recovered]:
    """Open the WAL in the data directory, or create it; ``resources`` closes it. ``size`` goes to ``Wal``.

    The flags and the directory must have passed ``check_flags`` and ``prepare_directory``.
    """
    directory = DataDir(config.data_folder)
    with directory.locked():
        await directory.settle_draft(disk)
        if await Wal.exists(disk, directory.wal):
            if config.force_new_cluster:
                await _force_once(config, disk, directory, emit)
            wal, recovered = await Wal.open(disk, directory.wal, **size)
        else:
            metadata, hard_state, entries = await _initial_state(config, tls)
            if config.force_new_cluster:  # a joining member inherited the flag: its restart must not force
                await create_force_guard(disk, directory.member)
            wal, recovered = await Wal.create(
                disk, directory.wal, metadata, hard_state, entries, snapshot=None, **size
            )
        resources.push_async_callback(wal.close)
        if config.wal_dir:
            await record_owner(directory, disk)
    return wal, recovered


async def _force_once(config: Config, disk: Disk, directory: DataDir, emit: Emit) -> None:
    if FORCE_GUARD not in await disk.list(directory.member):
        emit(await force_new_cluster(config, disk, directory))
        return
    emit(
        FlagMismatch(
            f"--force-new-cluster is ignored, because this member has not run without it since it was "
            f"forced, restored or added. Remove the flag. To force a new cluster now, stop the member and "
            f"delete {directory.member}/{FORCE_GUARD}"
        )
    )


async def _initial_state(config: Config, tls: Tls) -> tuple[Metadata, HardState, Sequence[Entry]]:
    """Return the first content of a new member's WAL. Raises ConfigError, DataDirMismatch."""
    if config.initial_cluster_state == "existing":
        return Metadata(*await discover_ids(config, tls), config.name), HardState(), []  # the leader has them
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
    return Metadata(cluster_id(ids), own, config.name), HardState(term=1, commit=1), [entry]
