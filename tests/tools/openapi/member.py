"""A member of its own, for who sends it anything."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

from raftkv.testing import LocalCluster

T = TypeVar("T")


async def with_a_member(ask: Callable[[str], T]) -> T:
    """Return what ``ask`` returns for the URL of a member."""
    async with LocalCluster(1) as cluster:
        url = cluster.url("n1")
        return await asyncio.to_thread(ask, url)
