"""A disk wrapper that can be made slow, full, or fail its fsyncs.

Calls run one at a time and in order, as on the worker thread of a ``FileDisk``, so a slow fsync delays the
calls behind it. As on every ``Disk``, all later calls on a file fail after a failed fsync, and the caller
cannot know which of its data is durable.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from raftkv.errors import NoSpace, StorageError
from raftkv.lab.faults.spec import DiskFault
from raftkv.server.storage.disk import Disk, File, Lock


@dataclass(slots=True)
class DiskEffects:
    """Effects of one disk's faults. ``refused`` counts writes and reservations rejected for lack of space."""

    fsyncs_delayed: int = 0
    delayed_ms: float = 0.0
    fsyncs_failed: int = 0
    refused: int = 0


class FaultyDisk:
    """A ``Disk`` that wraps another one and applies the current ``fault``."""

    def __init__(self, disk: Disk) -> None:
        self.effects = DiskEffects()
        self.fault = DiskFault()
        self._disk = disk
        self._serial = asyncio.Lock()  # runs the calls one at a time, in order
        self._changed = asyncio.Event()  # ends a slow fsync when the fault is replaced

    def set(self, fault: DiskFault) -> None:
        """Replace the current fault. A slow fsync in flight completes immediately."""
        self.fault = fault
        self._changed.set()
        self._changed = asyncio.Event()

    async def list(self, directory: str) -> list[str]:
        return await self.serialized(lambda: self._disk.list(directory))

    async def make_directories(self, path: str) -> None:
        await self.serialized(lambda: self._disk.make_directories(path))

    async def create(self, path: str) -> File:
        return FaultyFile(self, path, await self.serialized(lambda: self._disk.create(path)))

    async def open(self, path: str) -> File:
        return FaultyFile(self, path, await self.serialized(lambda: self._disk.open(path)))

    async def rename(self, source: str, target: str) -> None:
        await self.serialized(lambda: self._disk.rename(source, target))

    async def remove(self, path: str) -> None:
        await self.serialized(lambda: self._disk.remove(path))

    async def sync_directory(self, path: str) -> None:

        async def sync() -> None:
            self.maybe_fail_sync(path)
            await self._disk.sync_directory(path)
            await self.delay_sync()

        await self.serialized(sync)

    async def lock(self, path: str) -> Lock:
        return await self.serialized(lambda: self._disk.lock(path))

    async def nonce(self) -> bytes:
        return await self._disk.nonce()

    async def close(self) -> None:
        await self.serialized(self._disk.close)

    # ---------------------------------------------------------------- used by FaultyFile

    async def serialized[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Run a call after all earlier calls have finished."""
        async with self._serial:
            return await call()

    def maybe_fail_sync(self, path: str) -> None:
        """Raise StorageError if the next fsync is set to fail."""
        if self.fault.fail_fsyncs:
            self.fault = self.fault._replace(fail_fsyncs=self.fault.fail_fsyncs - 1)
            self.effects.fsyncs_failed += 1
            raise StorageError(f"{path}: sync failed: Input/output error (injected fault)")

    async def delay_sync(self) -> None:
        """Wait for the injected fsync delay, or until the fault is replaced."""
        if not self.fault.slow_fsync_ms:
            return
        loop, changed = asyncio.get_running_loop(), self._changed
        self.effects.fsyncs_delayed += 1
        begin = loop.time()
        try:
            async with asyncio.timeout(self.fault.slow_fsync_ms / 1000):
                await changed.wait()
        except TimeoutError:
            pass
        finally:
            self.effects.delayed_ms += (loop.time() - begin) * 1000

    async def refuse_growth(self, action: str, path: str, file: File, end: int) -> None:
        """Raise NoSpace if the disk is full and the file would have to grow to reach offset ``end``."""
        if self.fault.full and end > await file.size():
            self.effects.refused += 1
            raise NoSpace(f"{path}: {action} failed: No space left on device (injected fault)")


class FaultyFile:
    """A ``File`` on a ``FaultyDisk``."""

    def __init__(self, disk: FaultyDisk, path: str, file: File) -> None:
        self._disk = disk
        self._path = path
        self._file = file
        self._failed = False

    @property
    def syncs(self) -> int:
        """The number of fsyncs that the operating system reported as successful."""
        return self._file.syncs

    @syncs.setter
    def syncs(self, syncs: int) -> None:
        self._file.syncs = syncs

    async def size(self) -> int:
        return await self._run(self._file.size)

    async def read(self, offset: int, size: int) -> bytes:
        return await self._run(lambda: self._file.read(offset, size))

    async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
        """See ``File``. If the fsync fails, the data is still written, as it may be on a real disk."""

        async def write() -> None:
            await self._disk.refuse_growth("write", self._path, self._file, offset + len(data))
            if sync and self._disk.fault.fail_fsyncs:
                await self._file.write(offset, data, sync=False)
                self._maybe_fail_sync()
            await self._file.write(offset, data, sync=sync)
            if sync:
                await self._disk.delay_sync()

        await self._run(write)

    async def preallocate(self, size: int) -> None:

        async def preallocate() -> None:
            await self._disk.refuse_growth("preallocate", self._path, self._file, size)
            await self._file.preallocate(size)

        await self._run(preallocate)

    async def sync(self) -> None:

        async def sync() -> None:
            self._maybe_fail_sync()
            await self._file.sync()
            await self._disk.delay_sync()

        await self._run(sync)

    async def close(self) -> None:
        await self._disk.serialized(self._file.close)

    def _maybe_fail_sync(self) -> None:
        try:
            self._disk.maybe_fail_sync(self._path)
        except StorageError:
            self._failed = True
            raise

    async def _run[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Run a call after all earlier calls of the disk. It fails if an fsync of this file has failed."""

        async def checked() -> T:
            if self._failed:
                raise StorageError(f"{self._path}: an earlier sync of this file failed")
            return await call()

        return await self._disk.serialized(checked)
