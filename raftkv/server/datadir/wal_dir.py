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
from raftkv.server.datadir.layout import (
    BESIDE_ETCD,
    IMPORTED,
    MEMBER,
    WAL_OWNER,
    DataDir,
    foreign_wal_entry,
    has_segments,
)
from raftkv.server.datadir.ownership import IdentityRecord, OwnerRecord, WalIdentity, read_record
from raftkv.server.datadir.stored import wrong_wal
from raftkv.server.storage.disk import ReadableDisk
from raftkv.server.storage.recovery import read_header, read_log


class WalLocation(NamedTuple):
    """Where a member's WAL is now ("" if it has none), and where ``member/wal`` must be made to link to."""

    source: str
    new_link: Path | None = None


def resolved(path: str) -> Path:
    """Return an absolute path without links."""
    return Path(path).resolve()


def wal_dir_of_import(path: str, wal_dir: str) -> str:
    """Return the directory for the WAL of an import, or "" for the usual one. ``wal_dir`` may have etcd's."""
    if not wal_dir or Path(wal_dir).resolve() == Path(path, MEMBER, "wal").resolve():
        return ""
    beside = Path(wal_dir, BESIDE_ETCD)
    if DataDir(f"{path}/{IMPORTED}").is_begun() and has_segments(wal_dir) and not has_segments(beside):
        return wal_dir  # even if etcd's segments were copied into it since
    return str(beside) if beside.is_dir() or DataDir.holds_etcd(wal_dir, wal_dir) else wal_dir


async def find_wal(disk: ReadableDisk, directory: DataDir, wal_dir: str) -> WalLocation:
    """Find the WAL that a start with ``wal_dir`` would use. Raises ConfigError and DataDirMismatch."""
    target = resolved(wal_dir)
    own = directory.wal if has_segments(directory.wal) else ""
    if not wal_dir or target == resolved(directory.wal):
        return WalLocation(own)
    return WalLocation(await _source_for(disk, directory, own, target), target)


def check_not_shared(directory: DataDir, wal: str) -> None:
    """Raise DataDirMismatch if another data directory uses the WAL, as the original of a copy does."""
    if original := _other_owner(directory, wal):
        raise DataDirMismatch(
            f"the WAL in {directory.shown(wal)} is in use by {original}, so {directory.path} is a copy of "
            f"that directory or another member's. Nothing was changed. Correct --data-dir or --wal-dir. To "
            f"start a copy, give it a copy of the WAL too, or move the original away"
        )


async def check_new_wal_dir(disk: ReadableDisk, directory: DataDir, target: Path) -> None:
    """Raise ConfigError or DataDirMismatch unless a member without a WAL can create it in ``target``."""
    _check_target(directory, target)
    if has_segments(target):
        raise await _belongs_elsewhere(disk, directory, target)
    if foreign := foreign_wal_entry(str(target)):
        raise DataDirMismatch(
            f"--wal-dir {target} holds data that is not raftkv's ({foreign}); it was left untouched. Give a "
            f"new or empty directory"
        )


async def _source_for(disk: ReadableDisk, directory: DataDir, own: str, target: Path) -> str:
    """Return the WAL to use when ``member/wal`` does not lead to ``target`` yet."""
    directory.check_not_etcd()
    if not directory.is_begun() and has_segments(target / BESIDE_ETCD):  # the WAL of an import
        raise await _belongs_elsewhere(disk, directory, target / BESIDE_ETCD)
    _check_target(directory, target)
    if directory.has_linked_wal():
        await _check_new_place(disk, directory, target)
        return str(target)
    if own:
        if has_segments(target):
            check_not_shared(directory, str(target))
            raise await _two_wals(disk, own, str(target))
        return own
    if has_segments(directory.moving_wal):  # the target may hold a part of it
        await _check_same_wal(disk, directory, directory.moving_wal, target)
        return directory.moving_wal
    directory.check_no_draft()
    if has_segments(target) and directory.is_begun():
        return str(target)  # the operator has moved it there; reading the member checks whose it is
    await check_new_wal_dir(disk, directory, target)
    return ""


