"""Distributed locks, and the acquisition logic that elections share with them.

Both are held for as long as a lease lives. An attempt with an unknown outcome (for example, the member that
was waiting on the client's behalf crashed) is never retried with the same lease: when that member notices, it
deletes the lease's key, on which the second attempt might by then rely. Instead the lease is revoked, which
makes the first attempt harmless, and the next attempt gets a new lease.
"""

import asyncio
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Generic, TypeVar

from raftkv.client import compare
from raftkv.client.errors import LeaseLost, LeaseNotFound, NoAnswer, OutcomeUnknown, Refused, WrongAnswer
from raftkv.client.http import Http
from raftkv.client.lease import Lease, Leases
from raftkv.client.retry import backoff, is_transient
from raftkv.errors import RaftKvError
from raftkv.schema.kv import Compare
from raftkv.schema.lock import LockRequest, LockResponse


class Held:
    """An acquired lock or leadership. It is represented by ``key``, which is deleted when ``lease`` ends."""

    def __init__(self, lease: Lease, key: bytes) -> None:
        self.lease = lease
        self.key = key

    @property
    def lost(self) -> asyncio.Event:
        """Set as soon as the lease may have ended, so that another client may be the holder."""
        return self.lease.lost

    def is_held(self) -> Compare:
        """Return a transaction condition that is true only while this is still held."""
        return compare.exists(self.key)

    async def release(self) -> None:
        """Release it now or, if no member is reachable, when the lease expires."""
        await self.lease.release()


H = TypeVar("H", bound=Held)


class Acquisition(Generic[H]):
    """A context manager that waits for a lock or leadership, and releases it at the end of the block.

    ``attempt`` makes one attempt with a lease. An instance serves one block at a time, so tasks that exclude
    each other need one each.
    """

    def __init__(self, leases: Leases, ttl: int, attempt: Callable[[Lease], Awaitable[H]]) -> None:
        self._leases = leases
        self._ttl = ttl
        self._attempt = attempt
        self._held: H | None = None
        self._in_use = False

    async def __aenter__(self) -> H:
        if self._in_use:
            raise RuntimeError("already in use: each block needs an object of its own")
        self._in_use = True
        try:
            self._held = await self._acquire()
        except BaseException:
            self._in_use = False
            raise
        return self._held

    async def _acquire(self) -> H:
        failures = 0
        while True:
            lease = await self._leases.grant(self._ttl)
            try:
                return await self._attempt(lease)
            except RaftKvError as error:
                await lease.release()
                if not _should_retry(error):
                    raise
                await asyncio.sleep(backoff(failures))
                failures += 1
            except BaseException:
                await lease.release()
                raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._held is not None
        held, self._held = self._held, None
        try:
            await held.release()
        finally:
            self._in_use = False


def _should_retry(error: RaftKvError) -> bool:
    reason = error.__cause__ if isinstance(error, OutcomeUnknown) else error
    if isinstance(reason, Refused | NoAnswer | WrongAnswer) and is_transient(reason):
        return True
    return isinstance(reason, LeaseLost | LeaseNotFound)


def lock(http: Http, leases: Leases, name: bytes, ttl: int) -> Acquisition[Held]:
    """Return a lock of the server's lock service, which is granted in the order of the requests."""

    async def attempt(lease: Lease) -> Held:
        request = LockRequest(name=name, lease=lease.id)
        reply = await http.wait("/v3/lock/lock", request, LockResponse, lease.lost)
        return Held(lease, reply.key)

    return Acquisition(leases, ttl, attempt)
