"""Fallbacks for Pythons and systems that lack a feature. Each test removes the feature."""

import errno
import json
import os
import resource
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace

import psutil
import pytest

from raftkv.client import http
from raftkv.lab.cluster import LocalCluster, free_ports, ports
from raftkv.platform import processes, signals
from raftkv.platform.processes import wait_until
from raftkv.server.service import maintenance
from tests import guardian
from tests.cli.command import SECONDS, environment

pytestmark = pytest.mark.slow

REPORT = """
import json, os, signal, time
open_files = []
for descriptor in range(256):
    try:
        os.fstat(descriptor)
        open_files.append(descriptor)
    except OSError:
        pass
print(json.dumps({
    "leads a session": os.getsid(0) == os.getpid(),
    "open files": open_files,
    "blocked signals": list(signal.pthread_sigmask(signal.SIG_BLOCK, [])),
    "SIGQUIT is ignored": signal.getsignal(signal.SIGQUIT) == signal.SIG_IGN,
    "variable": os.environ["NAME"],
}), flush=True)
time.sleep(120)
"""


def remove_setsid(monkeypatch, tmp_path):
    posix_spawn = os.posix_spawn

    def without_setsid(*arguments, setsid=False, **options):
        if setsid:
            raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
        return posix_spawn(*arguments, **options)

    monkeypatch.setattr(os, "posix_spawn", without_setsid)


def remove_proc(monkeypatch, tmp_path):
    monkeypatch.setattr(processes, "_PROC", tmp_path / "missing")


def remove_dev_fd(monkeypatch, tmp_path):
    listdir = os.listdir
    monkeypatch.setattr(
        os, "listdir", lambda path: listdir(tmp_path / "missing" if path == "/dev/fd" else path)
    )


REMOVALS = (remove_setsid, remove_proc, remove_dev_fd)


@pytest.mark.parametrize("remove", REMOVALS)
def test_a_process_is_detached_paused_and_killed(remove, monkeypatch, tmp_path):
    remove(monkeypatch, tmp_path)
    log = tmp_path / "log"
    before = signal.signal(signal.SIGQUIT, signal.SIG_IGN)
    try:
        with (tmp_path / "lock").open("w") as lock, signals.uninterrupted():
            os.set_inheritable(lock.fileno(), True)
            process = processes.start([sys.executable, "-c", REPORT], log, {"NAME": "value"})
    finally:
        signal.signal(signal.SIGQUIT, before)
    try:
        assert process.is_alive()
        assert wait_until(lambda: log.read_text().endswith("\n"), SECONDS)
        assert json.loads(log.read_text()) == {
            "leads a session": True,
            "open files": [0, 1, 2],
            "blocked signals": [],
            "SIGQUIT is ignored": False,
            "variable": "value",
        }
        assert 0 <= process.uptime() < 120
        assert not process._replace(started="another process").kill()
        assert process.pause()
        assert wait_until(process.is_stopped, SECONDS)
    finally:
        assert process.kill()
    assert process.wait_gone(SECONDS)
    assert not process.kill()


def test_a_missing_program_raises_the_same_error_without_setsid(monkeypatch, tmp_path):
    remove_setsid(monkeypatch, tmp_path)
    with pytest.raises(FileNotFoundError, match="no-such-program"):
        processes.start([str(tmp_path / "no-such-program")], tmp_path / "log", {})


def test_without_the_table_of_all_sockets_each_process_is_asked_for_its_ports(monkeypatch):
    def denied(kind):
        raise psutil.AccessDenied

    monkeypatch.setattr(psutil, "net_connections", denied)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert ports.owner(listener.getsockname()[1]).startswith(f"pid {os.getpid()} (")


@pytest.mark.e2e
def test_a_local_cluster_runs_without_any_of_these_features(monkeypatch, tmp_path):
    for remove in REMOVALS:
        remove(monkeypatch, tmp_path)
    cluster = LocalCluster.open_or_create(tmp_path / "cluster", 1, free_ports(2))
    try:
        assert cluster.up(SECONDS) == ["n1"]
        assert cluster.kill("n1") is not None
        assert cluster.restart("n1", SECONDS)
    finally:
        stopped = cluster.down()
    assert stopped == ["n1"]
    assert [process.pid for process in cluster.processes()] == [None]


