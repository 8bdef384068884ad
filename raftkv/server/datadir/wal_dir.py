"""``--wal-dir``: finding a member's WAL, which may be on another disk. This module only reads.

``member/wal`` is a link to that directory, so every command that reads a data directory finds the WAL, with
or without the flag. If the flag names another place, the start either moves the WAL there (``wal_move.py``),
or finds that the operator has done so, or is refused.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftkv.errors import ConfigError, DataDirMismatch, StorageCorrupt, StorageError
from raftkv.server.datadir import earlier_releases
from raftkv.server.datadir.etcd_files import etcd_segments
from raftkv.server.datadir.layout import (
    IMPORT,
    MEMBER,
    WAL_OWNER,
    DataDir,
    exists,
    has_segments,
    is_link,
    resolved,
    shown,
)
from raftkv.server.datadir.records import IdentityRecord, OwnerRecord, WalIdentity, read_record
from raftkv.server.datadir.stored import wrong_wal
from raftkv.server.storage.disk import ReadableDisk
from raftkv.server.storage.recovery import read_header, read_log


class WalLocation(NamedTuple):
    """Where a member's WAL is now, and where ``member/wal`` must be made to link to."""

    source: str
    new_link: Path | None = None


async def find_wal(disk: ReadableDisk, directory: DataDir, wal_dir: str) -> WalLocation:
    """Find the WAL of an existing member. Raises ConfigError and DataDirMismatch."""
    target = resolved(wal_dir)
    if not wal_dir or target == resolved(directory.wal):
        if not has_segments(directory.wal):
            raise _missing_wal(directory)
        return WalLocation(directory.wal)

    _check_target(directory, target)
    if is_link(directory.wal):  # the operator has moved it from one place to another
        await _check_new_place(disk, directory, target)
        return WalLocation(str(target), target)
    if has_segments(directory.wal):  # this start will move it
        if has_segments(target):
            check_not_shared(directory, str(target))
            raise await _two_wals(disk, directory.wal, str(target))
        return WalLocation(directory.wal, target)
    if has_segments(directory.moving_wal):  # an earlier start began to move it
        await _check_same_wal(disk, directory, directory.moving_wal, target)
        return WalLocation(directory.moving_wal, target)
    if has_segments(target):  # the operator has moved it there; reading the member checks whose it is
        return WalLocation(str(target), target)
    raise _missing_wal(directory)


async def link_for_new_wal(disk: ReadableDisk, directory: DataDir, wal_dir: str) -> Path | None:
    """Return where ``member/wal`` of a new member must link to. Raises ConfigError and DataDirMismatch."""
    if not wal_dir:
        return None
    target = resolved(wal_dir)
    _check_target(directory, target)
    if has_segments(target):
        last_seen = ""
        if (owner := read_record(OwnerRecord, f"{target}/{WAL_OWNER}")) is not None:
            last_seen = f", whose data directory was {owner.data_dir.removesuffix(f'/{MEMBER}/{IMPORT}')}"
        raise DataDirMismatch(
            f"{directory.path} holds no member that has run, but --wal-dir {target} holds the WAL of "
            f"{await _describe(disk, str(target))}{last_seen}. Give --data-dir that member's directory; or, "
            f"to start a new or restored member, move that WAL away"
        )
    return target


def check_not_etcds(wal_dir: str) -> None:
    """Raise DataDirMismatch if ``--wal-dir`` has etcd's WAL, whose writes the member would lack."""
    if wal_dir and etcd_segments(wal_dir) and not has_segments(wal_dir):
        raise DataDirMismatch(
            f"--wal-dir {wal_dir} holds etcd's WAL, which raftkv cannot open. Move it away, or give another "
            f"directory"
        )


def check_not_shared(directory: DataDir, wal: str) -> None:
    """Raise DataDirMismatch if another data directory uses the WAL, as the original of a copy does."""
    if original := _other_owner(directory, wal):
        raise DataDirMismatch(
            f"the WAL in {shown(wal)} is in use by {original}, so {directory.path} is a copy of that "
            f"directory or another member's. Correct --data-dir or --wal-dir. To start a copy, give it a "
            f"copy of the WAL too, or move the original away"
        )


def _missing_wal(directory: DataDir) -> DataDirMismatch:
    if has_segments(directory.moving_wal):
        return DataDirMismatch(
            f"{directory.path}: the move of the WAL to --wal-dir was interrupted. Start with that flag "
            f"again; or rename {directory.moving_wal} to wal"
        )
    return DataDirMismatch(
        f"{directory.path} belongs to a member, but its WAL is missing from {shown(directory.wal)}. Put it "
        f"back, mount that disk, or give --wal-dir its new place. If the WAL is lost, move the data "
        f"directory away and replace the member; or make a new cluster from the newest of its snapshots with "
        f"raftkv snapshot restore --skip-hash-check"
    )


