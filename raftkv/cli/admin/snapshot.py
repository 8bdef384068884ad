"""``raftkv snapshot save``, ``status`` and ``restore``."""

import argparse
import asyncio
import gc
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftkv.cli.connection import connect, find_layout
from raftkv.cli.exits import Exit
from raftkv.cli.output import Summary, format_size, print_result, print_stderr, print_table
from raftkv.client import SyncClient
from raftkv.client.errors import BACKUP_NOT_CAUGHT_UP, CatchingUp
from raftkv.errors import ConfigError, DataDirInUse
from raftkv.lab.cluster import LocalError, advice
from raftkv.lab.cluster.errors import command_hint
from raftkv.platform import console, files
from raftkv.server.backup import (
    Backup,
    format_of,
    load_backup,
    open_backup,
    restore,
    save_stopped_member,
    verify_backup,
    write_etcd_backup,
)
from raftkv.server.config import Config
from raftkv.server.datadir.drafts import check_vacant
from raftkv.server.datadir.layout import DataDir
from raftkv.server.etcd_format.reader import MAX_REVISION

RESTORE_FLAGS = (
    "name",
    "data_dir",
    "initial_cluster",
    "initial_cluster_token",
    "initial_advertise_peer_urls",
)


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
    """Convert a backup in place. Data directories and members of release 0.1 give only raftkv's format."""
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
    except CatchingUp as error:  # with a login, that is refused first, and without the advice
        raise CatchingUp(error.status, error.code, BACKUP_NOT_CAUGHT_UP) from None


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


def restore_member(arguments: argparse.Namespace) -> int:
    """Create the data directory for one member of a new cluster from a backup file."""
    _check_bump(arguments)
    given = {name: value for name in RESTORE_FLAGS if (value := getattr(arguments, name)) is not None}
    config = Config.from_flags(given)
    config.check_initial_cluster()
    check_vacant(DataDir(config.data_folder))
    gc.disable()  # nothing that is loaded becomes garbage, and the process exits after the restore
    machine, backup = open_backup(Path(arguments.file), skip_hash_check=arguments.skip_hash_check)
    bump = arguments.bump_revision
    if bump and machine.store.revision + bump > MAX_REVISION:
        raise ConfigError(f"--bump-revision {bump}: the resulting revision must not exceed {MAX_REVISION}")
    asyncio.run(restore(machine, config, backup.digest, bump))
    raised = machine.alarms.raised()
    if raised:
        print_stderr(
            "raftkv: warning: the backup has active alarms, which still block writes; "
            f"see {command_hint('alarm list')}"
        )
    revision, keys = machine.store.revision, machine.store.live_keys
    line = f"restored {keys} keys at revision {revision} to {config.data_folder}"
    print_result(
        Summary([line], {"data_dir": config.data_folder, "revision": revision, "keys": keys}), arguments
    )
    if not arguments.json:
        print_stderr(_next_step(arguments, config))
    return Exit.OK


def _next_step(arguments: argparse.Namespace, config: Config) -> str:
    """Say how to run a restored member, since a restore alone changes nothing that clients see."""
    try:
        layout = find_layout(arguments)
    except (LocalError, OSError):  # the restore has succeeded, whatever is wrong with the local cluster
        layout = None
    directory = Path(config.data_folder).resolve()
    if layout and any(layout.data(member).resolve() == directory for member in layout.members):
        return f"once every member is restored from this file, start them with: {command_hint('up')}"
    serve = command_hint(console.join(["serve", "--name", config.name, "--data-dir", config.data_folder]))
    lines = ["this is a member of a new cluster; no running cluster has changed"]
    if not (arguments.skip_hash_check or arguments.bump_revision):  # `up --restore` has neither
        goal = "replace the local cluster with" if layout else "make a local cluster from"
        lines.append(f"to {goal} the backup:{advice.for_restore(layout, Path(arguments.file))}")
    lines.append(f"to start this member, add any flags for its URLs to: {serve}")
    if layout:
        lines.append("commands in this directory then reach it only with --endpoints")
    return "\n  ".join(lines)


def _check_bump(arguments: argparse.Namespace) -> None:
    """Validate --bump-revision and --mark-compacted. As in etcdutl, each requires the other."""
    if arguments.bump_revision < 0:
        raise ConfigError(f"--bump-revision {arguments.bump_revision}: must not be negative")
    if arguments.mark_compacted != (arguments.bump_revision > 0):
        raise ConfigError("--bump-revision and --mark-compacted must be given together")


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