def test_the_test_suite_ends_its_processes_without_pidfd(monkeypatch, tmp_path):
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    command = [sys.executable, "-c", "print(flush=True); input()"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env={"MARK": "mine"}) as child:
        child.stdout.readline()
        assert not guardian.end(child.pid, b"MARK=another")
        assert guardian.end(child.pid, b"MARK=mine")
        assert child.wait(SECONDS) == -signal.SIGKILL


def test_keepalive_is_enabled_when_the_kernel_refuses_its_tuning():
    class Socket(socket.socket):
        def setsockopt(self, level, option, value):
            if level == socket.IPPROTO_TCP:
                raise OSError(errno.ENOPROTOOPT, "protocol not available")
            super().setsockopt(level, option, value)

    with Socket() as connection:
        transport = SimpleNamespace(get_extra_info=lambda name: connection)
        http._keep_alive(SimpleNamespace(connection=SimpleNamespace(transport=transport)))
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


def run_python(code):
    command = [sys.executable, "-c", code]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_member_does_not_need_ctypes():
    code = f"""
import sys
sys.modules["_ctypes"] = None
import raftkv.server.main, {maintenance.__name__} as maintenance
maintenance.release_memory()
print("ctypes" in sys.modules)
"""
    assert run_python(code) == "False\n"


SANDBOX = """
import json, os, resource
from raftkv.classroom.grading import sandbox

GIB = 1 << 30
real_setrlimit, write = resource.setrlimit, os.write
def setrlimit(limit, values):
    if {refused}:
        raise ValueError("current limit exceeds maximum limit")
    real_setrlimit(limit, values)
resource.setrlimit = setrlimit
sandbox.confinement.restrict_system_calls = lambda: None  # seccomp would forbid reading the limits
sandbox.limits.address_space = lambda: 0
{before}
sandbox.lock(print)
names = "AS", "DATA", "CPU", "NOFILE"
write(1, json.dumps([resource.getrlimit(getattr(resource, "RLIMIT_" + name))[1] for name in names]).encode())
"""
MIB = 1 << 20
UNLIMITED = resource.RLIM_INFINITY


@pytest.mark.parametrize(
    ("refused", "before", "address_space", "data", "cpu"),
    [
        ("False", "", 400 * MIB, UNLIMITED, 60),
        ("False", "real_setrlimit(resource.RLIMIT_CPU, (30, 30))", 400 * MIB, UNLIMITED, 30),
        (
            "limit == resource.RLIMIT_AS and 0 <= values[0] < 390 * GIB",
            "",
            (390 * 1024 + 400) * MIB,
            UNLIMITED,
            60,
        ),
        ("limit == resource.RLIMIT_AS", "", UNLIMITED, 400 * MIB, 60),
        ("limit in (resource.RLIMIT_AS, resource.RLIMIT_DATA)", "", UNLIMITED, UNLIMITED, 60),
    ],
    ids=["Linux", "lower hard limit", "macOS", "no RLIMIT_AS", "no memory limit"],
)
def test_the_grader_sets_the_limits_that_the_system_accepts(refused, before, address_space, data, cpu):
    limits = json.loads(run_python(SANDBOX.format(refused=refused, before=before)).splitlines()[0])
    assert limits == [address_space, data, cpu, 0]


def test_a_reused_pid_is_not_recognized_whatever_the_hash_of_psutil_is(monkeypatch, tmp_path):
    remove_proc(monkeypatch, tmp_path)
    monkeypatch.setattr(psutil.Process, "__hash__", lambda self: hash(self.pid))  # as from psutil 8 on
    recorded = processes.Process.of(os.getpid(), processes.new_mark())
    assert recorded.is_alive()
    monkeypatch.setattr(psutil.Process, "create_time", lambda self: 1.0)
    assert not recorded.is_alive()


def test_a_process_whose_start_time_has_shifted_is_recognized_by_its_mark(monkeypatch, tmp_path):
    remove_proc(monkeypatch, tmp_path)
    process = processes.start([sys.executable, "-c", REPORT], tmp_path / "log", {})
    try:
        assert wait_until(process._replace(started="created at 1.000000").is_alive, SECONDS)
    finally:
        process.kill()
