"""``raftkv.testing``: clusters for users' tests, and their cleanup."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.client import NoAnswer
from raftkv.lab.cluster.processes import wait_until
from raftkv.testing import LocalCluster
from tests.test_docs import ROOT, blocks

SECONDS = 40

FAILS = """

@pytest.mark.raftkv_cluster(1)
def test_that_fails(raftkv_cluster):
    assert not raftkv_cluster.urls
"""

LEAVES_A_CLUSTER = """
import os, signal, sys
from raftkv.testing import LocalCluster

cluster = LocalCluster(1)
cluster.open()
print(cluster._watchdog.directory, *(process.pid for process in cluster._cluster.processes()), flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.e2e
def test_documented_fixture_works_in_an_external_test_suite(tmp_path: Path) -> None:
    example = blocks(ROOT / "docs" / "testing.md")[-1][1]
    assert "raftkv_cluster" in example
    (tmp_path / "test_mine.py").write_text(f"{example}{FAILS}")
    plugins = ["-p", "raftkv.testing.plugin", "-p", "pytest_asyncio.plugin"]
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            *plugins,
            "--strict-markers",
            "-p",
            "no:cacheprovider",
            "test_mine.py",
        ],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert "2 passed" in done.stdout, done.stdout
    assert "1 failed" in done.stdout
    assert "- raftkv n1 -" in done.stdout, "a failed test shows the members' logs"
    assert "n1: started as n1" in done.stdout


@pytest.mark.e2e
def test_members_are_stopped_after_the_test_process_is_killed() -> None:
    done = subprocess.run(
        [sys.executable, "-c", LEAVES_A_CLUSTER],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert done.returncode == -signal.SIGKILL, done.stderr
    directory, pid = done.stdout.split()
    assert wait_until(lambda: not Path(directory).exists() and not Path(f"/proc/{pid}").exists(), SECONDS)


@pytest.mark.e2e
async def test_paused_leader_is_replaced_and_isolated_one_serves_no_linearizable_read() -> None:
    async with LocalCluster(3) as cluster:
        first = await cluster.leader()
        await cluster.pause(first)
        second = await cluster.leader()
        assert second != first
        await cluster.resume(first)
        await cluster.wait_healthy()

        await cluster.partition(second)
        third = await cluster.leader()
        assert third != second
        async with cluster.client(third) as client:
            await client.put("k", "v")
        async with cluster.client(second, timeout=0.5) as client:
            assert await client.get("k", serializable=True) is None
            with pytest.raises(NoAnswer):
                await client.get("k")
        await cluster.heal()
        await cluster.wait_healthy()


@pytest.mark.e2e
async def test_cancelled_open_stops_the_members() -> None:
    cluster = LocalCluster(1)
    opening = asyncio.create_task(cluster.__aenter__())
    while cluster._cluster is None:
        await asyncio.sleep(0.01)
    opening.cancel()
    with pytest.raises(asyncio.CancelledError):
        await opening
    assert cluster._cluster is None
    assert cluster._watchdog is not None
    assert not cluster._watchdog.directory.exists()
