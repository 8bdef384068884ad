"""Fixtures for the simulator's tests."""

from collections.abc import Iterator

import pytest

from tests.lab.sim.stage import Stage


@pytest.fixture
def stage() -> Iterator[Stage]:
    """A running cluster of three members with a leader."""
    one = Stage()
    one.leader()
    yield one
    one.close()
