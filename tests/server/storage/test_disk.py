"""The ``Disk`` interface on the real and the simulated disk, and system call failures on the real one."""

import asyncio
import errno
import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftkv.errors import DataDirInUse, NoSpace, StorageError
from raftkv.lab.sim.world.disk import PowerLoss, SimDisk
from raftkv.server.storage import disk as disk_module
from raftkv.server.storage.disk import (
    FAST_SYNC_SECONDS,
    MAX_INLINE_BYTES,
    WARM_UP_WRITES,
    Disk,
    File,
    FileDisk,
    Lock,
    ReadOnlyDisk,
)
from tests.server.storage.logs import FIRST_MODEL, append, create, held, reopen

pytestmark = pytest.mark.quick

REAL: Disk = FileDisk.__new__(FileDisk)
SIMULATED: Disk = SimDisk()
"""Both implement the protocol; mypy checks these assignments."""


async def new_file(disk: Disk, path: str = "dir/file") -> File:
    await disk.make_directories("dir")
    return await disk.create(path)


async def test_written_data_can_be_read(disk: Disk) -> None:
    file = await new_file(disk)
    await file.write(0, b"hello world", sync=True)
    await file.write(6, b"there", sync=False)
    await file.sync()
    assert await file.read(0, 100) == b"hello there"
    assert await file.read(6, 3) == b"the"
    assert await file.read(50, 3) == b""
    assert await file.size() == 11
    await file.close()


async def test_write_past_the_end_leaves_zeros(disk: Disk) -> None:
    file = await new_file(disk)
    await file.write(4, b"x", sync=True)
    assert await file.read(0, 9) == b"\0\0\0\0x"
    await file.close()


async def test_preallocate_adds_zeros_and_keeps_existing_data(disk: Disk) -> None:
    file = await new_file(disk)
    await file.write(0, b"abc", sync=False)
    await file.preallocate(3_000_000)
    await file.preallocate(10)
    assert await file.size() == 3_000_000
    assert await file.read(0, 5) == b"abc\0\0"
    assert await file.read(2_999_998, 10) == b"\0\0"
    await file.close()


async def test_create_truncates_and_open_does_not(disk: Disk) -> None:
    file = await new_file(disk)
    await file.write(0, b"abc", sync=True)
    await file.close()
    file = await disk.open("dir/file")
    assert await file.size() == 3
    await file.close()
    file = await disk.create("dir/file")
    assert await file.size() == 0
    await file.close()
    with pytest.raises(StorageError):
        await disk.open("dir/other")


async def test_list_rename_and_remove(disk: Disk) -> None:
    for name in ("b", "a", "c"):
        file = await new_file(disk, f"dir/{name}")
        await file.write(0, name.encode(), sync=True)
        await file.close()
    await disk.rename("dir/c", "dir/a")
    await disk.sync_directory("dir")
    assert await disk.list("dir") == ["a", "b"]
    file = await disk.open("dir/a")
    assert await file.read(0, 9) == b"c"
    await file.close()
    await disk.remove("dir/a")
    await disk.remove("dir/a")
    assert await disk.list("dir") == ["b"]
    assert await disk.list("nowhere") == []
    with pytest.raises(StorageError):
        await disk.rename("dir/a", "dir/x")


async def test_lock_is_exclusive_until_released(disk: Disk) -> None:
    await disk.make_directories("dir")
    lock: Lock = await disk.lock("dir/lock")
    with pytest.raises(DataDirInUse, match="in use by process"):
        await disk.lock("dir/lock")
    await lock.release()
    await lock.release()
    await (await disk.lock("dir/lock")).release()


async def test_a_file_may_be_closed_again(disk: Disk) -> None:
    file = await new_file(disk)
    await file.close()
    await file.close()


async def test_nonces_differ(disk: Disk) -> None:
    nonces = [await disk.nonce() for _ in range(8)]
    assert len(set(nonces)) == 8
    assert {len(nonce) for nonce in nonces} == {8}


@pytest.fixture
async def real(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FileDisk]:
    """The real disk alone, for faults of the system calls."""
    monkeypatch.chdir(tmp_path)
    disk = FileDisk()
    yield disk
    await disk.close()


