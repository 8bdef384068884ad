"""The ``Disk`` interface, and its implementation on the real file system.

Storage code accesses files only through ``Disk``, ``File`` and ``Lock``. Every call is async, so that a
simulated disk can delay it, fail it or crash during it. Two rules hold for every implementation:

- File contents are durable once ``sync`` or ``write(..., sync=True)`` has returned. A file name is durable
  once ``sync_directory`` has returned. Neither is durable before that, and neither implies the other.
- After a failed fsync, the contents of the disk are unknown, and a retry would report success because the
  kernel has marked the pages clean. So every later call on that file fails.

Code that must not change anything takes a ``ReadableDisk``, the part of the interface that only reads.
``ReadOnlyDisk`` implements that part and nothing more.

``FileDisk`` runs its calls in order on one worker thread, and a write with its fsync costs one thread switch.
On a disk whose fsync is about as fast as that switch, small writes run on the event loop instead. A
lighter executor would not help, because the time goes into waking the thread and passing the GIL.
"""

import asyncio
import contextlib
import errno
import os
import secrets
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Protocol

from raftkv.errors import DataDirInUse, NoSpace, StorageError
from raftkv.platform import files, forks, processes
from raftkv.thread_pool import ThreadPool

ZEROS = bytes(1 << 20)
"""1 MiB of zeros: the contents of unused space, written in steps where preallocation is unsupported."""


FAST_SYNC_SECONDS = 0.002
"""Average seconds per synced write up to which writes run on the event loop, not the worker thread.

A thread switch takes 0.1 ms or more.
"""

MAX_INLINE_BYTES = 64 * 1024
"""Maximum size in bytes of a write on the event loop. Larger ones always go to the worker thread."""

SLOW_SYNC_SECONDS = 0.016
"""Seconds per synced write assumed for a new disk. Any slower write resets the average to this value."""

WARM_UP_WRITES = 24
"""Number of fast writes after which a new disk's average has fallen below ``FAST_SYNC_SECONDS``."""

_AVERAGE_WEIGHT = 1 / 8
"""Weight of the latest write in the moving average, so that one slow write changes it little."""


class ReadableFile(Protocol):
    """A file that is open for reading. Offsets and sizes are in bytes. Reads can raise ``StorageError``."""

    async def size(self) -> int:
        """Return the length of the file."""

    async def read(self, offset: int, size: int) -> bytes:
        """Read ``size`` bytes at ``offset``, or fewer at the end of the file."""

    async def close(self) -> None:
        """Close the file without an fsync. Idempotent, and never raises."""


class File(ReadableFile, Protocol):
    """A file that is open for writing too. Every method can raise ``StorageError``.

    ``syncs`` counts this file's successful fsyncs.
    """

    syncs: int

    async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
        """Write all of ``data`` at ``offset``. With ``sync``, return only when it is durable."""

    async def preallocate(self, size: int) -> None:
        """Reserve disk space so that the file is at least ``size`` bytes long. New bytes read as zero.

        Raises ``NoSpace`` if the disk is too full.
        """

    async def sync(self) -> None:
        """Make the file's contents and length durable (fsync)."""


class Lock(Protocol):
    """A lock on a directory."""

    async def release(self) -> None:
        """Release the lock. Idempotent, and never raises."""


class ReadableDisk(Protocol):
    """A file system that can be read. Paths are strings separated by ``/``. Calls raise ``StorageError``."""

    async def list(self, directory: str) -> list[str]:
        """Return the sorted names in a directory, or an empty list if it does not exist."""

    async def open(self, path: str) -> ReadableFile:
        """Open an existing file."""


class Disk(ReadableDisk, Protocol):
    """A file system that can be written too. Every method can raise ``StorageError``."""

    async def make_directories(self, path: str) -> None:
        """Durably create a directory and any missing parents, with mode 0700."""

    async def create(self, path: str) -> File:
        """Create an empty file with mode 0600, truncating an existing one."""

    async def open(self, path: str) -> File:
        """Open an existing file."""

    async def rename(self, source: str, target: str) -> None:
        """Rename a file, replacing ``target`` if it exists."""

    async def remove(self, path: str) -> None:
        """Remove a file if it exists."""

    async def sync_directory(self, path: str) -> None:
        """Make the names in a directory durable (fsync of the directory)."""

    async def lock(self, path: str) -> Lock:
        """Lock the file at ``path``. Raises ``DataDirInUse`` if another process holds the lock."""

    async def nonce(self) -> bytes:
        """Return eight unpredictable bytes that are not all zero."""

    async def close(self) -> None:
        """Wait for calls in progress and shut down. All files must be closed first."""


