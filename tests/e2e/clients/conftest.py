"""Fixtures that run third-party gRPC clients against three members of raftkv.

``--long`` also runs them against etcd, which validates the tests.
"""

from collections.abc import Iterator
from itertools import count

import pytest

from tests.e2e.kubernetes import PROGRESS, SYSTEMS

_numbers = count()


@pytest.fixture(scope="package", params=["raftkv", pytest.param("etcd", marks=pytest.mark.long)])
def urls(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The client URLs of a system that all tests here share; ``name`` keeps their keys apart."""
    with SYSTEMS[request.param](tmp_path_factory.mktemp(request.param), *PROGRESS) as urls:
        yield urls


@pytest.fixture
def name() -> bytes:
    """A key prefix that is unique to the test."""
    return b"test-%d/" % next(_numbers)
