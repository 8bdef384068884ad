"""Leases that are renewed in the background until they are revoked or lost, or the client closes."""

import asyncio
import threading
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from types import TracebackType
from typing import Any

from raftkv.client import timers
from raftkv.client.arguments import LeaseRef, flag
from raftkv.client.errors import LeaseLost, LeaseNotFound
from raftkv.client.http import Http
from raftkv.client.retry import warn
from raftkv.client.tenure import Tenure
from raftkv.errors import RaftKvError
from raftkv.platform import clock, signals
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)


class _ThreadEvent(threading.Event):
    def __init__(self, is_due: Callable[[], bool]) -> None:
        super().__init__()
        self._is_due = is_due

    def is_set(self) -> bool:
        return super().is_set() or self._is_due()

    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set() or signals.wait(super().wait, timeout) or self.is_set()


class LostEvent(asyncio.Event):
    """An asyncio event that also sets ``for_threads``, on which the blocking client's users wait.

    ``is_set`` also asks ``is_due``, so it is right even if the event loop has been blocked or paused.
    """

    def __init__(self, is_due: Callable[[], bool]) -> None:
        super().__init__()
        self._is_due = is_due
        self.for_threads: threading.Event = _ThreadEvent(is_due)

    def is_set(self) -> bool:
        """Return whether the lease is or may be gone."""
        return super().is_set() or self._is_due()

    def set(self) -> None:
        """Set both events."""
        super().set()
        self.for_threads.set()


class Lease(LeaseRef):
    """A lease that is renewed in the background, as returned by ``Client.lease``.

    ``ttl`` is the granted TTL in seconds. ``lost`` is set when the lease is or may be gone. If renewals fail,
    that happens before the server expires the lease.
    """

    def __init__(
        self,
        http: Http,
        granted: LeaseGrantResponse,
        asked_at: float,
        *,
        picked: bool,
        wall_offset: float | None = None,
    ) -> None:
        self.id = granted.ID
        self.ttl = granted.TTL
        self._http = http
        self._picked = picked  # by the server, so no other lease reuses the id
        self._name = f"lease {self.id:x}"
        self._tenure = tenure = Tenure(
            granted.TTL, asked_at, clock.wall_offset() if wall_offset is None else wall_offset
        )
        self._tasks: list[asyncio.Task[None]] = []
        self.lost = LostEvent(lambda: tenure.is_over(clock.now()))

    def keep_alive(self) -> None:
        """Start renewing the lease in the background, unless that has been done."""
        if not self._tasks and not self._tenure.loss:
            self._start(self._renew_forever())

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a task as long as the lease is held. However the task ends, the lease is lost."""
        self._tasks.append(task := self._http.spawn(work))
        task.add_done_callback(self._on_task_end)

    def _on_task_end(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            error = task.exception()
            self._tenure.end(str(error) if isinstance(error, LeaseLost) else repr(error))
        self._end()

    def _end(self) -> None:
        if self._tasks and self._tenure.is_over(clock.now()):  # the holder may have noticed it first
            warn(f"{self._name} is lost: {self._tenure.loss}")
        self._tenure.end("it was given up")
        self.lost.set()
        while self._tasks:
            self._tasks.pop().cancel()

    async def revoke(self) -> None:
        """Revoke the lease and delete its keys. A lease that is already gone is not an error.

        If the caller chose the id, this is not retried and may raise OutcomeUnknown.
        """
        self._end()
        await self._revoke(self._http.timeout)

    async def release(self) -> None:
        """Revoke the lease if a member is reachable; otherwise let it expire.

        This goes on if the caller is cancelled, and closing the client waits up to 5 seconds for it.
        """
        self._end()
        if not self._http.closed:
            seconds = min(self.ttl, self._http.timeout, self._http.closes_at - clock.now())
            revoking = self._http.spawn(self._revoke(seconds), finish=True)
            await asyncio.wait({revoking})  # a cancellation passes neither to that task nor from it
            if not revoking.cancelled():
                with suppress(RaftKvError):
                    revoking.result()

    async def stop(self) -> None:
        """Stop renewing and set ``lost``. The lease expires within ``ttl`` seconds."""
        self._end()

    async def time_to_live(self, *, keys: bool = False) -> LeaseTimeToLiveResponse:
        """Return the remaining seconds (-1 if the lease is gone), and with ``keys`` the attached keys."""
        request = LeaseTimeToLiveRequest(ID=self.id, keys=flag("keys", keys))
        return await self._http.call(
            "/v3/lease/timetolive", request, LeaseTimeToLiveResponse, repeatable=True
        )

    async def _revoke(self, seconds: float) -> None:
        # idempotent, unless another client may have been granted the same id meanwhile
        call = self._http.begin(f"revoking {self._name}", repeatable=self._picked, seconds=seconds)
        with suppress(LeaseNotFound):
            await self._http.send(
                call, "/v3/lease/revoke", LeaseRevokeRequest(ID=self.id), LeaseRevokeResponse
            )

    async def _renew_forever(self) -> None:
        tenure = self._tenure
        while not tenure.is_over(clock.now()):
            tenure.note_wall_clock(clock.wall_offset(), clock.now())
            with suppress(TimeoutError):
                async with self._http.suspends.timeout_at(tenure.deadline):
                    await timers.sleep(tenure.pause(clock.now()))
                    await self._renew()

    async def _renew(self) -> None:
        call, request = self._tenure.renewal(self._http.endpoints), LeaseKeepAliveRequest(ID=self.id)
        try:
            path = "/v3/lease/keepalive"
            reply = await self._http.send(call, path, request, LeaseKeepAliveResponse, streamed=True)
        except RaftKvError as error:
            self._tenure.failed(error, clock.now())
        else:
            self._tenure.renewed(reply.TTL, call.sent_at, clock.now())


def guard(lease: Lease, name: str, work: Coroutine[Any, Any, None]) -> None:
    """Run ``work`` while a lease is held. If it raises LeaseLost, ``name`` is lost, and with it the lease."""
    lease._name = name  # noqa: SLF001
    lease._start(work)  # noqa: SLF001


class Leases:
    """The source of one client's leases."""

    def __init__(self, http: Http) -> None:
        self.http = http
        self.enter_block = http.enter_block

    async def grant(self, ttl: int, lease_id: int = 0, *, renew: bool = True) -> Lease:
        """Grant a lease and, with ``renew``, start renewing it.

        If the server chooses the id, an attempt with an unknown outcome is retried: an orphaned lease holds
        no keys and expires. With a chosen id, it is not.
        """
        call = self.http.begin("granting a lease", repeatable=lease_id == 0)
        request = LeaseGrantRequest(TTL=ttl, ID=lease_id)
        wall_offset = clock.wall_offset()
        granted = await self.http.send(call, "/v3/lease/grant", request, LeaseGrantResponse)
        lease = Lease(self.http, granted, call.sent_at, picked=lease_id == 0, wall_offset=wall_offset)
        if renew:
            lease.keep_alive()
        return lease


class PendingLease:
    """A lease that is not granted yet. Await it, or use ``async with``, which revokes it at the end."""

    def __init__(self, leases: Leases, ttl: int, lease_id: int) -> None:
        self._leases = leases
        self._ttl = ttl
        self._id = lease_id
        self._lease: Lease | None = None
        self._leave_block: Callable[[], object] = lambda: None

    def __await__(self) -> Generator[None, None, Lease]:
        return self._leases.grant(self._ttl, self._id).__await__()

    async def __aenter__(self) -> Lease:
        self._lease = await self
        self._leave_block = self._leases.enter_block()
        return self._lease

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._lease is not None
        self._leave_block()
        await self._lease.release()