def _check_target(directory: DataDir, target: Path) -> None:
    member = resolved(f"{directory.path}/{MEMBER}")
    if resolved(directory.path).is_relative_to(target) or target.is_relative_to(member):
        raise ConfigError(f"--wal-dir {target}: give a directory of its own, outside {member}")
    nearest = next((path for path in (target, *target.parents) if exists(path)), target)
    if nearest.exists() and not nearest.is_dir():
        raise ConfigError(f"--wal-dir {target}: a file is in the way; give a new or empty directory")
    if not os.access(nearest, os.W_OK | os.X_OK):
        raise ConfigError(
            f"--wal-dir {target}: this user may not write to {nearest}; correct its owner or permissions"
        )


async def _check_new_place(disk: ReadableDisk, directory: DataDir, target: Path) -> None:
    """Check that the operator has moved or copied the WAL from the linked directory to ``target``."""
    former = shown(directory.wal)
    if not has_segments(target):
        raise DataDirMismatch(
            f"the WAL is kept in {former}, and --wal-dir {target} holds none. Move its files there, or give "
            f"the earlier --wal-dir"
        )
    record = read_record(IdentityRecord, directory.identity)
    if record is not None and record.wal != await _identity_of(disk, directory.wal):
        return  # the link says nothing: another WAL has taken that place
    await _check_same_wal(disk, directory, directory.wal, target)
    if not has_segments(directory.wal) or _other_owner(directory, directory.wal):
        return
    if await _is_older(disk, str(target), directory.wal):
        raise DataDirMismatch(
            f"--wal-dir {target} holds an old copy of the WAL in {former}, which belongs to "
            f"{await _describe(disk, directory.wal)}. Give --wal-dir {former}, or copy its files again"
        )


async def _check_same_wal(disk: ReadableDisk, directory: DataDir, own: str, target: Path) -> None:
    expected, found = await _identity_of(disk, own), await _identity_of(disk, str(target))
    if expected is not None and found is not None and expected != found:
        raise wrong_wal(directory, expected, str(target), found)


async def _two_wals(disk: ReadableDisk, own: str, target: str) -> DataDirMismatch:
    """Return the error for a WAL both in the data directory and in ``--wal-dir``."""
    identity = await _identity_of(disk, own)
    if identity is not None and identity == await _identity_of(disk, target):  # as after cp -rL
        both = f"both {own} and --wal-dir {target} hold the WAL of {identity}"
        try:
            older, newer = (own, target) if await _is_older(disk, own, target) else (target, own)
        except StorageCorrupt as error:
            return DataDirMismatch(
                f"{both}. If the damaged one is only a partial copy, move it away: {error}"
            )
        return DataDirMismatch(
            f"{both}. Unless members have run on both since the copy was made, {newer} has all writes: move "
            f"{older} away"
        )
    return DataDirMismatch(
        f"both {own} and --wal-dir {target} hold a WAL: the data directory has that of "
        f"{await _describe(disk, own)}, and --wal-dir that of {await _describe(disk, target)}. Correct the "
        f"flag. After a restore, the WAL in --wal-dir is out of date: move it away"
    )


async def _is_older(disk: ReadableDisk, wal: str, other: str) -> bool:
    """Compare two copies of a WAL. A corrupt one raises an error: it may have the latest writes."""
    return (await read_log(disk, wal)).position < (await read_log(disk, other)).position


def _other_owner(directory: DataDir, wal: str) -> str:
    """Return the path of another data directory that used the WAL last and still links to it; else ""."""
    record = read_record(OwnerRecord, f"{wal}/{WAL_OWNER}")
    old_record = Path(earlier_releases.wal_owner_file(directory))
    with suppress(OSError, StorageError):  # a directory that this user cannot read is not this member's
        last_path = record.data_dir if record else os.fsdecode(old_record.read_bytes())
        other = DataDir(last_path)
        links_to_it = is_link(other.wal) and resolved(other.wal) == resolved(wal)
        if links_to_it and not Path(other.path).samefile(directory.path):
            return other.path
    return ""


async def _identity_of(disk: ReadableDisk, wal: str) -> WalIdentity | None:
    header = await read_header(disk, wal)
    return None if header is None else WalIdentity.in_header(header.metadata, header.marker)


async def _describe(disk: ReadableDisk, wal: str) -> str:
    return str(await _identity_of(disk, wal) or "an unknown member")
