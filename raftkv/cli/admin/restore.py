"""``raftkv snapshot restore``."""

import argparse
import asyncio
import gc
from pathlib import Path

from raftkv.cli.connection import find_layout
from raftkv.cli.exits import Exit
from raftkv.cli.output import Summary, print_result, print_stderr
from raftkv.errors import ConfigError
from raftkv.lab.cluster import LocalError, advice
from raftkv.lab.cluster.errors import command_hint
from raftkv.platform import console
from raftkv.server.backup import (
    open_backup,
    restore,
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
    except LocalError, OSError:  # the restore has succeeded, whatever is wrong with the local cluster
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