class FileDisk:
    """The real file system."""

    def __init__(self, *, durable: bool = True, stopwatch: Callable[[], float] = perf_counter) -> None:
        """``stopwatch`` returns a time in seconds, and is used to measure synced writes.

        Without ``durable``, files are never synced (``--unsafe-no-fsync``).
        """
        self.durable = durable
        self._stopwatch = stopwatch
        self._worker = ThreadPool(1, thread_name_prefix="raftkv-disk")
        self._in_flight = 0
        self._average_seconds = SLOW_SYNC_SECONDS  # moving average of synced writes

    async def list(self, directory: str) -> list[str]:
        return await self._run("list", directory, lambda: _list(directory))

    async def make_directories(self, path: str) -> None:
        await self._run("make directory", path, lambda: _make_directories(Path(path)))

    async def create(self, path: str) -> File:
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC
        return _OpenFile(
            self, path, await self._acquire("create", path, lambda: files.open_file(path, flags))
        )

    async def open(self, path: str) -> File:
        return await self._open(path, os.O_RDWR)

    async def open_read_only(self, path: str) -> ReadableFile:
        """Open an existing file without the right to write it."""
        return await self._open(path, os.O_RDONLY)

    async def rename(self, source: str, target: str) -> None:
        await self._run("rename", source, lambda: files.replace(source, target))

    async def remove(self, path: str) -> None:
        await self._run("remove", path, lambda: Path(path).unlink(missing_ok=True))

    async def sync_directory(self, path: str) -> None:
        await self._run("sync", path, lambda: files.sync_directory(path))

    async def lock(self, path: str) -> Lock:
        return _FileLock(self, path, await self._acquire("lock", path, lambda: _lock(path)))

    async def lock_shared(self, path: str) -> Lock:
        """Lock an existing file against ``lock``, without changing it. Raises ``DataDirInUse``."""
        return _FileLock(self, path, await self._acquire("lock", path, lambda: _lock_shared(path)))

    async def nonce(self) -> bytes:
        return secrets.token_bytes(7) + b"\xa5"

    async def close(self) -> None:
        try:
            await self._run("close", "disk", lambda: None)
        finally:
            self._worker.shutdown()

    async def run_synced(self, action: str, path: str, call: Callable[[], None]) -> None:
        """Run a synced write: inline if the disk is fast and the worker is idle, else on the worker."""
        if self._average_seconds > FAST_SYNC_SECONDS or self._in_flight:
            await self._run(action, path, partial(self._time, call))
            return
        try:
            self._time(call)
        except OSError as error:
            raise _storage_error(action, path, error) from error

    async def _open(self, path: str, flags: int) -> File:
        return _OpenFile(self, path, await self._acquire("open", path, lambda: files.open_file(path, flags)))

    def _time(self, call: Callable[[], None]) -> None:
        begin = self._stopwatch()
        call()
        took = self._stopwatch() - begin
        if took >= SLOW_SYNC_SECONDS:
            self._average_seconds = SLOW_SYNC_SECONDS
        else:
            self._average_seconds += _AVERAGE_WEIGHT * (took - self._average_seconds)

    async def _run[T](self, action: str, path: str, call: Callable[[], T]) -> T:
        """Run ``call`` on the worker thread, converting OSError to StorageError."""
        self._in_flight += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(self._worker, call)
        except OSError as error:
            raise _storage_error(action, path, error) from error
        finally:
            self._in_flight -= 1

    async def _release(self, action: str, path: str, descriptor: int) -> None:
        """Close a file descriptor on the worker thread, even if the caller is cancelled meanwhile."""
        closing = asyncio.get_running_loop().run_in_executor(self._worker, _close, descriptor)
        try:
            await asyncio.shield(closing)
        except OSError as error:
            raise _storage_error(action, path, error) from error

    async def _acquire(self, action: str, path: str, call: Callable[[], int]) -> int:
        """Like ``_run``, for a call that returns a file descriptor. Cancellation does not leak it."""
        future = self._worker.submit(call)
        try:
            return await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            future.add_done_callback(_close_result)
            raise
        except OSError as error:
            raise _storage_error(action, path, error) from error


class ReadOnlyDisk:
    """The real file system, without any method that changes it. It works on a read-only volume too."""

    def __init__(self) -> None:
        self._disk = FileDisk()

    async def list(self, directory: str) -> list[str]:
        return await self._disk.list(directory)

    async def open(self, path: str) -> ReadableFile:
        return await self._disk.open_read_only(path)

    async def lock_shared(self, path: str) -> Lock:
        """Keep writers from locking an existing lock file. Raises ``DataDirInUse`` if one holds it."""
        return await self._disk.lock_shared(path)

    async def aclose(self) -> None:
        """Shut down. All files must be closed first."""
        await self._disk.close()


