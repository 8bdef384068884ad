"""Fixtures that run real systems."""

import pytest

from tests.client.conftest import name, urls_of
from tests.client.systems import SYSTEMS

__all__ = ["name", "urls_of"]


@pytest.fixture(params=[pytest.param(system, marks=pytest.mark.e2e) for system in SYSTEMS])
def urls(request, urls_of):
    """The client URLs of a running system."""
    return urls_of(request.param)
