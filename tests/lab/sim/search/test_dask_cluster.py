"""A campaign on Dask runs the user's code, whatever files the workers have."""

import os
import sys
from queue import SimpleQueue

import pytest
from distributed import Client, LocalCluster

from raftkv.errors import ConfigError
from raftkv.lab.cores.loader import core_named
from raftkv.lab.sim.search import dask_cluster
from raftkv.lab.sim.search.campaign import InlineExecutor, Job, WorkerRefused, run_seeds
from raftkv.lab.sim.search.dask_cluster import cluster_executor
from tests.lab.sim.search.options import FAST
from tests.lab.sim.twisted import STANDARD, marked

pytestmark = [pytest.mark.slow, pytest.mark.extra]

CORE = """
from raftkv.raft.core import Raft
{top}
class MyRaft(Raft):
    def is_durable(self, message):
        {inside}
        return IS_FAULTY or super().is_durable(message)
"""

LAYOUTS = {
    "one file": ("my_raft.py", {"my_raft.py": CORE.format(top="IS_FAULTY = ?", inside="")}),
    "a helper": (
        "my_raft.py",
        {"my_raft.py": CORE.format(top="from my_flag import *", inside=""), "my_flag.py": "IS_FAULTY = ?"},
    ),
    "a package with a late import": (
        "my_cores.mine",
        {
            "my_cores/mine.py": CORE.format(top="", inside="from .deep.flag import IS_FAULTY"),
            "my_cores/deep/__init__.py": "",
            "my_cores/deep/flag.py": "IS_FAULTY = ?",
        },
    ),
    "a computed import": (
        "my_raft.py",
        {
            "my_raft.py": CORE.format(top="IS_FAULTY = __import__('my_computed').IS_FAULTY", inside=""),
            "my_computed.py": "IS_FAULTY = ?",
        },
    ),
}


def write(directory, files, *, is_faulty):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text.replace("?", str(is_faulty)), encoding="utf-8")


def settle_in(directory):
    os.chdir(directory)
    sys.path.insert(0, directory)


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    """A cluster whose worker has a correct core under each of the user's names."""
    directory = tmp_path_factory.mktemp("worker")
    for _, files in LAYOUTS.values():
        write(directory, files, is_faulty=False)
    options = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
    with LocalCluster(n_workers=1, threads_per_worker=2, **options) as cluster:
        with Client(cluster, set_as_default=False) as client:
            client.run(settle_in, str(directory))
        yield cluster.scheduler_address


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    yield tmp_path
    core_named.cache_clear()
    for name in [one for one in sys.modules if one.startswith("my_")]:
        del sys.modules[name]


def checks(address, place):
    with cluster_executor(address) as (executor, in_flight):
        job = Job("core", core=f"{place}:MyRaft")
        return [one.check for one in run_seeds(job, iter(range(1)), executor, in_flight)]


@pytest.mark.parametrize("layout", list(LAYOUTS)[:-1])
def test_the_users_files_are_tested_as_they_are_now(address, home, layout):
    place, files = LAYOUTS[layout]
    write(home, files, is_faulty=True)
    if not place.endswith(".py"):  # a module must be importable, as with PYTHONPATH
        sys.path.append(str(home))
    [check] = checks(address, place)
    assert check.startswith("rule "), check
    write(home, files, is_faulty=False)
    assert checks(address, place) == [""]


def test_a_worker_checks_the_twist_of_an_answer(address, home):
    marked("terms_in_turn", home, STANDARD)
    assert checks(address, "ex14_cluster.py") == ["rule terms_in_turn"]


def test_a_file_that_was_not_sent_is_refused(address, home):
    place, files = LAYOUTS["a computed import"]
    write(home, files, is_faulty=True)
    with pytest.raises(WorkerRefused, match="imported its own my_computed"):
        checks(address, place)


def test_a_worker_with_another_raftkv_is_refused(address, monkeypatch, tmp_path):
    (tmp_path / "__init__.py").write_text("# edited", encoding="utf-8")
    with cluster_executor(address) as (executor, in_flight):
        monkeypatch.setattr(dask_cluster.raftkv, "__file__", str(tmp_path / "__init__.py"))
        dask_cluster.own_raftkv.cache_clear()
        try:
            with pytest.raises(WorkerRefused, match="a worker that has joined has raftkv"):
                list(run_seeds(FAST, iter(range(1)), executor, in_flight))
            with (
                pytest.raises(WorkerRefused, match=r"the worker tcp://.* has raftkv"),
                cluster_executor(address),
            ):
                pass
        finally:
            dask_cluster.own_raftkv.cache_clear()


def test_dask_gives_the_same_digests(address):
    here = {
        one.seed: one.digest for one in run_seeds(FAST, iter(range(4)), InlineExecutor(), 1, keep_going=True)
    }
    with cluster_executor(address) as (executor, in_flight):
        assert in_flight == 4
        results = run_seeds(FAST, iter(range(4)), executor, in_flight, keep_going=True)
        assert {one.seed: one.digest for one in results} == here


def test_a_campaign_says_that_its_last_worker_has_gone(monkeypatch):
    monkeypatch.setattr(dask_cluster, "POLL_SECONDS", 0.05)
    warnings = SimpleQueue()
    options = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0", "protocol": "tcp"}
    with (
        LocalCluster(n_workers=1, processes=False, **options) as cluster,
        cluster_executor(cluster.scheduler_address, warnings.put),
    ):
        assert warnings.empty()
        cluster.scale(0)
        assert "the last worker has gone" in warnings.get(timeout=60)


def test_unreachable_dask_scheduler_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.lab.sim.search.dask_cluster.DASK_CONNECT_SECONDS", 1)
    with (
        pytest.raises(ConfigError, match=r"--dask tcp://127\.0\.0\.1:1"),
        cluster_executor("tcp://127.0.0.1:1"),
    ):
        pass
