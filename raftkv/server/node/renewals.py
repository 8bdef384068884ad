"""Batching of lease renewals: those that a follower forwards, and those of the leader's own clients.

An RPC, or a confirmation of leadership, costs far more than a renewal does. So the renewals of one iteration
of the event loop leave together, and while a batch is in flight, further ones wait for its end. A renewal
never joins a batch that has left: the leader must confirm its leadership after the renewal arrived (see
``tasks.lessor``).

A follower's batch is one attempt. Each renewal keeps its own deadline and retries in ``LeaderRpc``.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from raftkv.errors import NodeStopped

MAX_BATCH_LEASES = 500
"""Renewals per batch, a few milliseconds on the leader. A full batch leaves immediately."""

MAX_DELAY_SECONDS = 0.01
"""How long a batch waits for each one in flight. It then leaves anyway, so a stuck RPC holds up no other.

The wait grows because each RPC in flight takes one of the connections that the leader accepts.
"""

type SendBatch = Callable[[int, list[int], Callable[[], bool]], Awaitable[Sequence[int | None]]]
"""Sends renewals (leader, leases, whether a caller still waits), and returns one result for each lease."""


class _Batch(NamedTuple):
    leader: int
    leases: list[int]
    results: list[asyncio.Future[int | None]]
    timer: asyncio.Handle
    loop: asyncio.AbstractEventLoop

    def is_awaited(self) -> bool:
        return not all(future.done() for future in self.results)

    def fail(self, error: Exception) -> None:
        for future in self.results:
            if not future.done():
                future.set_exception(error)


class RenewalBatcher:
    """Collects renewals into batches, and passes each batch to ``send``."""

    def __init__(self, send: SendBatch) -> None:
        self._send = send
        self._open: _Batch | None = None
        self._in_flight: dict[asyncio.Task[None], _Batch] = {}

    def renew(self, leader: int, lease: int) -> Awaitable[int | None]:
        """Add a renewal to the next batch. Awaiting it gives the result or the error of ``send``."""
        if self._open is not None and self._open.leader != leader:
            self._flush()
        if self._open is None:
            loop = asyncio.get_running_loop()
            timer: asyncio.Handle
            if self._in_flight:
                ahead = sum(batch.leader == leader for batch in self._in_flight.values())
                timer = loop.call_later(MAX_DELAY_SECONDS * max(1, ahead), self._flush)
            else:
                timer = loop.call_soon(self._flush)
            self._open = _Batch(leader, [], [], timer, loop)
        result: asyncio.Future[int | None] = self._open.loop.create_future()
        self._open.leases.append(lease)
        self._open.results.append(result)
        if len(self._open.leases) == MAX_BATCH_LEASES:
            self._flush()
        return result

    def stop(self) -> None:
        """Fail all renewals with NodeStopped, and abandon their RPCs."""
        unsent, self._open = self._open, None
        if unsent is not None:
            unsent.timer.cancel()
            unsent.fail(NodeStopped("the member is stopping"))
        for task, batch in self._in_flight.items():
            batch.fail(NodeStopped("the member is stopping"))
            task.cancel()

    def _flush(self) -> None:
        batch, self._open = self._open, None
        if batch is not None:
            batch.timer.cancel()
            task = asyncio.create_task(self._run(batch), name="renewals")
            self._in_flight[task] = batch
            task.add_done_callback(self._on_done)

    async def _run(self, batch: _Batch) -> None:
        try:
            results = await self._send(batch.leader, batch.leases, batch.is_awaited)
        except Exception as error:  # noqa: BLE001 - it is raised in every caller
            batch.fail(error)
            return
        for future, result in zip(batch.results, results, strict=True):
            if not future.done():  # its caller may have been cancelled
                future.set_result(result)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        del self._in_flight[task]
        self._flush()
