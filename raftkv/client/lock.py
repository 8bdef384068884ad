"""Distributed locks, and the acquisition logic that elections share with them.

Both are held for as long as a lease and its key live. ``raftkv.client.tenure`` has the rules.
"""

import asyncio
import math
import os
import warnings
import weakref
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from types import TracebackType

from raftkv.client import compare, ops, timers
from raftkv.client.arguments import duration, ttl_seconds
from raftkv.client.errors import LeaseLost, LockTimeout
from raftkv.client.http import CLOSED, Http
from raftkv.client.keys import prefix_of, shown
from raftkv.client.lease import Lease, Leases, LostEvent, guard
from raftkv.client.position import Position
from raftkv.client.results import revision_of
from raftkv.client.subscription import Subscription
from raftkv.client.tenure import CLAIM_DELAY_SECONDS, Claim, Contender
from raftkv.client.txn import Txn
from raftkv.errors import RaftKvError
from raftkv.platform import clock
from raftkv.schema.kv import Compare, RangeResponse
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
        """Set once the key is deleted or the lease may have ended. Another client may then be the holder."""
        return self.lease.lost

    def is_held(self) -> Compare:
        """Return a transaction condition that is true only while this is still held."""
        return compare.exists(self.key)

    async def release(self) -> None:
        """Release it now or, if no member is reachable, when the lease expires."""
        await self.lease.release()


class Acquisition[H: Held | None]:
    """A context manager that acquires a lock or leadership, and releases it at the end of the block.

    ``what`` names it in the log. ``attempt`` makes one attempt with a lease, and may give up by returning
    None. An instance serves one block at a time, so tasks that exclude each other need one each.
    """

    def __init__(
        self,
        leases: Leases,
        what: str,
        ttl: int,
        attempt: Callable[[Lease], Awaitable[H]],
        timeout: float | None = None,
    ) -> None:
        self._leases = leases
        self._what = what
        self._ttl = ttl_seconds(ttl)
        self._attempt = attempt
        self._timeout = None if timeout is None else duration("timeout", timeout)
        self._held: H | None = None
        self._leave_block: Callable[[], object] = lambda: None
        self._in_use = False

    async def acquire(self) -> H:
        """Acquire without an ``async with`` block. The caller must call ``release`` on the result."""
        contender = Contender(f"acquiring {self._what}")
        try:
            # With a timeout of 0, the attempt itself does not wait.
            async with timers.Timeout(self._timeout or math.inf) as scope:
                return await self._retry(contender)
        except TimeoutError:
            if scope.has_expired:
                failure = contender.outage.failure
                if failure is not None and contender.is_cut_off:
                    raise failure from None  # LockTimeout would suggest that another client holds it
                reason = f"; the last attempt failed: {failure}" if failure else ""
                raise LockTimeout(f"not acquired within {self._timeout:g} s{reason}") from failure
            raise

    async def _retry(self, contender: Contender) -> H:
        while True:
            lease = None
            try:
                lease = await self._leases.grant(self._ttl)
                contender.outage.end(clock.now())
                return await self._attempt_with(lease)
            except RaftKvError as error:
                if self._leases.http.closed:
                    raise RuntimeError(CLOSED) from error
                contender.is_cut_off = lease is None
                if contender.is_cut_off and self._timeout == 0:
                    raise
                await timers.sleep(contender.after(error, clock.now()))

    async def _attempt_with(self, lease: Lease) -> H:
        try:
            held = await self._attempt(lease)
            if held is not None and lease.lost.is_set():
                raise LeaseLost("the lease ended during the wait")
        except BaseException:
            await lease.release()
            raise
        if held is None:
            await lease.release()
        else:
            http = self._leases.http
            guard(lease, self._what, _watch_key(http, Claim(held.key, held.revision)))
            weakref.finalize(held, _warn_if_held, self._what, lease.lost, http, os.getpid()).atexit = False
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
        self._leave_block = self._leases.enter_block()
        return held

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        held, self._held = self._held, None
        try:
            if held is not None:
                await held.release()
        finally:
            self._leave_block()
            self._in_use = False

    def __bool__(self) -> bool:
        """Reject ``if client.try_lock(...)``, which would otherwise be true without taking the lock.

        A lock without a timeout is true, so that a program can test whether it has an optional one.
        """
        if self._timeout is not None:
            raise TypeError(NOT_A_BOOL)
        return True


def _warn_if_held(what: str, lost: LostEvent, http: Http, pid: int) -> None:
    """Warn about a holder that was dropped. It is not released, since its program may rely on holding it.

    A program cannot release it while the client closes, or in a forked child, so those get no warning.
    """
    if not lost.is_set() and http.closes_at == math.inf and pid == os.getpid():
        advice = "keep the result of acquire() and call its release(), or use a with block"
        text = f"nothing refers to {what}, so it stays held until its client closes: {advice}"
        warnings.warn(text, RuntimeWarning, stacklevel=3)


async def confirm(http: Http, claim: Claim) -> Position:
    """Read a holder's key, and return the watch for its deletion. Raises LeaseLost if it is gone."""
    return claim.confirm(await http.call("/v3/kv/range", claim.read, RangeResponse, repeatable=True))


async def _watch_key(http: Http, claim: Claim) -> None:
    """Raise LeaseLost once a holder's key is gone."""
    await timers.sleep(CLAIM_DELAY_SECONDS)
    while True:
        try:
            deletions = Subscription(http, await confirm(http, claim))
            with closing(deletions), suppress(StopAsyncIteration):
                await anext(deletions)
        except RaftKvError as error:
            await timers.sleep(claim.after(error))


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

    attempt = partial(take_now, http, name, b"") if timeout == 0 else wait
    return Acquisition(leases, f"the lock {shown(name)}", ttl, attempt, timeout)
