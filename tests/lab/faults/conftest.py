import asyncio
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest

from raftkv.lab.sim.world.loop import SimLoop

Run = Callable[[Coroutine[Any, Any, Any]], Any]


@pytest.fixture
def run() -> Iterator[Run]:
    """Run a coroutine in virtual time, where waits are instant and durations exact."""
    loop = SimLoop()
    asyncio.set_event_loop(loop)
    yield loop.run_until_complete
    asyncio.set_event_loop(None)
    loop.close()
