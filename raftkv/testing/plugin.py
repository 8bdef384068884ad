"""The pytest fixtures. They work with any plugin for asynchronous tests or with none, and under pytest-xdist.

When a test with a cluster fails, its report includes the last lines that each member logged since it began.

Every run of pytest imports this module, in any project. So it imports raftkv only inside a fixture, and uses
nothing that pytest 7.2 with pluggy 1.0 lacks.
"""

from collections.abc import Generator, Iterator
from contextlib import closing
from typing import Any

import pytest

lazy from raftkv.server import EmbeddedMember
lazy from raftkv.testing.cluster import LocalCluster
lazy from raftkv.testing.fixture_cluster import FixtureCluster

MARKER = "raftkv_cluster"
CLUSTER_FIXTURES = ("raftkv_cluster", "raftkv_session_cluster")
SHOWN_LINES = 15

_SESSION_CLUSTER = pytest.StashKey["FixtureCluster"]()


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", f"{MARKER}(size=3, ...): arguments of the LocalCluster of a test")


@pytest.fixture
def raftkv_url() -> Iterator[str]:
    """Provide the URL of a new, empty store that serves etcd's gRPC and JSON APIs for one test."""
    with EmbeddedMember() as member:
        yield member.url


@pytest.fixture
def raftkv_cluster(request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """Run a private cluster for one test. The marker ``raftkv_cluster`` takes LocalCluster's arguments."""
    marker = request.node.get_closest_marker(MARKER)
    with closing(FixtureCluster(*marker.args, **marker.kwargs) if marker else FixtureCluster()) as cluster:
        cluster.open()
        yield cluster


@pytest.fixture(scope="session")
def raftkv_session_cluster(pytestconfig: pytest.Config) -> Iterator[LocalCluster]:
    """Run one three-member cluster for the whole session, or for each xdist worker. Nothing resets it."""
    with closing(FixtureCluster()) as cluster:
        cluster.open()
        pytestconfig.stash[_SESSION_CLUSTER] = cluster
        yield cluster
        del pytestconfig.stash[_SESSION_CLUSTER]


@pytest.fixture
def raftkv_shared_cluster(raftkv_session_cluster: LocalCluster) -> Iterator[LocalCluster]:
    """Provide the session's cluster without keys and leases, and undo the test's faults afterwards."""
    raftkv_session_cluster.blocking.reset()
    raftkv_session_cluster.blocking.clear()
    yield raftkv_session_cluster
    raftkv_session_cluster.blocking.reset()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Note where the logs of the session's cluster end, before the test's fixtures run."""
    if (cluster := item.config.stash.get(_SESSION_CLUSTER, None)) is not None:
        cluster.begin_test()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    """Add the members' last log lines from a failed test to its report."""
    outcome = yield
    if outcome.excinfo is not None:
        return
    report = outcome.get_result()
    if report.when != "call" or not report.failed:
        return
    fixtures = getattr(item, "funcargs", {})
    for name in CLUSTER_FIXTURES:
        cluster = fixtures.get(name)
        if cluster is None:
            continue
        if isinstance(cluster, FixtureCluster):
            logs = cluster.logs_of_test(SHOWN_LINES)
            report.sections += [(f"raftkv {member}", text) for member, text in logs.items() if text]
