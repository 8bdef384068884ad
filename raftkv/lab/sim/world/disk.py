"""Simulated disk that distinguishes written data from durable data.

Each file has durable content and a list of writes since its last fsync. Likewise, the directory has durable
names and a list of unsynced changes. ``power_loss`` returns the disk as the next start would find it: each
unsynced write or name change is kept, lost, truncated, or kept in some sectors only (512-byte sectors are
atomic). ``kill`` returns the disk after only the process died: all writes are still readable and still not
durable. Neither modifies the original, so a test can try many outcomes of one crash.

``delay`` returns the latency of an I/O call in seconds. Every call is one step, and a write with fsync is
two. At step ``crash_at`` the disk crashes instead of performing the call, and all later calls fail without
effect. At step ``no_space_at`` the call raises NoSpace, whatever its kind. ``intercept`` can fail any call,
before its effect, after a part of it, or after all of it.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from random import Random
from typing import NamedTuple

from raftkv.errors import DataDirInUse, NoSpace, StorageError

SECTOR_BYTES = 512

WRITE_CALLS = ("create", "rename", "remove", "sync directory", "write", "preallocate", "sync")
"""The I/O calls that change the disk's content or its durability."""

READ_CALLS = ("list", "make folder", "open", "lock", "size", "read")
"""All other I/O calls. Directories are not modelled, so creating one changes nothing."""


class DiskCrashed(StorageError):
    """Raised by every I/O call after the simulated machine has crashed."""


class PowerLoss(Enum):
    """The effect of a power loss on unsynced data."""

    NOTHING = "nothing is kept"
    ALL = "all is kept"
    PREFIX = "the first calls are kept whole"
    TORN = "a prefix is kept, cut at any byte"
    SECTORS = "any sectors and any names are kept"


class FailedEffect(Enum):
    """How much of a failed call takes effect."""

    NONE = "none"
    PARTIAL = "a prefix of the bytes, writes or names; all of an atomic call"
    COMPLETE = "all"


class Failure(NamedTuple):
    """The failure of one call. Without an ``error``, the call never returns, because the member crashes."""

    error: StorageError | None
    effect: FailedEffect


@dataclass(slots=True)
class Inode:
    """A file's content, independent of its names. ``pending`` lists the unsynced writes as (offset, data)."""

    live: bytearray = field(default_factory=bytearray)
    durable: bytearray = field(default_factory=bytearray)
    pending: list[tuple[int, bytes]] = field(default_factory=list)

    def write(self, offset: int, data: bytes) -> None:
        """Write to the page cache."""
        overwrite(self.live, offset, data)
        self.pending.append((offset, bytes(data)))

    def sync(self, begun: list[tuple[int, bytes]] | None = None) -> None:
        """Make writes durable: those that were pending when the fsync began (``begun``), or all of them.

        Each write is an (offset, data) pair.
        """
        synced = list(self.pending) if begun is None else begun
        for offset, data in synced:
            overwrite(self.durable, offset, data)
        self.pending = _without(self.pending, synced)

    def settle(self) -> None:
        """Make the current content durable."""
        self.durable[:] = self.live
        self.pending.clear()


class NameChange(NamedTuple):
    """An atomic directory change. It names ``inode`` as ``target``, or removes that name if there is none."""

    target: str
    source: str | None  # the old name, in a rename
    inode: Inode | None


def _without[T](items: list[T], removed: list[T]) -> list[T]:
    """Return ``items`` without its sublist ``removed``, comparing elements by identity."""
    if len(items) == len(removed) and (not items or items[-1] is removed[-1]):
        return []  # nothing was added since ``removed`` was copied
    removed_ids = {id(item) for item in removed}
    return [item for item in items if id(item) not in removed_ids]


def _no_delay(action: str) -> float:
    return 0.0


def _raise(failure: Failure | None) -> None:
    if failure is not None and failure.error is not None:
        raise failure.error


def overwrite(content: bytearray, offset: int, data: bytes) -> None:
    """Write ``data`` at ``offset``, filling any gap with zeros."""
    if len(content) < offset:
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


def change_names(names: dict[str, Inode], change: NameChange) -> None:
    """Apply one directory change to ``names``."""
    target, source, inode = change
    if source is not None:
        names.pop(source, None)
    if inode is None:
        names.pop(target, None)
    else:
        names[target] = inode


