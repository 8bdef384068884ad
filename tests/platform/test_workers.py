"""The number of usable cores, and the pool of workers."""

import multiprocessing
import os
import signal
import time
from concurrent.futures import BrokenExecutor

import pytest

from raftkv import platform
from raftkv.platform.workers import Pool

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("own", "files", "cores"),
    [
        (None, {}, 4),
        ("0::/", {"cpu.max": "max 100000"}, 4),
        ("0::/", {"cpu.max": "150000 100000"}, 2),
        ("0::/", {"cpu.max": "10000 100000"}, 1),
        ("0::/", {"cpu.max": "900000 100000"}, 4),
        ("0::/a/b", {"a/cpu.max": "200000 100000", "a/b/cpu.max": "300000 100000"}, 2),
        ("2:cpu,cpuacct:/docker/x", {"cpu/cpu.cfs_quota_us": "300000", "cpu/cpu.cfs_period_us": "100000"}, 3),
        ("2:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 4),
    ],
)
def test_usable_cores_respect_affinity_and_quotas(monkeypatch, tmp_path, own, files, cores):
    monkeypatch.setattr(os, "process_cpu_count", lambda: 4)
    monkeypatch.setattr(platform, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(platform, "CGROUP_ROOT", tmp_path)
    for name, text in (files | ({"own": own} if own else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert platform.usable_cores() == cores


def test_pool_returns_values_and_errors_and_notices_a_dead_worker():
    with Pool(1) as pool:
        assert pool.submit(int, "11", base=2).result() == 3
        assert isinstance(pool.submit(int, "x").exception(), ValueError)
        assert isinstance(pool.submit(os._exit, 1).exception(), BrokenExecutor)


def test_a_starting_worker_survives_ctrl_c_and_a_busy_one_ends_with_the_pool(capfd):
    others = set(multiprocessing.active_children())
    with Pool(1) as pool:
        first = pool.submit(os.getpid)
        (worker,) = set(multiprocessing.active_children()) - others
        os.kill(worker.pid, signal.SIGINT)
        assert first.result() == worker.pid
        endless = [pool.submit(time.sleep, 10**6) for _ in range(2)]
    assert all(future.done() for future in endless)
    assert not worker.is_alive()
    assert capfd.readouterr().err == ""
