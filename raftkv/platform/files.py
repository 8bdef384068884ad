"""Opening files, positioned I/O, fsync, renaming and locks. Every function can raise ``OSError``."""

import errno
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

if sys.platform == "win32":
    from raftkv.platform import _windows
else:
    with suppress(ImportError):  # the simulator imports this module wherever it runs
        import fcntl

NO_FOLLOW: int = getattr(os, "O_NOFOLLOW", 0)
"""Flag of ``open_file`` that refuses a symbolic link. On Windows, creating one takes a privilege."""

NON_BLOCKING: int = getattr(os, "O_NONBLOCK", 0)
"""Flag of ``open_file`` with which a FIFO does not block. Windows has none."""

CAN_RENAME_BUSY_DIRECTORY = sys.platform != "win32"
"""Whether a directory can be renamed while a file in it is open."""

DESKTOP_FILES = frozenset({".DS_Store", "Icon\r", "Thumbs.db", "desktop.ini", ".directory"})
"""Files that a file manager leaves in the directories that it shows."""

VOLUME_ENTRIES = frozenset({"lost+found", "System Volume Information", "$RECYCLE.BIN", "#recycle", "@eaDir"})
"""Entries that a file system or a storage appliance puts on a fresh volume, besides hidden ones."""

_seeking = threading.Lock()
"""Held from a seek to the end of its read or write, on systems without ``pread`` and ``pwrite``."""


def open_file(path: str | Path, flags: int, mode: int = 0o600) -> int:
    """Like ``os.open``, but always binary, and the file can be renamed or deleted while it is open.

    On Windows a new file inherits the permissions of its directory, and ``mode`` has no effect.
    """
    if sys.platform == "win32":
        return _windows.open_file(str(path), flags)
    return os.open(path, flags, mode)


@contextmanager
def temporary_file(
    directory: Path, prefix: str = "", suffix: str = "", mode: int = 0o600
) -> Iterator[tuple[Path, BinaryIO]]:
    """Yield the path of a new file, and the open file. Delete it afterwards, if it still exists.

    Unlike a ``NamedTemporaryFile``, it can be opened by its name on Windows too.
    """
    path = directory / f"{prefix}{os.urandom(8).hex()}{suffix}"  # noqa: TID251
    try:
        # This belongs inside the ``try``: Ctrl-C during the call is raised when the file already exists.
        descriptor = open_file(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(descriptor, "r+b") as file:
            yield path, file
    finally:
        path.unlink(missing_ok=True)


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """Read at most ``size`` bytes at ``offset``."""
    if hasattr(os, "pread"):
        return os.pread(descriptor, size, offset)
    with _seeking:
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.read(descriptor, size)


def write_at(descriptor: int, data: bytes | memoryview, offset: int) -> int:
    """Write at ``offset``, and return the number of bytes written, which may be fewer than given."""
    if hasattr(os, "pwrite"):
        return os.pwrite(descriptor, data, offset)
    with _seeking:
        os.lseek(descriptor, offset, os.SEEK_SET)
        return os.write(descriptor, data)


def preallocate(descriptor: int, size: int) -> bool:
    """Reserve disk space for the first ``size`` bytes. Return False if the system cannot do that."""
    if sys.platform == "win32":
        if os.fstat(descriptor).st_size < size:
            _windows.extend(descriptor, size)
        return True
    return hasattr(os, "posix_fallocate") and _if_supported(lambda: os.posix_fallocate(descriptor, 0, size))


def sync_data(descriptor: int) -> None:
    """Make the file's contents durable, with the metadata needed to read them (fdatasync)."""
    if hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC"):
        os.fdatasync(descriptor)
    else:
        sync_all(descriptor)


def sync_all(descriptor: int) -> None:
    """Make the file's contents and metadata durable (fsync)."""
    # On macOS, fsync leaves data in the drive's cache. Network file systems there have only fsync.
    full_sync = None if sys.platform == "win32" else getattr(fcntl, "F_FULLFSYNC", None)
    if full_sync is None or not _if_supported(lambda: fcntl.fcntl(descriptor, full_sync)):
        os.fsync(descriptor)


def sync_directory(path: str | Path) -> None:
    """Make the names in a directory durable."""
    if sys.platform == "win32":
        _windows.sync_directory(str(path))
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_all(descriptor)
    finally:
        os.close(descriptor)


def _if_supported(call: Callable[[], object]) -> bool:
    """Make a system call; return False if the file system does not implement it. Other errors are raised."""
    try:
        call()
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.ENOTTY, errno.EINVAL):
            raise
        return False
    return True


def replace(source: str | Path, target: str | Path) -> None:
    """Rename atomically, replacing a file at ``target``.

    On Windows this fails if ``target`` stays open, or if ``source`` is a directory with an open file in it.
    """
    if sys.platform == "win32":
        _windows.replace(str(source), str(target))
    else:
        Path(source).replace(target)


def write_atomically(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Replace a file with a new one, which by default only its owner can read. Nothing is synced."""
    with temporary_file(path.parent, f"{path.name}.", ".new", mode) as (draft, file):
        file.write(data)
        file.close()
        replace(draft, path)


def try_lock(descriptor: int, *, shared: bool = False) -> bool:
    """Lock an open file without waiting, or return False if that would have to wait.

    The lock is advisory. Closing the file releases it, and so does any end of the process.
    """
    if sys.platform == "win32":
        return _windows.try_lock(descriptor, shared=shared)
    try:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def try_lock_directory(path: str | Path) -> Iterator[bool]:
    """Lock a directory without writing to it. Yield False if it is locked already.

    A file system that cannot lock a directory, such as NFS, yields True.
    """
    if sys.platform == "win32":
        status = Path(path).stat()
        handle = _windows.create_event(f"directory-{status.st_dev}-{status.st_ino}")
        try:
            yield handle is not None
        finally:
            if handle is not None:
                _windows.close_handle(handle)
        return
    descriptor = os.open(path, os.O_RDONLY)
    locked = True
    try:
        with suppress(OSError):
            locked = try_lock(descriptor)
        yield locked
    finally:
        os.close(descriptor)


def give_to_owner_of_parent(path: str) -> None:
    """Hand what root has created in another user's directory over to that user, who could not use it."""
    if sys.platform != "win32" and os.geteuid() == 0:
        with suppress(OSError):
            parent = Path(path).parent.stat()
            os.chown(path, parent.st_uid, parent.st_gid, follow_symlinks=False)


def is_left_by_system(name: str) -> bool:
    """Return whether a directory entry is hidden, or comes from a desktop or a fresh volume."""
    return name.startswith(".") or name in DESKTOP_FILES or name in VOLUME_ENTRIES


def is_private(status: os.stat_result) -> bool:
    """Return whether a file's mode shuts out other users. True on Windows, whose modes ignore users."""
    return sys.platform == "win32" or not status.st_mode & 0o077


def is_own(status: os.stat_result) -> bool:
    """Return whether a file belongs to this user. True on Windows, where ``stat`` reports no owner."""
    return not hasattr(os, "geteuid") or status.st_uid == os.geteuid()


def is_own_directory(path: Path) -> bool:
    """Return whether a directory, and any link to it, is this user's. On Windows it must be in their home."""
    if not hasattr(os, "geteuid"):
        return path.resolve().is_relative_to(Path.home().resolve())
    return is_own(path.lstat()) and is_own(path.stat())
