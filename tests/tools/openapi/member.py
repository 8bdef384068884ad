"""A temporary member to send generated requests to."""

import asyncio
from collections.abc import Callable

from raftkv.testing import LocalCluster


async def with_a_member[T](ask: Callable[[str], T]) -> T:
    """Start a member, call ``ask`` with its URL in a thread, and return the result."""
    async with LocalCluster(1) as cluster:
        url = cluster.url("n1")
        return await asyncio.to_thread(ask, url)
