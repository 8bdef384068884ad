"""``raftkv snapshot save`` and ``status``."""

import argparse
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
lazy import asyncio

from raftkv.cli.connection import connect
from raftkv.cli.exits import Exit
from raftkv.cli.output import Summary, format_size, print_result, print_table
from raftkv.client import SyncClient
from raftkv.client.errors import CatchingUp
from raftkv.errors import ConfigError, DataDirInUse
from raftkv.platform import files
from raftkv.server.backup_file import Backup, format_of, verify_backup
lazy from raftkv.server.backup import load_backup, save_stopped_member, write_etcd_backup
lazy from raftkv.server.datadir.layout import DataDir


def save(arguments: argparse.Namespace) -> int:
    """Save a member's backup to a new file. The file appears only once it is complete and verified."""
    target = Path(arguments.file)
    if target.exists():
        raise ConfigError(f"{target} already exists; choose another name")
    write_backup = _backup_source(arguments)
    directory = target.absolute().parent
    with files.temporary_file(directory, f"{target.name}.", ".part") as (path, draft):
        write_backup(draft.write)
        draft.flush()
        if arguments.format not in (None, format_of(path)):
            _convert(path, arguments.format)
        os.fsync(draft.fileno())
        backup = verify_backup(path)
        try:
            _publish(path, target)
        except FileExistsError:
            raise ConfigError(f"{target} already exists; choose another name") from None
    files.sync_directory(directory)
    print_result(
        Summary([f"Snapshot saved at {target}"], {"file": str(target), **_as_json(backup)}), arguments
    )
    return Exit.OK


def _convert(path: Path, wanted: str) -> None:
    """Convert a backup in place. A data directory gives only raftkv's format."""
    if wanted != "etcd":
        raise ConfigError(
            "--format raftkv: the server is an etcd, which sends only its own format. "
            "Omit --format: raftkv snapshot restore reads etcd's format too"
        )
    machine = load_backup(path)
    with path.open("r+b") as file:
        write_etcd_backup(machine, file)


def _backup_source(arguments: argparse.Namespace) -> Callable[[Callable[[bytes], object]], object]:
    """Return a function that streams a backup: of a running member, or of the one in ``--data-dir``."""
    if arguments.data_dir is None:
        return partial(_download, connect(arguments, slow=True), etcd_format=arguments.format == "etcd")
    if arguments.endpoint:
        raise ConfigError("--data-dir reads a stopped member and --endpoints a running one: give only one")

    def save_offline(write: Callable[[bytes], object]) -> None:
        try:
            asyncio.run(save_stopped_member(DataDir(arguments.data_dir), write))
        except DataDirInUse as error:
            raise DataDirInUse(f"{error}. Stop the member, or back it up with --endpoints") from error

    return save_offline


def _download(client: SyncClient, write: Callable[[bytes], object], *, etcd_format: bool) -> None:
    try:
        client.backup(write, etcd_format=etcd_format)
    except CatchingUp as error:  # that text also comes from a member that has lost its majority later
        raise CatchingUp(
            error.status,
            error.code,
            "raftkv: no majority confirms that this member has every write, so it gives no backup. "
            "If no majority can return, stop the member and run: raftkv snapshot save FILE --data-dir DIR",
        ) from None


def status(arguments: argparse.Namespace) -> int:
    """Verify a backup file and print its hash, revision, key count and size."""
    backup = verify_backup(Path(arguments.file))
    meta = backup.meta
    row = (f"{backup.checksum:x}", str(meta.revision), str(meta.keys), format_size(backup.size))
    if arguments.write_out == "table":
        print_table(("HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"), [row])
    else:
        print_result(Summary([", ".join(row)], _as_json(backup)), arguments)
    return Exit.OK


def _as_json(backup: Backup) -> dict[str, int]:
    """Return etcdutl's fields."""
    meta = backup.meta
    return {
        "hash": backup.checksum,
        "revision": meta.revision,
        "totalKey": meta.keys,
        "totalSize": backup.size,
    }


def _publish(draft: Path, target: Path) -> None:
    """Give a finished file its name. Raises FileExistsError rather than replace another file."""
    try:
        os.link(draft, target)
    except OSError:  # FAT and some network file systems have no hard links
        target.touch(exist_ok=False)
        files.replace(draft, target)
