"""``raftkv snapshot save``, ``status`` and ``restore``."""

import argparse
import asyncio
import gc
import os
import tempfile
from collections.abc import Callable
from pathlib import Path

from raftkv.cli.endpoints import connect
from raftkv.cli.exits import Exit
from raftkv.cli.kv.forms import Facts, show
from raftkv.cli.output import print_table, say, size
from raftkv.errors import ConfigError, DataDirInUse
from raftkv.server.backup import Backup, open_backup, read_backup, restore, save_stopped_member
from raftkv.server.config import Config
from raftkv.server.datadir.layout import DataDir
from raftkv.server.storage.snapshot_format import Block

MAX_REVISION = (1 << 62) - 1
"""A restored store begins no later: so writes never reach the largest number that its formats hold."""

RESTORE_FLAGS = (
    "name",
    "data_dir",
    "initial_cluster",
    "initial_cluster_token",
    "initial_advertise_peer_urls",
)


def save(arguments: argparse.Namespace) -> int:
    """Write a backup of one member to a new file: there as a whole and verified, or not at all."""
    target = Path(arguments.file)
    if target.exists():
        raise ConfigError(f"{target}: there is a file already; give another name")
    write_backup = _backup_source(arguments)
    folder = target.absolute().parent
    with tempfile.NamedTemporaryFile(dir=folder, prefix=f"{target.name}.", suffix=".part") as draft:
        write_backup(draft.write)
        draft.flush()
        os.fsync(draft.fileno())
        backup = read_backup(Path(draft.name), _ignore)
        try:
            _publish(Path(draft.name), target)
        except FileExistsError:
            raise ConfigError(f"{target}: there is a file already; give another name") from None
    _sync_folder(folder)
    show(Facts([f"Snapshot saved at {target}"], {"file": str(target), **_as_json(backup)}), arguments)
    return Exit.OK


def _backup_source(arguments: argparse.Namespace) -> Callable[[Callable[[bytes], object]], object]:
    """Return a function that streams a backup: of a running member, or of the one in ``--data-dir``."""
    if arguments.data_dir is None:
        return connect(arguments, slow=True).backup
    if arguments.endpoint:
        raise ConfigError("--data-dir reads a stopped member and --endpoints a running one: give only one")

    def save_offline(write: Callable[[bytes], object]) -> None:
        try:
            asyncio.run(save_stopped_member(DataDir(arguments.data_dir), write))
        except DataDirInUse as error:
            raise DataDirInUse(f"{error}. Stop the member, or back it up with --endpoints") from error

    return save_offline


def status(arguments: argparse.Namespace) -> int:
    """Verify a backup file and say what it holds."""
    backup = read_backup(Path(arguments.file), _ignore)
    meta = backup.meta
    row = (f"{backup.checksum:x}", str(meta.revision), str(meta.keys), size(backup.size))
    if arguments.write_out == "table":
        print_table(("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"), [row])
    else:
        show(Facts([", ".join(row)], _as_json(backup)), arguments)
    return Exit.OK


def restore_member(arguments: argparse.Namespace) -> int:
    """Make the data folder of one member of a new cluster from a backup file."""
    _check_bump(arguments)
    given = {name: value for name in RESTORE_FLAGS if (value := getattr(arguments, name)) is not None}
    config = Config.from_flags(given)
    config.check_initial_cluster()
    DataDir(config.data_folder).check_vacant()
    gc.disable()  # nothing that is loaded is garbage, and this process ends when it is written
    machine, backup = open_backup(Path(arguments.file), skip_hash_check=arguments.skip_hash_check)
    bump = arguments.bump_revision
    if bump and machine.store.revision + bump > MAX_REVISION:
        raise ConfigError(f"--bump-revision {bump}: a store begins at {MAX_REVISION} at most")
    asyncio.run(restore(machine, config, backup.digest, bump))
    raised = machine.alarms.raised()
    if raised:
        say("raftkv: warning: the backup holds alarms, which still forbid writes: see raftkv alarm list")
    revision, keys = machine.store.revision, machine.store.live_keys
    line = f"restored {keys} keys at revision {revision} to {config.data_folder}"
    show(Facts([line], {"data_dir": config.data_folder, "revision": revision, "keys": keys}), arguments)
    return Exit.OK


def _check_bump(arguments: argparse.Namespace) -> None:
    """As etcdutl: the one flag needs the other."""
    if arguments.bump_revision < 0:
        raise ConfigError(f"--bump-revision {arguments.bump_revision}: it can't be below 0")
    if arguments.mark_compacted != (arguments.bump_revision > 0):
        raise ConfigError("--bump-revision and --mark-compacted are given together or not at all")


def _as_json(backup: Backup) -> dict[str, int]:
    """Return etcdutl's fields."""
    meta = backup.meta
    return {
        "hash": backup.checksum,
        "revision": meta.revision,
        "totalKey": meta.keys,
        "totalSize": backup.size,
    }


def _ignore(block: Block) -> None:
    """Take a block of which only its checksums matter."""


def _publish(draft: Path, target: Path) -> None:
    """Give a finished file its name. Raises FileExistsError rather than replace another file."""
    try:
        os.link(draft, target)
    except OSError:  # FAT and some network file systems have no hard links
        target.touch(exist_ok=False)
        draft.replace(target)
        draft.touch()  # the caller deletes it


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