class SimDisk:
    """In-memory implementation of ``Disk``. ``capacity`` limits the total size of all files, in bytes."""

    def __init__(self, seed: int = 0, capacity: int | None = None) -> None:
        """Create an empty disk. A step is one I/O call; steps are numbered from 1."""
        self.random = Random(seed)
        self.capacity = capacity
        self.steps: list[str] = []  # "ACTION PATH" for each call so far
        self.crash_at: int | None = None  # the step at which the disk crashes
        self.no_space_at: int | None = None  # the step that raises NoSpace
        self.fenced = False  # it has crashed, so every call fails
        self.has_failed = False
        """Whether an error has been raised that the member will stop for, possibly only at its next write."""
        self.failed_calls: set[str] = set()
        """The kinds of call for which an error was injected, including those that found the disk full."""
        self.failures = self.refusals = 0
        """The number of calls that failed, and of those that found the disk full."""
        self.intercept: Callable[[str, str], Failure | None] | None = None
        self.names: dict[str, Inode] = {}
        self.durable_names: dict[str, Inode] = {}
        self.name_changes: list[NameChange] = []  # not yet durable
        self.locks: set[str] = set()
        self.delay: Callable[[str], float] = _no_delay
        self.on_call: Callable[[str, str], None] = lambda action, path: None
        """Called with the action and the path when a call begins to wait for its latency."""
        self._faults: list[tuple[str, str, StorageError]] = []  # see ``fail_next``

    # Fault injection and inspection

    def fail_next(self, action: str, error: StorageError, path_end: str = "") -> None:
        """Make the next ``action`` ("write", "sync" ...) on a path ending in ``path_end`` raise ``error``."""
        self._faults.append((action, path_end, error))

    def crash(self) -> None:
        """Crash now: all further I/O calls fail."""
        self.fenced = True

    def kill(self) -> SimDisk:
        """Return the disk after the process was killed. The page cache survives."""
        after = SimDisk(self.random.getrandbits(32), self.capacity)
        copies: dict[int, Inode] = {}
        after.names = _copy_names(self.names, copies)
        after.durable_names = _copy_names(self.durable_names, copies)
        after.name_changes = [
            NameChange(target, source, None if inode is None else _copy_inode(inode, copies))
            for target, source, inode in self.name_changes
        ]
        return after

    def power_loss(self, outcome: PowerLoss, seed: int = 0) -> SimDisk:
        """Return the disk after a power loss."""
        random = Random(f"{outcome.name} {seed}")
        after = SimDisk(random.getrandbits(32), self.capacity)
        names = dict(self.durable_names)
        for change in _survivors(self.name_changes, outcome, random):
            change_names(names, change)
        contents: dict[int, Inode] = {}  # by the old inode's id, since a file may have several names
        for name, inode in names.items():
            if id(inode) not in contents:
                content = _content_after(inode, outcome, random)
                contents[id(inode)] = Inode(live=bytearray(content), durable=content)
            after.names[name] = contents[id(inode)]
        after.durable_names = dict(after.names)
        return after

    @property
    def is_writing(self) -> bool:
        """Whether any write or directory change is unsynced."""
        return bool(self.name_changes) or any(inode.pending for inode in self.names.values())

    @property
    def is_faulty(self) -> bool:
        """Whether the disk is full, has failed, or is going to fail a call."""
        return self.capacity is not None or self.has_failed or bool(self._faults)

    def fill(self) -> None:
        """Fill the disk, so that no file can grow."""
        self.capacity = self._used()

    def empty(self) -> None:
        """Remove the capacity limit."""
        self.capacity = None

    def heal(self) -> None:
        """Remove the capacity limit and cancel all planned errors."""
        self.capacity = None
        self._faults.clear()

    def content(self, path: str) -> bytearray:
        """Return a file's mutable content. After changing it, call ``settle``."""
        return self.names[path].live

    def settle(self) -> None:
        """Make all current content and names durable."""
        for inode in self.names.values():
            inode.settle()
        self.durable_names = dict(self.names)
        self.name_changes.clear()

    def lose(self, path: str) -> None:
        """Delete a file as if it had never been created."""
        del self.names[path]
        self.durable_names.pop(path, None)
        self.name_changes = [
            change for change in self.name_changes if path not in (change.target, change.source)
        ]

    # The `Disk` interface

    async def list(self, directory: str) -> list[str]:
        """Return the sorted names of the files in a directory."""
        await self.step("list", directory)
        start = directory + "/"
        return sorted(path.removeprefix(start) for path in self.names if path.startswith(start))

    async def make_directories(self, path: str) -> None:
        """Count one step; directories are implicit."""
        await self.step("make folder", path)

    async def create(self, path: str) -> SimFile:
        """Create an empty file, replacing any file of that name."""
        failure = await self.step("create", path)
        inode = Inode()  # as with O_TRUNC, the old content may vanish at any time
        self._change(NameChange(path, source=None, inode=inode))
        _raise(failure)
        return SimFile(self, path, inode)

    async def open(self, path: str) -> SimFile:
        """Open an existing file."""
        await self.step("open", path)
        if path not in self.names:
            raise StorageError(f"{path}: open failed: no such file")
        return SimFile(self, path, self.names[path])

    async def rename(self, source: str, target: str) -> None:
        """Rename a file atomically, but not durably."""
        failure = await self.step("rename", source)
        if source not in self.names:
            raise StorageError(f"{source}: rename failed: no such file")
        self._change(NameChange(target, source, self.names[source]))
        _raise(failure)

    async def remove(self, path: str) -> None:
        """Remove a file, but not durably."""
        failure = await self.step("remove", path)
        self._change(NameChange(path, source=None, inode=None))
        _raise(failure)

    async def sync_directory(self, path: str) -> None:
        """Make the directory's changes durable, except those made while this call is in progress."""
        start = path + "/"
        begun = [change for change in self.name_changes if change.target.startswith(start)]
        failure = await self.step("sync directory", path)
        # A failing call may make only the first changes durable.
        begun = begun[: self.completed(len(begun), failure)]
        for change in begun:
            change_names(self.durable_names, change)
        self.name_changes = _without(self.name_changes, begun)
        _raise(failure)

    async def lock(self, path: str) -> SimLock:
        """Take an exclusive lock. Raises DataDirInUse if it is already held."""
        await self.step("lock", path)
        if path in self.locks:
            raise DataDirInUse(f"{path}: the directory is in use by process 1")
        if path not in self.names:
            self._change(NameChange(path, source=None, inode=Inode()))
        self.locks.add(path)
        return SimLock(self, path)

    async def nonce(self) -> bytes:
        """Return eight bytes that are determined by the disk's seed."""
        return self.random.randbytes(7) + b"\xa5"

    async def close(self) -> None:
        """Do nothing; there are no resources to release."""
        pass

    # Used by `SimFile`

    async def step(self, action: str, path: str, *, waits: bool = True) -> Failure | None:
        """Begin an I/O call: wait for its latency, record it, and raise any crash or error planned for it.

        If the call is to fail only after some or all of its effect, the failure is returned instead. The
        caller applies that effect and then raises it.
        """
        if waits:
            self.on_call(action, path)
            await asyncio.sleep(self.delay(action))
        if not self.fenced:  # ``fenced`` means that the disk has crashed
            assert action in WRITE_CALLS + READ_CALLS
            self.steps.append(f"{action} {path}")
            self.fenced = len(self.steps) == self.crash_at
        if self.fenced:
            raise DiskCrashed(f"{path}: {action} after the crash")
        self._raise_planned_error(action, path)
        if self.intercept is None or (failure := self.intercept(action, path)) is None:
            return None
        if failure.error is None:
            await asyncio.Event().wait()  # forever, since the member is about to crash
        self._count_failure(action)
        if failure.effect is FailedEffect.NONE or action in READ_CALLS:
            _raise(failure)
        return failure

    def _raise_planned_error(self, action: str, path: str) -> None:
        """Raise the error that ``no_space_at`` or ``fail_next`` has planned for this call, if any."""
        if len(self.steps) == self.no_space_at:
            self._count_failure(action)
            raise NoSpace(f"{path}: {action} failed: no space left on device")
        for fault in self._faults:
            failing_action, path_end, error = fault
            if failing_action == action and path.endswith(path_end):
                self._faults.remove(fault)  # each fails only one call
                self.has_failed = True
                self._count_failure(action)
                raise error

    def _count_failure(self, action: str) -> None:
        self.failed_calls.add(action)
        self.failures += 1

    def completed(self, count: int, failure: Failure | None) -> int:
        """Return how many of a call's ``count`` bytes, writes or names take effect."""
        if failure is None or failure.effect is FailedEffect.COMPLETE:
            return count
        return self.random.randrange(count) if count else 0

    def check_space(self, size: int) -> None:
        """Raise NoSpace unless ``size`` more bytes fit."""
        if self.capacity is not None and size > 0 and self._used() + size > self.capacity:
            self._count_failure("write")
            self.refusals += 1
            raise NoSpace("no room on the simulated disk")

    def _used(self) -> int:
        inodes = {id(inode): inode for inode in self.names.values()}
        return sum(len(inode.live) for inode in inodes.values())

    def _change(self, change: NameChange) -> None:
        change_names(self.names, change)
        self.name_changes.append(change)


