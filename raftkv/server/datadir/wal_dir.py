"""``--wal-dir``: keeping the WAL on another disk.

``member/wal`` becomes a link to that directory, so every command that reads a data directory finds the WAL,
with or without the flag. An existing WAL is moved there. It is called ``member/wal.moving`` until the link
exists: a start with the flag then finishes the move, and one without it is refused. Once the WAL exists,
``member/wal.owner`` says so, and has the data directory's path: a copy of the directory has the same link.
"""

import shutil
from pathlib import Path

from raftkv.errors import ConfigError, DataDirMismatch
from raftkv.platform import files
from raftkv.server.datadir.layout import BESIDE_ETCD, MEMBER, MOVING_WAL, DataDir, has_segments
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.segments import parse_segment_name
from raftkv.server.storage.wal import LOCK_NAME


def own_wal_dir(path: str, wal_dir: str) -> str:
    """Return the directory for raftkv's WAL, or "" for the usual one. ``wal_dir`` may have etcd's."""
    if not wal_dir or DataDir(path).path == path:
        return wal_dir
    if _resolved(wal_dir) == _resolved(f"{path}/{MEMBER}/wal"):
        return ""
    beside = Path(wal_dir, BESIDE_ETCD)
    return str(beside) if beside.is_dir() or DataDir.holds_etcd(wal_dir, wal_dir) else wal_dir


async def place_wal(directory: DataDir, wal_dir: str, disk: Disk) -> None:
    """Make ``wal_dir`` the WAL's directory. Raises ConfigError, StorageError and its subclasses."""
    link, moving, target = Path(directory.wal), Path(directory.member, MOVING_WAL), _resolved(wal_dir)
    if not _is_placed(link, moving, target):
        with directory.locked():
            await directory.settle_draft(disk)
        directory.check_no_draft()
        _check(directory, link, target, is_resumed=bool(await disk.list(str(moving))))
        await disk.make_directories(directory.member)
        await disk.make_directories(str(target))
        with directory.locked():
            if has_segments(link):
                lock = await disk.lock(f"{link}/{LOCK_NAME}")  # fails while a member runs
                await lock.release()
            _move(link, moving, target)


async def record_owner(directory: DataDir, disk: Disk) -> None:
    """Record, durably, that the linked directory holds this data directory's WAL."""
    if not directory.has_linked_wal():
        return
    file = await disk.create(directory.wal_owner)
    try:
        await file.write(0, bytes(_resolved(directory.path)), sync=True)
    finally:
        await file.close()
    await disk.sync_directory(directory.member)


def _resolved(path: str) -> Path:
    return Path(path).resolve()


def _is_placed(link: Path, moving: Path, target: Path) -> bool:
    return link.resolve() == target and not moving.exists()


def _check(directory: DataDir, link: Path, target: Path, *, is_resumed: bool) -> None:
    directory.check_not_etcd()
    if DataDir.holds_etcd(directory.path, str(target)):
        raise DataDirMismatch(
            f"--wal-dir {target} holds etcd's WAL, which raftkv cannot open; it was left untouched. Give a "
            f"new or empty directory"
        )
    if Path(directory.path).resolve().is_relative_to(target) or target.is_relative_to(link.parent.resolve()):
        raise ConfigError(f"--wal-dir {target}: give a directory of its own, outside {directory.member}")
    if has_segments(link) and not link.is_symlink() and has_segments(target) and not is_resumed:
        raise DataDirMismatch(
            f"both {link} and --wal-dir {target} hold a WAL. After a restore the one in --wal-dir is out of "
            f"date: move it away"
        )
    if link.is_symlink() and link.resolve() != target and not has_segments(target):
        raise DataDirMismatch(
            f"the WAL is kept in {link.resolve()}, and --wal-dir {target} holds none: move its files there, "
            f"or give the earlier --wal-dir"
        )


def _move(link: Path, moving: Path, target: Path) -> None:
    """Every step is durable before the next, and can be repeated after a crash."""
    if link.is_dir() and not link.is_symlink():
        _link(link / "probe", target)  # where links cannot be made, fail while the WAL is still in place
        (link / "probe").unlink()
        files.replace(link, moving)
        files.sync_directory(link.parent)
    if link.resolve() != target:
        for source in sorted(moving.glob("*")):
            if parse_segment_name(source.name) is not None:
                with source.open("rb") as old, (target / source.name).open("wb") as new:
                    shutil.copyfileobj(old, new)
                    new.flush()
                    shutil.copymode(source, new.name)
                    files.sync_all(new.fileno())
        files.sync_directory(target)
        _link(link, target)
        files.sync_directory(link.parent)
    shutil.rmtree(moving, ignore_errors=True)


def _link(link: Path, target: Path) -> None:
    link.unlink(missing_ok=True)
    try:
        link.symlink_to(target, target_is_directory=True)
        link.readlink()  # Wine reports success without making a link
    except OSError as error:
        raise ConfigError(
            f"--wal-dir needs a symbolic link in {link.parent}: {error.strerror or error}. Start without the "
            f"flag, or allow links; on Windows, Developer Mode does"
        ) from error
