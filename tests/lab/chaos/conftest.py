"""Fixtures that run real systems."""

from tests.client.conftest import name, urls

__all__ = ["name", "urls"]
