"""Tasks of faults that go on until they are ended."""

import asyncio


async def cancel_and_wait(task: asyncio.Task[None]) -> None:
    """Cancel a task and wait for it. Raises its exception, a bug in the harness, if it had already failed."""
    task.cancel()
    await asyncio.wait({task})
    if not task.cancelled():
        task.result()