class SimFile:
    """An open file on a ``SimDisk``."""

    def __init__(self, disk: SimDisk, path: str, inode: Inode) -> None:
        self._disk = disk
        self._path = path
        self._inode = inode
        self._failed = False
        self._closed = False
        self.syncs = 0

    async def size(self) -> int:
        """Return the file's size in bytes."""
        await self._step("size")
        return len(self._inode.live)

    async def read(self, offset: int, size: int) -> bytes:
        """Read up to ``size`` bytes at ``offset``."""
        await self._step("read")
        return bytes(self._inode.live[offset : offset + size])

    async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
        """Write ``data`` at ``offset``, and fsync if ``sync`` is set."""
        # As on the real disk, a write with fsync is one call, and the fsync accounts for its latency.
        failure = await self._step("write", waits=not sync)
        # A failing write may keep only a prefix of the data.
        data = data[: self._disk.completed(len(data), failure)]
        self._disk.check_space(max(0, offset + len(data) - len(self._inode.live)))
        self._inode.write(offset, data)
        _raise(failure)
        if sync:
            await self.sync()

    async def preallocate(self, size: int) -> None:
        """Extend the file with zeros to ``size`` bytes."""
        failure = await self._step("preallocate")
        missing = max(0, size - len(self._inode.live))
        self._disk.check_space(missing)
        # A failing call may add only some of the missing bytes; ``completed`` says how many.
        # Record the length even if no bytes are missing: it is not durable after a failed fsync.
        self._inode.write(size - missing, bytes(self._disk.completed(missing, failure)))
        _raise(failure)

    async def sync(self) -> None:
        """Make earlier writes durable, but not those made while this call is in progress."""
        begun = list(self._inode.pending)
        try:
            if (failure := await self._step("sync")) is not None:
                # A failing fsync may still make the first writes durable.
                self._inode.sync(begun[: self._disk.completed(len(begun), failure)])
                _raise(failure)
        except StorageError:
            if not self._disk.fenced:  # an I/O error, not a crash
                self._failed = True
                # After a failed fsync the kernel marks the pages clean and never writes them.
                self._inode.pending = _without(self._inode.pending, begun)
            raise
        self._inode.sync(begun)
        self.syncs += 1

    async def close(self) -> None:
        """Close the file. Any later use fails an assertion."""
        self._closed = True

    async def _step(self, action: str, *, waits: bool = True) -> Failure | None:
        assert not self._closed, f"{action} on closed file {self._path}"
        if self._failed:
            raise StorageError(f"{self._path}: {action} failed: an earlier sync of this file failed")
        return await self._disk.step(action, self._path, waits=waits)


