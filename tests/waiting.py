"""Waiting for a state that the code under test does not announce."""

import asyncio
from inspect import isawaitable

TIMEOUT_SECONDS = 60
"""Generous, because it only ends a test that has failed. It must not depend on the machine's speed."""

POLL_SECONDS = 0.002


async def until(condition):
    """Wait until a function, which may be async, returns a true value. Raises TimeoutError."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            result = condition()
            if isawaitable(result):
                result = await result
            if result:
                return
            await asyncio.sleep(POLL_SECONDS)