def _check_target(directory: DataDir, target: Path) -> None:
    if DataDir.holds_etcd(str(target), str(target)) and not has_segments(target):
        raise DataDirMismatch(
            f"--wal-dir {target} holds etcd's WAL, which raftkv cannot open; it was left untouched. Give a "
            f"new or empty directory"
        )
    member = Path(directory.path, MEMBER).resolve()
    if Path(directory.path).resolve().is_relative_to(target) or target.is_relative_to(member):
        raise ConfigError(f"--wal-dir {target}: give a directory of its own, outside {member}")
    nearest = next((path for path in (target, *target.parents) if os.path.lexists(path)), target)
    if nearest.exists() and not nearest.is_dir():
        raise ConfigError(f"--wal-dir {target}: a file is in the way; give a new or empty directory")
    if not os.access(nearest, os.W_OK | os.X_OK):
        raise ConfigError(
            f"--wal-dir {target}: this user may not write to {nearest}; correct its owner or permissions"
        )


async def _check_new_place(disk: ReadableDisk, directory: DataDir, target: Path) -> None:
    """Check that the operator has moved or copied the WAL from the linked directory to ``target``."""
    former = directory.shown(directory.wal)
    if not has_segments(target):
        raise DataDirMismatch(
            f"the WAL is kept in {former}, and --wal-dir {target} holds none: move its files there, or give "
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
            f"{await _describe(disk, directory.wal)}. Nothing was changed. Give --wal-dir {former}, or copy "
            f"its files again"
        )


async def _check_same_wal(disk: ReadableDisk, directory: DataDir, own: str, target: Path) -> None:
    expected, found = await _identity_of(disk, own), await _identity_of(disk, str(target))
    if expected is not None and found is not None and expected != found:
        raise wrong_wal(directory, expected, str(target), found)


async def _two_wals(disk: ReadableDisk, own: str, target: str) -> DataDirMismatch:
    """Return the error for a WAL both in the data directory and in ``--wal-dir``."""
    identity = await _identity_of(disk, own)
    if identity is not None and identity == await _identity_of(disk, target):  # as after cp -rL
        both = f"both {own} and --wal-dir {target} hold the WAL of {identity}. Nothing was changed"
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
        f"{await _describe(disk, own)}, and --wal-dir that of {await _describe(disk, target)}. Nothing was "
        f"changed. Correct the flag. After a restore, the WAL in --wal-dir is out of date: move it away"
    )


async def _is_older(disk: ReadableDisk, wal: str, other: str) -> bool:
    """Compare two copies of a WAL. A corrupt one raises an error: it may have the latest writes."""
    return (await read_log(disk, wal)).position < (await read_log(disk, other)).position


async def _belongs_elsewhere(disk: ReadableDisk, directory: DataDir, target: Path) -> DataDirMismatch:
    owner = read_record(OwnerRecord, f"{target}/{WAL_OWNER}")
    last_seen = ""
    if owner is not None:
        last_seen = f", whose data directory was {owner.data_dir.removesuffix(f'/{IMPORTED}')}"
    return DataDirMismatch(
        f"{directory.path} holds no member that has run, but --wal-dir {target} holds the WAL of "
        f"{await _describe(disk, str(target))}{last_seen}. Nothing was changed. Give --data-dir that "
        f"member's directory. To start a new or restored member, move that WAL away first"
    )


def _other_owner(directory: DataDir, wal: str) -> str:
    """Return the path of another data directory that used the WAL last and still links to it; else ""."""
    if (record := read_record(OwnerRecord, f"{wal}/{WAL_OWNER}")) is not None:
        last_path = record.data_dir
    else:
        last_path = directory.path_before_upgrade()
    with suppress(OSError, StorageError):  # a directory that this user cannot read is not this member's
        if last_path and (other := DataDir(last_path)).has_linked_wal():
            links_to_it = Path(other.wal).resolve() == Path(wal).resolve()
            if links_to_it and not Path(other.path).samefile(directory.path):
                return other.path
    return ""


async def _identity_of(disk: ReadableDisk, wal: str) -> WalIdentity | None:
    header = await read_header(disk, wal)
    return None if header is None else WalIdentity.in_header(header.metadata, header.marker)


async def _describe(disk: ReadableDisk, wal: str) -> str:
    return str(await _identity_of(disk, wal) or "an unknown member")