class SimLock:
    """A lock on a ``SimDisk``. It does not survive a crash."""

    def __init__(self, disk: SimDisk, path: str) -> None:
        self._disk = disk
        self._path = path

    async def release(self) -> None:
        """Release the lock."""
        self._disk.locks.discard(self._path)


def _copy_inode(inode: Inode, copies: dict[int, Inode]) -> Inode:
    if id(inode) not in copies:
        copies[id(inode)] = Inode(bytearray(inode.live), bytearray(inode.durable), list(inode.pending))
    return copies[id(inode)]


def _copy_names(names: dict[str, Inode], copies: dict[int, Inode]) -> dict[str, Inode]:
    return {name: _copy_inode(inode, copies) for name, inode in names.items()}


def _survivors(changes: list[NameChange], outcome: PowerLoss, random: Random) -> list[NameChange]:
    """Draw the unsynced directory changes that a power loss keeps."""
    match outcome:
        case PowerLoss.NOTHING:
            return []
        case PowerLoss.ALL:
            return list(changes)
        case PowerLoss.PREFIX | PowerLoss.TORN:
            return changes[: random.randint(0, len(changes))]
        case PowerLoss.SECTORS:
            return [change for change in changes if random.random() < 0.5]


def _content_after(inode: Inode, outcome: PowerLoss, random: Random) -> bytearray:
    """Draw a file's content after a power loss: its durable bytes, and a part of its unsynced writes."""
    content = bytearray(inode.durable)
    sizes = [len(data) for _, data in inode.pending]
    # Both are drawn whatever the outcome, so that a seed keeps its meaning.
    whole_writes, torn_bytes = random.randint(0, len(sizes)), random.randint(0, sum(sizes))
    if outcome is PowerLoss.SECTORS:
        for offset, data in inode.pending:
            _write_some_sectors(content, offset, data, random)
        return content
    bytes_to_keep = {
        PowerLoss.NOTHING: 0,
        PowerLoss.PREFIX: sum(sizes[:whole_writes]),
        PowerLoss.TORN: torn_bytes,
        PowerLoss.ALL: sum(sizes),
    }[outcome]
    for offset, data in inode.pending:
        if kept := data[:bytes_to_keep]:
            overwrite(content, offset, kept)
            bytes_to_keep -= len(kept)
    return content


def _write_some_sectors(content: bytearray, offset: int, data: bytes, random: Random) -> None:
    """Apply a write to each of the sectors that it touches with probability one half."""
    end = offset + len(data)
    start = offset
    while start < end:
        next_sector = (start // SECTOR_BYTES + 1) * SECTOR_BYTES
        stop = min(end, next_sector)
        if random.random() < 0.5:
            overwrite(content, start, data[start - offset : stop - offset])
        start = stop
