"""Client sessions that run in the background, so that they span faults and may last for the whole run."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Any

from raftkv.errors import ElectionNotLeader, LeaseNotFound, RaftKvError, SessionExpired
from raftkv.lab.sim.api.record import ApiRecord, StreamRecord, StreamReply
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.services import Duplex, Streamed
from raftkv.lab.sim.world.world import describe_error
from raftkv.schema.election import CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseKeepAliveRequest
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.schema.watch import WatchCancelRequest, WatchCreateRequest, WatchRequest

LOCK, ELECTION = b"L", b"E"
"""The names of the lock and the election. Their keys sort before those of the generated requests."""

CONTENDER = "contender"
"""The user of lock and election requests, whose log entries the services compose."""

RENEW_SECONDS = 0.6
"""Interval between the keepalives of a session."""

RENEW_TIMEOUT_SECONDS = 1.0
"""Timeout of a keepalive, after which the session moves to the next member."""

RETRY_SECONDS = 0.3
"""Pause before a request is tried at the next member."""

RECONNECT_SECONDS = 0.5
"""Pause before a broken stream is reopened at the next member."""

ATTEMPTS = 10
"""Attempts at one request of a session. After that the session ends."""


class Sessions:
    """The sessions of one client. It has at most one watch session for each member."""

    def __init__(self, record: ApiRecord, client: int) -> None:
        self._record = record
        self._world = record.world
        self._client = client
        self._streams: dict[int, StreamRecord] = {}
        self._watchers: dict[int, asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        """Run a session in the background."""
        task = asyncio.create_task(work)
        task.add_done_callback(self._ended)
        self._tasks.append(task)
        return task

    def _ended(self, task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._world.fail("simulator", f"a session of c{self._client} failed: {describe_error(error)}")

    # ---------------------------------------------------------------- watches and observers

    def stream_via(self, member: Member) -> StreamRecord | None:
        """Return the latest stream of the watch session that began at a member, if there is one."""
        return self._streams.get(member.number)

    def send(self, request: Any, user: str, member: Member) -> None:
        """Send a request in a member's watch session. Only a create request begins a session, as ``user``."""
        if isinstance(request, WatchCreateRequest):
            message = WatchRequest(create_request=request)
            if member.number not in self._streams:
                self._open(member.number, member, user)
                self._watchers[member.number] = self.start(self._follow(member))
        elif isinstance(request, WatchCancelRequest):
            message = WatchRequest(cancel_request=request)
        else:
            message = WatchRequest(progress_request=request)
        if (stream := self.stream_via(member)) is not None:
            self._send(stream, message)

    def _open(self, session: int, member: Member, user: str) -> StreamRecord:
        stream = StreamRecord(self._client, member.number, self._record.now, Duplex(WatchRequest, user))
        self._record.watch_streams.append(stream)
        self._streams[session] = stream
        return stream

    def _send(self, stream: StreamRecord, message: WatchRequest) -> None:
        assert stream.duplex is not None, "an observer sends nothing"
        member = self._world.members[stream.member]
        stream.sent.append(self._record.begin(message, stream.duplex.user, self._client, member))
        stream.duplex.calls.put_nowait(stream.sent[-1])

    async def _follow(self, home: Member) -> None:
        """Read a session's stream. When it breaks, resume the watches at the next member."""
        member, stream = home, self._streams[home.number]
        while stream.duplex is not None:
            await self._read(stream, member, stream.duplex)
            await asyncio.sleep(RECONNECT_SECONDS)
            seen = [one.response.header.revision for one in stream.received if one.response.header]
            member, broken = self._after(member), stream
            stream = self._open(home.number, member, stream.duplex.user)
            for call in broken.sent:
                if (create := call.request.create_request) is not None:
                    resumed = replace(create, start_revision=max(seen) + 1) if seen else create
                    self._send(stream, WatchRequest(create_request=resumed))

    def close(self, member: Member) -> None:
        """End the watch session that began at a member."""
        if (stream := self._streams.pop(member.number, None)) is not None:
            stream.is_open = False
            self._watchers.pop(member.number).cancel()

    async def observe(self, member: Member) -> None:
        """Observe the election for the rest of the run, changing members when the stream fails."""
        while True:
            stream = StreamRecord(self._client, member.number, self._record.now)
            self._record.observers.append(stream)
            await self._read(stream, member, LeaderRequest(ELECTION))
            member = self._after(member)
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _read(self, stream: StreamRecord, member: Member, request: Streamed) -> None:
        record = self._record
        with suppress(RaftKvError):
            async with self._world.watch(member, request) as responses:
                async for response in responses:
                    stream.received.append(StreamReply(response, record.now, record.committed))
                    if stream.stalled_until > record.now:
                        await asyncio.sleep(stream.stalled_until - record.now)
        stream.is_open = False

    # ---------------------------------------------------------------- leases, locks and elections

    async def hold(self, member: Member, ttl: int, seconds: float) -> None:
        """Grant a lease, attach a key, keep the lease alive for some seconds, and then abandon it."""
        if (granted := await self._call(member, LeaseGrantRequest(ttl))) is not None:
            renewing = self.start(self._keep_alive(member, granted.ID))
            await self._call(member, PutRequest(b"H%d" % self._client, b"held", granted.ID))
            await asyncio.sleep(seconds)
            renewing.cancel()

    async def contend(self, member: Member, verb: str, ttl: int, seconds: float, end: str) -> None:
        """Wait for the lock or the leadership, and keep it for some seconds.

        ``end`` is "release", "abandon" (stop renewing the lease afterwards) or "lapse" (never renew it).
        """
        if (granted := await self._call(member, LeaseGrantRequest(ttl))) is None:
            return
        renewing = self.start(self._keep_alive(member, granted.ID))
        if end == "lapse":
            renewing.cancel()
        value = b"c%d" % self._client
        request = (
            LockRequest(LOCK, granted.ID) if verb == "lock" else CampaignRequest(ELECTION, granted.ID, value)
        )
        if (won := await self._call(member, request, CONTENDER)) is not None:
            await asyncio.sleep(seconds / 2)
            if verb == "campaign":
                await self._call(member, ProclaimRequest(won.leader, value + b".2"), CONTENDER)
            await asyncio.sleep(seconds / 2)
            if end == "release":
                release = UnlockRequest(won.key) if verb == "lock" else ResignRequest(won.leader)
                await self._call(member, release, CONTENDER)
        renewing.cancel()

    def _after(self, member: Member) -> Member:
        return self._world.members[member.number % self._world.scenario.nodes + 1]

    async def _call(self, member: Member, request: Any, user: str = "") -> Any:
        """Try a request on the members in turn. Return its response, or None if it cannot succeed."""
        for _ in range(ATTEMPTS):
            result = (await self._record.call(request, user, self._client, member)).result
            if isinstance(result, LeaseNotFound | SessionExpired | ElectionNotLeader):
                break
            if result is not None and not isinstance(result, RaftKvError):
                return result
            member = self._after(member)
            await asyncio.sleep(RETRY_SECONDS)
        return None

    async def _keep_alive(self, member: Member, lease: int) -> None:
        """Renew a lease over a keepalive stream until it is gone, changing members when the stream fails."""
        record = self._record
        while True:
            duplex = Duplex(LeaseKeepAliveRequest, "")
            with suppress(RaftKvError, TimeoutError):
                async with self._world.watch(member, duplex) as responses:
                    while True:
                        call = record.begin(LeaseKeepAliveRequest(lease), "", self._client, member)
                        record.calls.append(call)
                        duplex.calls.put_nowait(call)
                        async with asyncio.timeout(RENEW_TIMEOUT_SECONDS):
                            record.end(call, await anext(responses))
                        if call.result.TTL <= 0:
                            return
                        await asyncio.sleep(RENEW_SECONDS)
            member = self._after(member)
            await asyncio.sleep(RETRY_SECONDS)
