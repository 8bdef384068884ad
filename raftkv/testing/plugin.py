"""The pytest fixture ``raftkv_cluster``: a running ``LocalCluster`` for one test.

It works with any plugin for asynchronous tests, or with none. A test configures its cluster with a marker
that takes the arguments of ``LocalCluster``::

    @pytest.mark.raftkv_cluster(1, flags=["--max-txn-ops", "10"])
    async def test_mine(raftkv_cluster): ...

When such a test fails, the report includes the last lines of each member's log.
"""

from collections.abc import Generator, Iterator

import pytest

from raftkv.testing.cluster import LocalCluster

FIXTURE = "raftkv_cluster"
SHOWN_LINES = 15


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", f"{FIXTURE}(size=3, ...): arguments of the LocalCluster of a test")


@pytest.fixture
def raftkv_cluster(request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """Run a private cluster of three raftkv members for one test."""
    marker = request.node.get_closest_marker(FIXTURE)
    cluster = LocalCluster(*marker.args, **marker.kwargs) if marker else LocalCluster()
    cluster.open()
    try:
        yield cluster
    finally:
        cluster.close()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the members' last log lines to the report of a failed test."""
    report = yield
    cluster = getattr(item, "funcargs", {}).get(FIXTURE)
    if report.when == "call" and report.failed and isinstance(cluster, LocalCluster):
        report.sections += [(f"raftkv {name}", cluster.log(name, SHOWN_LINES)) for name in cluster.names]
    return report
