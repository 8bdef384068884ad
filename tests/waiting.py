"""Waiting for a state that the code under test does not announce."""

import asyncio
from inspect import isawaitable

TIMEOUT_SECONDS = 60
"""Generous, because it only ends a test that has failed. It must not depend on the machine's speed."""

POLL_SECONDS = 0.002


async def until(condition, failure="the condition did not come true", *, poll_seconds=POLL_SECONDS):
    """Return the first true result of a function, which may be async, or raise TimeoutError(failure)."""
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS) as limit:
            while True:
                result = condition()
                if isawaitable(result):
                    result = await result
                if result:
                    return result
                await asyncio.sleep(poll_seconds)
    except TimeoutError as error:
        raise TimeoutError(failure) if limit.expired() else error from None
