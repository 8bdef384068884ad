"""Leases that are renewed in the background until they are revoked or lost, or the client closes."""

import asyncio
import threading
from collections.abc import Generator
from types import TracebackType

from raftkv.client.arguments import LeaseRef, flag
from raftkv.client.errors import LeaseNotFound
from raftkv.client.http import Http
from raftkv.client.retry import MIN_BACKOFF_SECONDS
from raftkv.errors import RaftKvError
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

RENEWALS_PER_TTL = 3
"""Renewals per TTL, as in etcd's client."""


class LostEvent(asyncio.Event):
    """An asyncio event that also sets ``for_threads``, on which the blocking client's users wait."""

    def __init__(self) -> None:
        super().__init__()
        self.for_threads = threading.Event()

    def set(self) -> None:
        """Set both events."""
        super().set()
        self.for_threads.set()


class Lease(LeaseRef):
    """A lease that is renewed in the background, as returned by ``Client.lease``.

    ``ttl`` is the granted TTL in seconds. ``lost`` is set when the lease is or may be gone: ``ttl`` seconds
    have passed on this clock since the last successful renewal was sent. So it is set before the server
    expires the lease, never after.
    """

    def __init__(self, http: Http, granted: LeaseGrantResponse, asked_at: float, *, picked: bool) -> None:
        self.id = granted.ID
        self.ttl = granted.TTL
        self.lost = LostEvent()
        self._http = http
        self._picked = picked  # by the server, so no other lease reuses the id
        self._deadline = asked_at + granted.TTL
        self._renewer: asyncio.Task[None] | None = None

    def keep_alive(self) -> None:
        """Start renewing the lease in the background, unless that has been done."""
        if self._renewer is not None:
            return
        self._renewer = asyncio.get_running_loop().create_task(
            self._renew_forever(), name=f"lease {self.id:x}"
        )

    async def revoke(self) -> None:
        """Revoke the lease and delete its keys. A lease that is already gone is not an error.

        If the caller chose the id, this is not retried and may raise OutcomeUnknown.
        """
        await self.stop()
        await self._revoke(self._http.timeout)

    async def release(self) -> None:
        """Revoke the lease if a member is reachable; otherwise let it expire."""
        await self.stop()
        try:
            await self._revoke(min(self.ttl, self._http.timeout))
        except RaftKvError:
            return

    async def stop(self) -> None:
        """Stop renewing and set ``lost``. The lease expires within ``ttl`` seconds."""
        self.lost.set()
        if self._renewer is not None:
            self._renewer.cancel()
            await asyncio.gather(self._renewer, return_exceptions=True)

    async def time_to_live(self, *, keys: bool = False) -> LeaseTimeToLiveResponse:
        """Return the remaining seconds (-1 if the lease is gone), and with ``keys`` the attached keys."""
        request = LeaseTimeToLiveRequest(ID=self.id, keys=flag("keys", keys))
        return await self._http.call(
            "/v3/lease/timetolive", request, LeaseTimeToLiveResponse, repeatable=True
        )

    async def _revoke(self, seconds: float) -> None:
        request = LeaseRevokeRequest(ID=self.id)
        try:
            # idempotent, unless another client may have been granted the same id meanwhile
            await self._http.call(
                "/v3/lease/revoke", request, LeaseRevokeResponse, repeatable=self._picked, timeout=seconds
            )
        except LeaseNotFound:
            return

    async def _renew_forever(self) -> None:
        clock = asyncio.get_running_loop().time
        now = self._deadline - self.ttl
        try:
            while not self.lost.is_set():
                due = now + max((self._deadline - now) / RENEWALS_PER_TTL, MIN_BACKOFF_SECONDS)
                await asyncio.sleep(max(min(due, self._deadline) - clock(), 0.0))
                now = clock()
                if now >= self._deadline or not await self._renew(now):
                    self.lost.set()
        finally:
            self.lost.set()  # whatever the reason, renewals have stopped

    async def _renew(self, now: float) -> bool:
        """Renew once, retrying until the deadline. Return False if the lease is gone."""
        request = LeaseKeepAliveRequest(ID=self.id)
        try:
            reply = await self._http.call(
                "/v3/lease/keepalive",
                request,
                LeaseKeepAliveResponse,
                repeatable=True,
                timeout=self._deadline - now,
                streamed=True,
            )
        except RaftKvError:
            return True  # the caller retries until the deadline
        self._deadline = now + reply.TTL
        return reply.TTL > 0


class Leases:
    """The leases that one client is renewing."""

    def __init__(self, http: Http) -> None:
        self._http = http
        self._active: list[Lease] = []

    async def grant(self, ttl: int, lease_id: int = 0, *, renew: bool = True) -> Lease:
        """Grant a lease and, with ``renew``, start renewing it.

        If the server chooses the id, an attempt with an unknown outcome is retried: an orphaned lease holds
        no keys and expires. With a chosen id, it is not.
        """
        asked_at = asyncio.get_running_loop().time()
        request = LeaseGrantRequest(TTL=ttl, ID=lease_id)
        granted = await self._http.call(
            "/v3/lease/grant", request, LeaseGrantResponse, repeatable=lease_id == 0
        )
        lease = Lease(self._http, granted, asked_at, picked=lease_id == 0)
        if renew:
            self._active = [active for active in self._active if not active.lost.is_set()]
            self._active.append(lease)
            lease.keep_alive()
        return lease

    async def close(self) -> None:
        """Stop renewing all leases. They are not revoked, and expire by themselves."""
        for lease in self._active:
            await lease.stop()
        self._active = []


class PendingLease:
    """A lease that is not granted yet. Await it, or use ``async with``, which revokes it at the end."""

    def __init__(self, leases: Leases, ttl: int, lease_id: int) -> None:
        self._leases = leases
        self._ttl = ttl
        self._id = lease_id
        self._lease: Lease | None = None

    def __await__(self) -> Generator[None, None, Lease]:
        return self._leases.grant(self._ttl, self._id).__await__()

    async def __aenter__(self) -> Lease:
        self._lease = await self
        return self._lease

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._lease is not None
        await self._lease.release()
