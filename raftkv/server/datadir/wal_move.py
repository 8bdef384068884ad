"""Moving a member's WAL to ``--wal-dir``, and linking ``member/wal`` to it.

The WAL is called ``member/wal.moving`` until the link exists. After a crash, a start with the flag finishes
the move, and one without it is refused. Every step is durable before the next, and can be repeated.

Other programs' small files follow once the link exists, so that their paths stay valid. Everything else is
kept in ``member/wal.kept-N``.
"""

import shutil
import stat
from contextlib import suppress
from itertools import count
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.platform import files
from raftkv.server.datadir.layout import WAL_OWNER, DataDir, exists, resolved
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.segments import DRAFT_SUFFIX, SUFFIX, parse_segment_name
from raftkv.server.storage.wal import LOCK_NAME
from raftkv.trace import Emit, FlagMismatch

MAX_OTHER_FILE_BYTES = 2**20
"""A larger file of another program stays in the data directory, because it could fill the WAL's disk."""


async def link_wal(directory: DataDir, target: Path, disk: Disk) -> None:
    """Make ``member/wal`` a link to ``target``, and move the WAL there if it is in the data directory.

    Raises ConfigError if links cannot be made, StorageError and OSError.
    """
    await disk.make_directories(directory.member)
    await disk.make_directories(str(target))
    _move(Path(directory.wal), Path(directory.moving_wal), target)


def remove_moved_wal(directory: DataDir, emit: Emit) -> None:
    """Remove ``member/wal.moving``, but keep other programs' files. Call this once the WAL is in its place.

    The member needs nothing in that directory any more, so no error here stops its start.
    """
    moving, wal = Path(directory.moving_wal), Path(directory.wal)
    if not exists(moving) or moving.is_symlink():
        return
    if resolved(directory.wal) == moving.resolve():  # the operator has linked to it after an interrupted move
        return
    with suppress(OSError):
        for path in sorted(moving.iterdir()):
            with suppress(OSError):
                if _belongs_to_wal(path.name):
                    path.unlink()
                elif _can_follow(path, wal / path.name):
                    _move_file(path, wal / path.name)
        if any(moving.iterdir()):  # a later move needs this directory's name
            names = (f"{wal}.kept-{number}" for number in count(1))
            kept = moving.rename(next(name for name in names if not exists(name)))
            emit(FlagMismatch(f"{wal} held other files, which were not moved to --wal-dir: see {kept}"))
        else:
            moving.rmdir()


def replace_link(link: Path, target: Path) -> None:
    """Make ``link`` lead to ``target``, durably. Raises ConfigError and OSError."""
    new_link = link.with_suffix(".link")
    _link(new_link, target)
    if not files.CAN_RENAME_BUSY_DIRECTORY:  # Windows cannot rename over a link to a directory
        link.unlink(missing_ok=True)
    files.replace(new_link, link)
    files.sync_directory(link.parent)


def _move(link: Path, moving: Path, target: Path) -> None:
    """Rename the WAL to ``moving``, copy its segments to ``target``, and then link to ``target``.

    ``link`` is ``member/wal``, which is still a real directory when a move begins.
    """
    if link.is_dir() and not link.is_symlink():
        probe = link.with_suffix(".link")
        _link(probe, target)  # where links cannot be made, fail while the WAL is still in place
        probe.unlink()
        files.replace(link, moving)
        files.sync_directory(link.parent)
    if not link.is_symlink():  # otherwise an earlier move was complete, and ``moving`` is out of date
        for source in sorted(moving.glob("*")):
            if parse_segment_name(source.name) is not None:
                _copy_durably(source, target / source.name)
    files.sync_directory(target)
    replace_link(link, target)


def _belongs_to_wal(name: str) -> bool:
    return name in (LOCK_NAME, WAL_OWNER) or parse_segment_name(name.removesuffix(DRAFT_SUFFIX)) is not None


def _can_follow(source: Path, target: Path) -> bool:
    """Return whether another program's entry may be moved to ``target``, in the WAL's directory.

    A start deletes drafts there, and could mistake a segment of etcd for a restore.
    """
    status = source.lstat()
    is_small_file = stat.S_ISREG(status.st_mode) and status.st_size <= MAX_OTHER_FILE_BYTES
    return is_small_file and not source.name.endswith((DRAFT_SUFFIX, SUFFIX)) and not exists(target)


def _move_file(source: Path, target: Path) -> None:
    """Move a file to another disk, unless that would change its owner or group.

    After a crash, at least one of the two paths has all of it.
    """
    draft = target.with_name(target.name + DRAFT_SUFFIX)
    try:
        _copy_durably(source, draft)
        old, new = source.stat(), draft.stat()
        if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
            return
        shutil.copystat(source, draft)
        files.replace(draft, target)
    finally:
        draft.unlink(missing_ok=True)
    files.sync_directory(target.parent)
    source.unlink()


def _copy_durably(source: Path, target: Path) -> None:
    with source.open("rb") as old, open(target, "wb", opener=files.open_file) as new:
        shutil.copyfileobj(old, new)
        new.flush()
        files.sync_all(new.fileno())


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
