"""Client sessions that run in the background, so that they span faults and may last for the whole run."""

import asyncio
from collections.abc import AsyncIterator, Coroutine, Sequence
from dataclasses import replace
from typing import Any

from raftkv.errors import (
    ElectionNotLeader,
    LeaseNotFound,
    PermissionDenied,
    RaftKvError,
    SessionExpired,
    UserEmpty,
)
from raftkv.lab.sim.api.record import ApiRecord, StreamRecord, StreamReply
from raftkv.lab.sim.world.calls import ApiCall, ClientStream, Metadata
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import describe_error
from raftkv.schema.election import CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseKeepAliveRequest
from raftkv.schema.lock import LockRequest, UnlockRequest
from raftkv.schema.watch import WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse

LOCK, ELECTION = b"L", b"E"
"""The names of the lock and the election. Their keys sort before those of the generated requests."""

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

FINAL_ERRORS = (LeaseNotFound, SessionExpired, ElectionNotLeader, PermissionDenied, UserEmpty)
"""The errors after which a session does not try a request again."""


class Sessions:
    """The sessions of one client. It has at most one watch session for each member."""

    def __init__(self, record: ApiRecord, client: int) -> None:
        self._record = record
        self._world = record.world
        self._client = client
        # Each watch session's latest stream, and the task that reads it, by the member at which it began.
        self._streams: dict[int, StreamRecord] = {}
        self._watchers: dict[int, asyncio.Task[None]] = {}
        # A *remark* tells the report how an operation fell short, such as "unanswered".
        self._tasks: dict[asyncio.Task[None] | None, list[str]] = {}  # each with its remarks
        self._watch_remarks: dict[int, list[str]] = {}  # by the number of a call on a watch stream

    def start(self, work: Coroutine[Any, Any, None], remarks: list[str] | None = None) -> asyncio.Task[None]:
        """Run a session in the background. A request that it gives up is described in ``remarks``."""
        task = asyncio.create_task(work)
        task.add_done_callback(self._ended)
        self._tasks[task] = [] if remarks is None else remarks
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._world.fail("simulator", f"a session of c{self._client} failed: {describe_error(error)}")

    # ---------------------------------------------------------------- watches and observers

    def stream_via(self, member: Member) -> StreamRecord | None:
        """Return the latest stream of the watch session that began at a member, if there is one."""
        return self._streams.get(member.number)

    def send(self, request: Any, metadata: Metadata, member: Member, remarks: list[str]) -> None:
        """Send a request in a member's watch session. Only a create request begins a session.

        If the member refuses to create a watch, that is described in ``remarks``.

        A *watch session* is a stream that is reopened at the next member whenever it breaks.
        """
        if isinstance(request, WatchCreateRequest):
            message = WatchRequest(create_request=request)
            if member.number not in self._streams:
                opened = self._open(member.number, member, metadata, message)
                self._watch_remarks[opened.sent[0].number] = remarks
                self._watchers[member.number] = self.start(self._follow(member))
                return
        elif isinstance(request, WatchCancelRequest):
            message = WatchRequest(cancel_request=request)
        else:
            message = WatchRequest(progress_request=request)
        if (stream := self.stream_via(member)) is not None:
            self._send(stream, message)
            self._watch_remarks[stream.sent[-1].number] = remarks

    def _new_stream(self, member: Member, metadata: Metadata, request: Any) -> StreamRecord:
        call = self._world.new_call(member, request, metadata, self._client)
        wire = ClientStream(self._world.loop, call)
        return StreamRecord(self._client, member.number, self._record.now, wire, [call])

    def _open(self, session: int, member: Member, metadata: Metadata, message: WatchRequest) -> StreamRecord:
        stream = self._streams[session] = self._new_stream(member, metadata, message)
        self._record.watch_streams.append(stream)
        return stream

    def _send(self, stream: StreamRecord, message: WatchRequest) -> None:
        member = self._world.members[stream.member]
        stream.sent.append(self._world.new_call(member, message, stream.wire.call.metadata, self._client))
        stream.wire.send(stream.sent[-1])

    def _renewed(self, metadata: Metadata) -> Metadata:
        """Return a session's metadata for its next call, with the latest token if it uses one."""
        if not metadata.token:
            return metadata
        return metadata._replace(token=self._record.tokens.get(metadata.user, ""))

    async def _follow(self, home: Member) -> None:
        """Read a session's stream. When it breaks, resume the watches at the next member."""
        member, stream = home, self._streams[home.number]
        metadata = stream.wire.call.metadata
        while True:
            await self._read(stream)
            await asyncio.sleep(RECONNECT_SECONDS)
            creates = [call.request.create_request for call in stream.sent if call.request.create_request]
            revisions = [reply.response.header.revision for reply in stream.received if reply.response.header]
            if revisions:
                creates = [replace(create, start_revision=max(revisions) + 1) for create in creates]
            first, *others = [WatchRequest(create_request=create) for create in creates]
            member = self._after(member)
            stream = self._open(home.number, member, self._renewed(metadata), first)
            for message in others:
                self._send(stream, message)

    def close(self, member: Member) -> None:
        """End the watch session that began at a member."""
        if (stream := self._streams.pop(member.number, None)) is not None:
            stream.is_open = False
            self._watchers.pop(member.number).cancel()

    async def observe(self, member: Member, metadata: Metadata) -> None:
        """Observe the election for the rest of the run, changing members when the stream fails."""
        while True:
            stream = self._new_stream(member, self._renewed(metadata), LeaderRequest(ELECTION))
            self._record.observers.append(stream)
            await self._read(stream)
            member = self._after(member)
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _read(self, stream: StreamRecord) -> None:
        """Record a stream's responses until it ends, and pause while the client is stalled."""
        record = self._record
        try:
            async with self._world.open(stream.wire) as responses:
                async for response in responses:
                    stream.received.append(StreamReply(response, record.now, record.committed))
                    if isinstance(response, WatchResponse) and response.created and response.canceled:
                        self._note_refused_watch(stream, response.cancel_reason)
                    if stream.stalled_until > record.now:
                        await asyncio.sleep(stream.stalled_until - record.now)
        except RaftKvError as error:
            record.end(stream.wire.call, error)
        stream.is_open = False

    def _note_refused_watch(self, stream: StreamRecord, reason: str) -> None:
        """Add a refusal to the remarks of the create request just answered. Answers come in order."""
        creates = [call for call in stream.sent if call.request.create_request]
        answers = [reply for reply in stream.received if reply.response.created]
        if len(answers) > len(creates):
            return  # a bug of the member, which ``StreamCheck`` reports
        refused = creates[len(answers) - 1]
        if refused.number in self._watch_remarks:  # a resumed watch has no line in the script
            self._watch_remarks[refused.number].append(f"refused ({reason})")

    # ---------------------------------------------------------------- leases, locks and elections

    async def hold(self, member: Member, metadata: Metadata, ttl: int, seconds: float) -> None:
        """Grant a lease, attach a key, keep the lease alive for some seconds, and then abandon it."""
        if (granted := await self._call(member, metadata, LeaseGrantRequest(ttl))) is not None:
            renewing = self.start(self._keep_alive(member, metadata, granted.ID))
            await self._call(
                member, metadata, PutRequest(key=b"H%d" % self._client, value=b"held", lease=granted.ID)
            )
            await asyncio.sleep(seconds)
            renewing.cancel()

    async def contend(
        self, member: Member, metadata: Metadata, verb: str, ttl: int, *, seconds: float, end: str
    ) -> None:
        """Wait for the lock or the leadership, and keep it for some seconds.

        ``end`` is "release", "abandon" (stop renewing the lease afterwards) or "lapse" (never renew it).
        """
        if (granted := await self._call(member, metadata, LeaseGrantRequest(ttl))) is None:
            return
        renewing = self.start(self._keep_alive(member, metadata, granted.ID))
        if end == "lapse":
            renewing.cancel()
        value = b"c%d" % self._client
        request = (
            LockRequest(LOCK, granted.ID) if verb == "lock" else CampaignRequest(ELECTION, granted.ID, value)
        )
        if (won := await self._call(member, metadata, request)) is not None:
            await asyncio.sleep(seconds / 2)
            if verb == "campaign":  # halfway through, a leader proclaims a new value
                await self._call(member, metadata, ProclaimRequest(won.leader, value + b".2"))
            await asyncio.sleep(seconds / 2)
            if end == "release":
                release = UnlockRequest(won.key) if verb == "lock" else ResignRequest(won.leader)
                await self._call(member, metadata, release)
        renewing.cancel()

    def _after(self, member: Member) -> Member:
        return self._world.members[member.number % self._world.scenario.nodes + 1]

    async def _call(self, member: Member, metadata: Metadata, request: Any) -> Any:
        """Try a request on the members in turn. Return its response, or None if it cannot succeed."""
        for _ in range(ATTEMPTS):
            result = (await self._record.call(request, self._renewed(metadata), self._client, member)).result
            if isinstance(result, FINAL_ERRORS):
                break
            if result is not None and not isinstance(result, RaftKvError):
                return result
            member = self._after(member)
            await asyncio.sleep(RETRY_SECONDS)
        self._note_failure(result)
        return None

    def _note_failure(self, result: object) -> None:
        """Add to the current session's remarks that it gave up a request. ``result`` is None or an error."""
        self._tasks[asyncio.current_task()].append("unanswered" if result is None else f"refused ({result})")

    async def renew(self, member: Member, metadata: Metadata, leases: Sequence[int]) -> None:
        """Send keepalives together on one stream, and then read their responses."""
        calls = [
            self._record.begin(LeaseKeepAliveRequest(lease), metadata, self._client, member)
            for lease in leases
        ]
        stream = ClientStream(self._world.loop, calls[0])
        async with self._world.open(stream) as responses:
            for call in calls[1:]:
                stream.send(call)
            for call in calls:
                if not await self._is_answered(call, responses):
                    self._note_failure(call.result)
                    return

    async def _keep_alive(self, member: Member, metadata: Metadata, lease: int) -> None:
        """Renew a lease over a keepalive stream until it is gone, changing members when the stream fails."""
        request = LeaseKeepAliveRequest(lease)
        while True:
            call = self._record.begin(request, self._renewed(metadata), self._client, member)
            stream = ClientStream(self._world.loop, call)
            async with self._world.open(stream) as responses:
                while await self._is_answered(call, responses):
                    if call.result.TTL <= 0:
                        return
                    await asyncio.sleep(RENEW_SECONDS)
                    call = self._record.begin(request, call.metadata, self._client, member)
                    stream.send(call)
            if isinstance(call.result, PermissionDenied | UserEmpty):
                return
            member = self._after(member)
            await asyncio.sleep(RETRY_SECONDS)

    async def _is_answered(self, call: ApiCall, responses: AsyncIterator[Any]) -> bool:
        """Record the next response of a stream, or its error. Return whether the stream is still usable."""
        try:
            async with asyncio.timeout(RENEW_TIMEOUT_SECONDS):
                self._record.end(call, await anext(responses))
        except RaftKvError as error:
            self._record.end(call, error)
            return False
        except TimeoutError:
            return False
        return True