def failing(number: int) -> object:
    def fail(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    return fail


def modes_below(directory: Path) -> dict[str, int]:
    return {str(path): path.stat().st_mode & 0o777 for path in directory.rglob("*")}


async def test_files_and_directories_are_private_to_the_owner(real: FileDisk) -> None:
    await real.make_directories("dir/deeper")
    await (await real.create("dir/file")).close()
    await (await real.lock("dir/lock")).release()
    assert modes_below(Path()) == {
        "dir": 0o700,
        "dir/deeper": 0o700,
        "dir/file": 0o600,
        "dir/lock": 0o600,
    }


def start_holder(program: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE)


async def test_lock_error_names_the_holder_and_the_lock_ends_with_its_process(real: FileDisk) -> None:
    program = "import fcntl,os,sys;f=open('lock','w');fcntl.flock(f,fcntl.LOCK_EX);"
    program += "f.write(str(os.getpid()));f.flush();print('held',flush=True);sys.stdin.read()"
    with start_holder(program) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(DataDirInUse, match=f"in use by process {holder.pid}$"):
            await real.lock("lock")
        assert disk_module.lock_holder("lock") == holder.pid
        holder.kill()
        os.waitid(os.P_PID, holder.pid, os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222 - it was killed
        if sys.platform == "linux":
            assert disk_module.lock_holder("lock") is None, "a zombie does not hold the lock"
        holder.wait()
        assert disk_module.lock_holder("lock") is None
    await (await real.lock("lock")).release()


@pytest.mark.parametrize("content", [None, "", "no number"])
def test_lock_file_without_a_pid_has_no_holder(tmp_path: Path, content: str | None) -> None:
    path = tmp_path / "lock"
    if content is not None:
        path.write_text(content, "ascii")
    assert disk_module.lock_holder(str(path)) is None


async def test_a_disk_that_is_not_writable_opens_files_for_reading_only(real: FileDisk) -> None:
    file = await real.create("file")
    await file.write(0, b"abc", sync=True)
    await file.close()
    disk = ReadOnlyDisk()
    file = await disk.open("file")
    assert await file.read(0, 9) == b"abc"
    with pytest.raises(StorageError):
        await file.write(0, b"x", sync=False)
    await file.close()
    await disk.aclose()


async def test_after_a_failed_sync_every_call_on_the_file_fails(
    real: FileDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = await real.create("file")
    monkeypatch.setattr(os, "fdatasync", failing(errno.EIO))
    with pytest.raises(StorageError, match="file: write failed: Input/output error"):
        await file.write(0, b"abc", sync=True)
    monkeypatch.undo()
    for call in (file.sync(), file.read(0, 1), file.write(0, b"", sync=False), file.size()):
        with pytest.raises(StorageError, match="an earlier sync of this file failed"):
            await call
    await file.close()


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
async def test_full_disk_or_quota_raises_no_space(
    real: FileDisk, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    file = await real.create("file")
    monkeypatch.setattr(os, "posix_fallocate", failing(number))
    with pytest.raises(NoSpace):
        await file.preallocate(100)
    await file.close()


async def test_short_write_is_completed(real: FileDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, offset: pwrite(descriptor, data[:3], offset))
    file = await real.create("file")
    await file.write(2, b"0123456789", sync=True)
    assert await file.read(0, 20) == b"\0\x000123456789"
    await file.close()


async def test_without_fallocate_zeros_are_written(real: FileDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "posix_fallocate")
    file = await real.create("file")
    await file.write(0, b"abc", sync=False)
    await file.preallocate(2_500_000)
    assert await file.size() == 2_500_000
    assert await file.read(0, 4) == b"abc\0"
    await file.close()
    wal = await create(real)
    await wal.save([append(2)])
    await wal.close()
    assert held(await reopen(real)) == FIRST_MODEL.after([append(2)])


def descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


async def test_a_cancelled_open_leaks_no_descriptor(real: FileDisk) -> None:
    await (await real.create("file")).close()
    before = descriptors()
    for _ in range(20):
        opening = asyncio.create_task(real.open("file"))
        await asyncio.sleep(0)
        opening.cancel()
        await asyncio.wait([opening])
        if not opening.cancelled():  # the worker thread was done before the task began to wait
            await opening.result().close()
    await real.list(".")
    assert descriptors() == before


async def test_existing_directory_is_made_durable_too(
    real: FileDisk, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A process killed between mkdir and fsync leaves such a directory."""
    await real.make_directories("dir/deeper")
    synced: list[str] = []
    monkeypatch.setattr("raftkv.platform.files.sync_directory", synced.append)
    await real.make_directories("dir/deeper")
    assert synced[:2] == [str(tmp_path / "dir"), str(tmp_path)]


async def test_mkdir_error_names_the_directory(real: FileDisk) -> None:
    await (await real.create("file")).close()
    with pytest.raises(StorageError, match="file/deeper"):
        await real.make_directories("file/deeper")


async def test_simulated_fsync_covers_only_data_written_before_it_started() -> None:
    disk = SimDisk()
    disk.delay = lambda action: 0.01 if action.startswith("sync") else 0.0
    file = await disk.create("dir/file")
    await disk.sync_directory("dir")
    await file.write(0, b"first", sync=False)
    syncing = asyncio.create_task(file.sync())
    await asyncio.sleep(0)
    await file.write(5, b"later", sync=False)
    await syncing
    assert bytes(disk.power_loss(PowerLoss.NOTHING).content("dir/file")) == b"first"
    await file.sync()
    assert bytes(disk.power_loss(PowerLoss.NOTHING).content("dir/file")) == b"firstlater"
    syncing = asyncio.create_task(disk.sync_directory("dir"))
    await asyncio.sleep(0)
    await disk.create("dir/other")
    await syncing
    assert list(disk.power_loss(PowerLoss.NOTHING).names) == ["dir/file"]
    await disk.sync_directory("dir")
    assert list(disk.power_loss(PowerLoss.NOTHING).names) == ["dir/file", "dir/other"]


class Stopwatch:
    """A clock that advances only during a synced write, by ``took`` seconds."""

    def __init__(self) -> None:
        self.took = FAST_SYNC_SECONDS / 2
        self._readings = 0

    def __call__(self) -> float:
        self._readings += 1
        return self._readings // 2 * self.took


async def test_synced_writes_run_inline_only_on_a_fast_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads: list[bool] = []
    sync = os.fdatasync

    def noted(descriptor: int) -> None:
        threads.append(threading.current_thread() is threading.main_thread())
        sync(descriptor)

    monkeypatch.setattr(os, "fdatasync", noted)
    watch = Stopwatch()
    disk = FileDisk(stopwatch=watch)
    file = await disk.create(str(tmp_path / "file"))
    for _ in range(WARM_UP_WRITES + 2):
        await file.write(0, b"x", sync=True)
    assert threads[:8] == [False] * 8, "a new disk is assumed to be slow"
    assert threads[WARM_UP_WRITES:] == [True] * 2
    watch.took = 2 * FAST_SYNC_SECONDS
    await file.write(0, b"x", sync=True)
    watch.took = FAST_SYNC_SECONDS / 2
    threads.clear()
    await file.write(0, b"x", sync=True)
    assert threads == [True], "one slow write does not make a slow disk"
    watch.took = 1000 * FAST_SYNC_SECONDS
    await file.write(0, b"x", sync=True)
    threads.clear()
    await file.write(0, b"x", sync=True)
    assert threads == [False], "a stall does"
    for _ in range(8):
        await file.write(0, b"x", sync=True)
    assert threads == [False] * 9, "it takes several fast writes to recover"
    await file.close()
    await disk.close()


async def test_inline_write_does_not_overtake_the_worker(tmp_path: Path) -> None:
    disk = FileDisk(stopwatch=lambda: 0.0)
    path = str(tmp_path / "file")
    file = await disk.create(path)
    for _ in range(WARM_UP_WRITES):
        await file.write(0, b"-", sync=True)
    before = asyncio.create_task(file.write(0, b"before", sync=False))
    await asyncio.sleep(0)
    await file.write(0, b"after!", sync=True)
    await before
    assert Path(path).read_bytes() == b"after!"
    await file.close()
    await disk.close()


async def test_large_write_runs_on_the_worker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    threads: list[bool] = []
    write = os.pwrite

    def noted(descriptor: int, data: bytes, offset: int) -> int:
        threads.append(threading.current_thread() is threading.main_thread())
        return write(descriptor, data, offset)

    disk = FileDisk(stopwatch=lambda: 0.0)
    file = await disk.create(str(tmp_path / "file"))
    for _ in range(WARM_UP_WRITES):
        await file.write(0, b"x", sync=True)
    monkeypatch.setattr(os, "pwrite", noted)
    await file.write(0, b"x" * MAX_INLINE_BYTES, sync=True)
    await file.write(0, b"x" * (MAX_INLINE_BYTES + 1), sync=True)
    assert threads == [True, False]
    await file.close()
    await disk.close()


@pytest.mark.parametrize(("durable", "syncs"), [(True, 2), (False, 0)])
async def test_a_disk_that_is_not_durable_writes_without_syncing(tmp_path, durable, syncs):
    disk = FileDisk(durable=durable)
    file = await disk.create(str(tmp_path / "file"))
    await file.write(0, b"data", sync=True)
    await file.sync()
    await file.close()
    await disk.close()
    assert (file.syncs, (tmp_path / "file").read_bytes()) == (syncs, b"data")