class _OpenFile:
    """A file of a ``FileDisk``."""

    def __init__(self, disk: FileDisk, path: str, descriptor: int) -> None:
        self._disk = disk
        self._path = path
        self._descriptor = descriptor
        self._failed = False
        self.syncs = 0

    async def size(self) -> int:
        return await self._run("stat", lambda: os.fstat(self._descriptor).st_size)

    async def read(self, offset: int, size: int) -> bytes:
        return await self._run("read", lambda: _read(self._descriptor, offset, size))

    async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
        call = partial(self._write, offset, data, sync=sync)
        if sync and len(data) <= MAX_INLINE_BYTES:
            await self._disk.run_synced("write", self._path, partial(self._checked, call))
        else:
            await self._run("write", call)

    async def preallocate(self, size: int) -> None:
        if await self._run("preallocate", lambda: files.preallocate(self._descriptor, size)):
            return
        for start in range(await self.size(), size, len(ZEROS)):
            await self.write(start, ZEROS[: size - start], sync=False)

    async def sync(self) -> None:
        await self._run("sync", self._sync_all)

    async def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            await self._disk._release("close", self._path, descriptor)  # noqa: SLF001

    def _write(self, offset: int, data: bytes, *, sync: bool) -> None:
        view = memoryview(data)
        while view:
            written = files.write_at(self._descriptor, view, offset)
            view = view[written:]
            offset += written
        if sync:
            self._sync_with(files.sync_data)

    def _sync_all(self) -> None:
        self._sync_with(files.sync_all)

    def _sync_with(self, sync: Callable[[int], None]) -> None:
        if not self._disk.durable:
            return
        try:
            sync(self._descriptor)
        except OSError:
            self._failed = True
            raise
        self.syncs += 1

    async def _run[T](self, action: str, call: Callable[[], T]) -> T:
        return await self._disk._run(action, self._path, lambda: self._checked(call))  # noqa: SLF001

    def _checked[T](self, call: Callable[[], T]) -> T:
        """Run ``call`` unless an fsync has failed. The check is made late, so that queued calls fail too."""
        if self._failed:
            raise OSError(errno.EIO, "an earlier sync of this file failed")
        return call()


def lock_holder(path: str) -> int | None:
    """Return the id of the process that holds the lock file at ``path``, without taking the lock.

    This is the last holder's id, if such a process is running. Rarely, another process has reused that id.
    """
    try:
        pid = int(Path(path).read_text("ascii"))
    except FileNotFoundError, PermissionError, ValueError:
        return None
    return pid if processes.is_running(pid) else None


class _FileLock:
    """A file lock. The kernel releases it when the process exits, however that happens."""

    def __init__(self, disk: FileDisk, path: str, descriptor: int) -> None:
        self._disk = disk
        self._path = path
        self._descriptor = descriptor
        forks.keep_from_children(self, _FileLock._held)

    def _held(self) -> list[int]:
        return [self._descriptor] if self._descriptor >= 0 else []

    async def release(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            await self._disk._release("unlock", self._path, descriptor)  # noqa: SLF001


def _storage_error(action: str, path: str, error: OSError) -> StorageError:
    text = f"{path}: {action} failed: {error.strerror or error}"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return NoSpace(text)
    if isinstance(error, BlockingIOError) and action == "lock":
        return DataDirInUse(f"{path}: the directory is in use by {error.strerror}")
    return StorageError(text)


def _list(directory: str) -> list[str]:
    try:
        return sorted(os.listdir(directory))  # noqa: PTH208 - returns names, not paths
    except FileNotFoundError:
        return []


def _make_directories(path: Path) -> None:
    """Create the directories and fsync every parent, which an earlier, killed attempt may not have done."""
    parents = path.absolute().parents
    for directory in (*reversed(parents), path):
        directory.mkdir(mode=0o700, exist_ok=True)
    for directory in parents:
        if os.access(directory, os.R_OK | os.W_OK):  # this process cannot have created anything elsewhere
            files.sync_directory(str(directory))


def _read(descriptor: int, offset: int, size: int) -> bytes:
    parts = []
    while size > 0 and (part := files.read_at(descriptor, size, offset)):
        parts.append(part)
        offset += len(part)
        size -= len(part)
    return b"".join(parts)


def _close(descriptor: int) -> None:
    """Close a descriptor and ignore errors. Durability depends only on fsync, never on close."""
    with contextlib.suppress(OSError):
        os.close(descriptor)


def _close_result(future: Future[int]) -> None:
    """Close the descriptor that a cancelled call has opened."""
    if not future.cancelled() and future.exception() is None:
        _close(future.result())


def _lock(path: str) -> int:
    """Lock the file at ``path`` and write this process's id into it."""
    descriptor = files.open_file(path, os.O_RDWR | os.O_CREAT)
    _take_lock(descriptor, shared=False)
    try:
        os.ftruncate(descriptor, 0)
        files.write_at(descriptor, f"{os.getpid()}\n".encode(), 0)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _lock_shared(path: str) -> int:
    """Lock the file at ``path`` against writers without changing it, which works on a read-only volume."""
    descriptor = files.open_file(path, os.O_RDONLY)
    _take_lock(descriptor, shared=True)
    return descriptor


def _take_lock(descriptor: int, *, shared: bool) -> None:
    """Lock an open lock file without waiting; close it if that fails."""
    try:
        if not files.try_lock(descriptor, shared=shared):
            holder = files.read_at(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
            raise BlockingIOError(errno.EWOULDBLOCK, f"process {holder}")
    except OSError:
        os.close(descriptor)
        raise
