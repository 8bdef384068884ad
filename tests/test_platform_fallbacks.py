"""Fallbacks of the member, the command line and the grader. Each test removes a feature of the platform."""

import builtins
import errno
import fcntl
import os
import resource
import socket
import subprocess
import sys
from types import SimpleNamespace

import psutil
import pytest

from raftkv.classroom.grading import supervisor as outside
from raftkv.classroom.script import Broken
from raftkv.cli import shell
from raftkv.cli.admin import snapshot
from raftkv.errors import StorageError
from raftkv.platform import limits as process_limits
from raftkv.platform.processes import Process, wait_until
from raftkv.server.api.ops import metrics
from raftkv.server.peer import sender as outgoing
from raftkv.server.storage.disk import FileDisk
from tests.server.peer import test_transport

pytestmark = pytest.mark.slow


def failing(number):
    def fail(*arguments, **options):
        raise OSError(number, os.strerror(number))

    return fail


@pytest.fixture
async def file(tmp_path):
    disk = FileDisk()
    file = await disk.create(str(tmp_path / "file"))
    yield file
    await file.close()
    await disk.close()


@pytest.fixture
def fsyncs(monkeypatch):
    calls = []
    monkeypatch.setattr(os, "fsync", calls.append)
    return calls


@pytest.mark.parametrize("number", [errno.EOPNOTSUPP, errno.EINVAL])
async def test_zeros_are_written_where_the_file_system_has_no_fallocate(number, file, monkeypatch):
    monkeypatch.setattr(os, "posix_fallocate", failing(number))
    await file.preallocate(5000)
    assert await file.read(0, 6000) == bytes(5000)


async def test_fsync_replaces_a_missing_fdatasync(file, fsyncs, monkeypatch):
    monkeypatch.delattr(os, "fdatasync")
    await file.write(0, b"data", sync=True)
    assert len(fsyncs) == 1


async def test_fsync_replaces_a_full_sync_only_if_that_is_unsupported(file, fsyncs, monkeypatch):
    full_syncs = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, command: full_syncs.append(command))
    await file.write(0, b"data", sync=True)
    assert (full_syncs, len(fsyncs)) == ([51], 0)
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.ENOTSUP))
    await file.write(0, b"data", sync=True)
    assert len(fsyncs) == 1
    monkeypatch.setattr(fcntl, "fcntl", failing(errno.EIO))
    with pytest.raises(StorageError):
        await file.write(0, b"data", sync=True)
    assert len(fsyncs) == 1


def test_the_open_file_limit_is_raised_as_far_as_the_system_allows(monkeypatch):
    limits = [(256, resource.RLIM_INFINITY)]

    def setrlimit(limit, values):
        if values[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(values)

    monkeypatch.setattr(resource, "getrlimit", lambda limit: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    process_limits.raise_open_file_limit()
    assert limits[-1] == (8192, resource.RLIM_INFINITY)


def test_process_metrics_omit_what_the_system_hides(monkeypatch):
    count = len(list(metrics.process_metrics()))
    monkeypatch.setattr(psutil.Process, "create_time", failing(errno.ENOENT))
    assert len(list(metrics.process_metrics())) == count - 1
    monkeypatch.setattr(psutil, "Process", failing(errno.ENOENT))
    assert len(list(metrics.process_metrics())) == count - 5


async def test_peers_connect_when_the_kernel_refuses_tcp_user_timeout(monkeypatch):
    monkeypatch.setattr(outgoing, "_TCP_USER_TIMEOUT", 9999)  # no such option
    await test_transport.test_three_members_deliver_to_each_other_in_order()


def test_a_backup_is_saved_without_hard_links_and_replaces_nothing(monkeypatch, tmp_path):
    monkeypatch.setattr(os, "link", failing(errno.EPERM))
    draft, target = tmp_path / "draft", tmp_path / "backup"
    draft.write_text("first")
    snapshot._publish(draft, target)
    draft.write_text("second")
    with pytest.raises(FileExistsError):
        snapshot._publish(draft, target)
    assert target.read_text() == "first"


def test_the_shell_reads_lines_without_readline(monkeypatch):
    lines = ["get a", "get b"]

    def read_line(prompt):
        if not lines:
            raise EOFError
        return lines.pop(0)

    monkeypatch.setitem(sys.modules, "readline", None)
    monkeypatch.setattr(builtins, "input", read_line)
    assert list(shell._prompt_lines(None, None)) == ["get a", "get b"]


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("while True: pass", "computes for more than"),
        ("input()", "is blocked for more than"),
        ("memory = b'x' * (80 << 20); print(flush=True); input()", "too much memory"),
    ],
)
def test_the_grader_stops_a_submission_whose_state_is_not_reported(code, reason, monkeypatch):
    monkeypatch.setattr(outside, "usage", lambda pid: process_limits.usage(pid)._replace(is_asleep=None))
    monkeypatch.setattr(outside, "MEMORY_BYTES", 60 << 20)
    pipe = subprocess.PIPE
    code = code if "print" in code else f"print(flush=True)\n{code}"
    control, launcher = socket.socketpair()
    with control, launcher, subprocess.Popen([sys.executable, "-c", code], stdin=pipe, stdout=pipe) as child:
        try:
            child.stdout.readline()
            with outside.Sandbox(SimpleNamespace(control=control)) as sandbox:
                sandbox._pid, sandbox._seconds = child.pid, 1.0
                with pytest.raises(Broken, match=reason):
                    sandbox._wait(child.stdout.fileno(), outside.selectors.EVENT_READ)
        finally:
            child.kill()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows such a process as a zombie")
def test_a_process_is_alive_until_its_last_thread_has_exited():
    """After SIGKILL that takes a moment, during which its ports are still open."""
    code = (
        "import ctypes, threading, time; threading.Thread(target=time.sleep, args=(60,)).start(); "
        "ctypes.CDLL(None).pthread_exit(0)"
    )
    command = (sys.executable, "-c", code)
    with subprocess.Popen(command) as child:
        try:
            process = Process.of(child.pid)._replace(command=command)
            assert wait_until(lambda: psutil.Process(child.pid).status() == psutil.STATUS_ZOMBIE, 30)
            assert process.is_alive()
        finally:
            child.kill()
    assert process.wait_gone(30)
