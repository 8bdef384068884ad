"""Fixtures for the simulator's tests."""

from collections.abc import Iterator

import pytest

from tests.lab.sim.cluster import SimCluster


@pytest.fixture
def cluster() -> Iterator[SimCluster]:
    """A running cluster of three members with a leader."""
    one = SimCluster()
    one.leader()
    yield one
    one.close()
