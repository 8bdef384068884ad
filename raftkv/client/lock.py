"""Distributed locks, and the acquisition logic that elections share with them.

Both are held for as long as a lease lives. An attempt with an unknown outcome (for example, the member that
was waiting on the client's behalf crashed) is never retried with the same lease: when that member notices, it
deletes the lease's key, on which the second attempt might by then rely. Instead the lease is revoked, which
makes the first attempt harmless, and the next attempt gets a new lease.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from types import TracebackType
from typing import Generic, TypeVar

from raftkv.client import compare, ops
from raftkv.client.arguments import duration, ttl_seconds
from raftkv.client.errors import (
    LeaseLost,
    LeaseNotFound,
    LockTimeout,
    NoAnswer,
    OutcomeUnknown,
    Refused,
    WrongAnswer,
)
from raftkv.client.http import Http
from raftkv.client.keys import prefix_of
from raftkv.client.lease import Lease, Leases
from raftkv.client.results import revision_of
from raftkv.client.retry import backoff, is_transient
from raftkv.client.txn import Txn
from raftkv.errors import RaftKvError
from raftkv.schema.kv import Compare
from raftkv.schema.lock import LockRequest, LockResponse

IN_USE = "already in use: each block needs an object of its own"
NOT_A_BOOL = "this lock is not acquired yet: use it in a with block, or call acquire()"


class Held:
    """An acquired lock or leadership. It is represented by ``key``, which is deleted when ``lease`` ends.

    ``revision`` is a fencing token: it is greater than that of every earlier holder.
    """

    def __init__(self, lease: Lease, key: bytes, revision: int) -> None:
        self.lease = lease
        self.key = key
        self.revision = revision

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


H = TypeVar("H", bound=Held | None)


class Acquisition(Generic[H]):
    """A context manager that acquires a lock or leadership, and releases it at the end of the block.

    ``attempt`` makes one attempt with a lease, and may give up by returning None. An instance serves one
    block at a time, so tasks that exclude each other need one each.
    """

    def __init__(
        self, leases: Leases, ttl: int, attempt: Callable[[Lease], Awaitable[H]], timeout: float | None = None
    ) -> None:
        self._leases = leases
        self._ttl = ttl_seconds(ttl)
        self._attempt = attempt
        self._timeout = None if timeout is None else duration("timeout", timeout)
        self._held: H | None = None
        self._in_use = False

    async def acquire(self) -> H:
        """Acquire without an ``async with`` block. The caller must call ``release`` on the result."""
        try:
            # With a timeout of 0, the attempt itself does not wait.
            async with asyncio.timeout(self._timeout or None) as scope:
                return await self._retry()
        except TimeoutError:
            if scope.expired():
                raise LockTimeout(f"not acquired within {self._timeout:g} s") from None
            raise

    async def _retry(self) -> H:
        failures = 0
        while True:
            lease = await self._leases.grant(self._ttl)
            try:
                held = await self._attempt(lease)
            except RaftKvError as error:
                await lease.release()
                if not _should_retry(error):
                    raise
                await asyncio.sleep(backoff(failures))
                failures += 1
            except BaseException:
                await lease.release()
                raise
            else:
                if held is None:
                    await lease.release()
                return held

    async def __aenter__(self) -> H:
        if self._in_use:
            raise RuntimeError(IN_USE)
        self._in_use = True
        try:
            held = self._held = await self.acquire()
        except BaseException:
            self._in_use = False
            raise
        return held

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        held, self._held = self._held, None
        try:
            if held is not None:
                await held.release()
        finally:
            self._in_use = False

    def __bool__(self) -> bool:
        """Reject ``if client.try_lock(...)``, which would otherwise be true without taking the lock.

        A lock without a timeout is true, so that a program can test whether it has an optional one.
        """
        if self._timeout is not None:
            raise TypeError(NOT_A_BOOL)
        return True


def _should_retry(error: RaftKvError) -> bool:
    reason = error.__cause__ if isinstance(error, OutcomeUnknown) else error
    if isinstance(reason, Refused | NoAnswer | WrongAnswer) and is_transient(reason):
        return True
    return isinstance(reason, LeaseLost | LeaseNotFound)


async def take_if_free(http: Http, name: bytes, value: bytes, lease: Lease) -> Held | None:
    """Take a lock or leadership if nobody holds it or waits for it; otherwise return None.

    The server's services have no such call, so this writes the key that they would: ``NAME/<lease id>``.
    """
    key = b"%s/%x" % (name, lease.id)
    queue_is_empty = compare.missing(name + b"/")
    _, queue_is_empty.range_end = prefix_of(name + b"/")
    done = await Txn(http).when(queue_is_empty).then(ops.put(key, value, lease=lease)).commit()
    return Held(lease, key, done.revision) if done.succeeded else None


async def take_now(http: Http, name: bytes, value: bytes, lease: Lease) -> Held:
    """Like ``take_if_free``, but raise LockTimeout instead of returning None."""
    held = await take_if_free(http, name, value, lease)
    if held is None:
        raise LockTimeout("not acquired within 0 s")
    return held


def lock(http: Http, leases: Leases, name: bytes, ttl: int, timeout: float | None) -> Acquisition[Held]:
    """Return a lock of the server's lock service, which is granted in the order of the requests."""

    async def wait(lease: Lease) -> Held:
        request = LockRequest(name=name, lease=lease.id)
        reply = await http.wait("/v3/lock/lock", request, LockResponse, lease.lost)
        return Held(lease, reply.key, revision_of(reply.header))

    return Acquisition(leases, ttl, partial(take_now, http, name, b"") if timeout == 0 else wait, timeout)
