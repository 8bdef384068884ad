"""RPCs between members, for requests that are not Raft messages.

A client may contact any member, but only the leader can change the configuration or renew a lease.
``LeaderRpc`` forwards such requests to it.

On the wire, a request is a msgpack array ``[kind, fields...]``, and a response is ``[0, value]`` or ``[1,
error, argument]``. A member rejects a kind that it does not know with NotCapable.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgpack

from raftkv import errors
from raftkv.errors import (
    LeaderMoving,
    NodeStopped,
    NoLeader,
    NotLeader,
    PeerProtocolError,
    PeerUnavailable,
    RaftKvError,
    RequestTimedOut,
)
from raftkv.raft import NO_NODE, ChangeKind
from raftkv.server.node.renewals import MAX_BATCH_LEASES, RenewalBatcher
from raftkv.server.node.slots import Slots
from raftkv.server.node.transport import Transport

MAX_OVERDUE_RPCS = 32
"""RPCs that a member keeps in flight after sending them again. Each takes a connection of the leader."""

MAX_IN_FLIGHT_QUERIES = 80
"""Time-to-live queries that a member has in flight to one leader; further ones wait until their deadlines.

Those of three followers fit into the leader's peer port. A lower limit would fail bursts on slow networks.
"""


class ChangeMembers(NamedTuple):
    """Append a configuration change. Returns nothing: the caller waits for the entry to be applied."""

    change: ChangeKind
    member: int
    context: bytes


class KeepAlive(NamedTuple):
    """Renew a lease. Returns its TTL in seconds, or 0 if it does not exist. Idempotent."""

    lease: int


class KeepAliveBatch(NamedTuple):
    """Renew several leases. Idempotent.

    Returns a list with ``KeepAlive``'s result for each lease, or None for one that must be sent alone.
    """

    leases: list[int]


class TimeToLive(NamedTuple):
    """Query a lease.

    Returns [remaining seconds, granted TTL], or [-1, 0] if it does not exist. Idempotent.
    """

    lease: int


class HashAt(NamedTuple):
    """Hash the receiver's own store up to a revision; the receiver need not be the leader. Idempotent.

    Returns [compact revision, checksum], or None if the revision is not available.
    """

    revision: int


type RpcRequest = ChangeMembers | KeepAlive | TimeToLive | HashAt | KeepAliveBatch

_KINDS: dict[int, type[RpcRequest]] = {
    1: ChangeMembers,
    2: KeepAlive,
    3: TimeToLive,
    4: HashAt,
    5: KeepAliveBatch,
}
"""Request kinds on the wire. A number never changes its meaning, because versions are mixed in an upgrade."""

_NUMBERS = {cls: number for number, cls in _KINDS.items()}

_CHANGES = [change.value for change in ChangeKind]

_ERRORS: dict[str, type[RaftKvError]] = {
    cls.__name__: cls
    for cls in (
        errors.NotLeader,
        errors.NoLeader,
        errors.LeaderMoving,
        errors.ChangeRefused,
        errors.LearnerNotReady,
        errors.MemberExist,
        errors.MemberNotEnoughStarted,
        errors.MemberNotFound,
        errors.MemberNotLearner,
        errors.PeerURLExist,
        errors.TooManyLearners,
        errors.TooManyRequests,
        errors.RequestTimedOut,
        errors.NotCapable,
    )
}
"""The errors that a response can carry, by class name."""


def encode_rpc_request(request: RpcRequest) -> bytes:
    """Encode a request."""
    fields: list[Any] = list(request)
    if isinstance(request, ChangeMembers):
        fields[0] = request.change.value
    packed: bytes = msgpack.packb([_NUMBERS[type(request)], *fields])
    return packed


def decode_rpc_request(data: bytes) -> RpcRequest:
    """Decode a request. Raises NotCapable for a kind from a newer version, or PeerProtocolError."""
    match _unpack(data):
        case [int(number), *_] if number not in _KINDS:
            raise errors.NotCapable(f"RPC kind {number} is not known to this version")
        case [1, str(change), int(member), bytes(context)] if change in _CHANGES:
            return ChangeMembers(ChangeKind(change), member, context)
        case [2, int(lease)]:
            return KeepAlive(lease)
        case [3, int(lease)]:
            return TimeToLive(lease)
        case [4, int(revision)]:
            return HashAt(revision)
        case [5, list(leases)] if len(leases) <= MAX_BATCH_LEASES and all(type(one) is int for one in leases):
            return KeepAliveBatch(leases)
    raise PeerProtocolError(f"malformed RPC request: {data[:40]!r}")


def encode_rpc_response(value: Any) -> bytes:
    """Encode a successful response."""
    packed: bytes = msgpack.packb([0, value])
    return packed


def encode_rpc_error(error: RaftKvError) -> bytes:
    """Encode an error response. An error that has no wire form is sent as a timeout: outcome unknown."""
    name = type(error).__name__
    if name not in _ERRORS:
        name, error = "RequestTimedOut", errors.RequestTimedOut(f"the leader failed: {error}")
    arguments = [error.leader] if isinstance(error, errors.NotLeader) else [str(error)]
    packed: bytes = msgpack.packb([1, name, *arguments])
    return packed


def decode_rpc_response(data: bytes) -> Any:
    """Return the value in a response, or raise the error that it carries. Raises PeerProtocolError."""
    match _unpack(data):
        case [0, value]:
            return value
        case [1, "NotLeader", int(leader)]:
            raise errors.NotLeader(leader)
        case [1, str(name), str(text)] if name in _ERRORS and name != "NotLeader":
            raise _ERRORS[name](text)
    raise PeerProtocolError(f"malformed RPC response: {data[:40]!r}")


def _unpack(data: bytes) -> Any:
    try:
        return msgpack.unpackb(data)
    except (ValueError, msgpack.UnpackException) as error:
        raise PeerProtocolError(f"malformed RPC message: {data[:40]!r}") from error


def _seconds_until(deadline: float) -> float:
    return deadline - asyncio.get_running_loop().time()


class LeaderRpc:
    """Forwards requests to the leader, and serves the requests that other members send here.

    ``handle`` executes a request on this node, and raises NotLeader if it is not the leader. ``timeout`` is
    the seconds to spend on one request, and ``pause`` the seconds between two attempts. An idempotent request
    without a response is sent again every ``resend`` seconds.
    """

    def __init__(
        self,
        member_id: int,
        transport: Transport,
        leader: Callable[[], int],
        handle: Callable[[RpcRequest], Awaitable[Any]],
        *,
        timeout: float,
        pause: float,
        resend: float,
    ) -> None:
        self._member_id = member_id
        self._transport = transport
        self._leader = leader
        self._handle = handle
        self._timeout = timeout
        self._pause = pause
        self._resend = resend
        self._changed = asyncio.Event()
        self._stopping = False
        self._renewals = RenewalBatcher(self._send_renewals)
        self._overdue: set[asyncio.Task[Any]] = set()
        # By leader, so that the queries to a stalled one do not hold up those to its successor.
        self._query_slots: dict[int, Slots] = defaultdict(
            lambda: Slots(MAX_IN_FLIGHT_QUERIES, backlog_seconds=timeout / 2)
        )

    def leader_changed(self) -> None:
        """Wake the calls that are waiting for a leader."""
        self._changed.set()

    def stop(self) -> None:
        """Fail the calls that are waiting for a leader or in a batch, and later ones, with NodeStopped."""
        self._stopping = True
        self._renewals.stop()
        self._changed.set()

    async def call(self, request: RpcRequest) -> Any:
        """Execute a request on the leader at most once, and return the result.

        It is retried only after NotLeader or LeaderMoving, which mean that it was not executed. Raises
        NoLeader (not executed), PeerUnavailable (outcome unknown), PeerProtocolError, NodeStopped, or the
        leader's error.
        """
        deadline = asyncio.get_running_loop().time() + self._timeout
        while True:
            try:
                leader = await self._find_leader(deadline)
                if leader == self._member_id:
                    return await self._handle(request)
                return await self._send(leader, request, _seconds_until(deadline))
            except NotLeader, LeaderMoving:
                await self._pause_before(deadline, NoLeader("none of the members contacted was the leader"))

    async def call_with_retry(self, request: RpcRequest, began: float | None = None) -> Any:
        """Execute an idempotent request on the leader, and retry until it responds.

        Each attempt goes to the current leader. The timeout counts from the loop's time ``began``, by default
        from now. Raises NoLeader, RequestTimedOut, PeerProtocolError, NodeStopped, or the leader's error.
        """
        deadline = (asyncio.get_running_loop().time() if began is None else began) + self._timeout
        while True:
            try:
                return await self._attempt(request, deadline)
            except NotLeader, LeaderMoving:
                await self._pause_before(deadline, NoLeader("none of the members contacted was the leader"))
            except PeerUnavailable, RequestTimedOut:
                await self._pause_before(deadline, RequestTimedOut("the leader did not respond"))

    async def _attempt(self, request: RpcRequest, deadline: float) -> Any:
        """Execute an idempotent request on the member that leads now."""
        leader = await self._find_leader(deadline)
        if leader == self._member_id:
            return await self._handle(request)
        if not isinstance(request, TimeToLive) and _seconds_until(deadline) > self._timeout - self._pause:
            return await self._forward(leader, request, deadline)  # a fresh renewal needs no timer of its own
        try:
            async with asyncio.timeout_at(deadline):
                return await self._forward(leader, request, deadline)
        except TimeoutError:
            raise RequestTimedOut("the leader did not respond") from None

    async def _forward(self, leader: int, request: RpcRequest, deadline: float) -> Any:
        """Send an idempotent request. A renewal goes in a batch, unless the leader wants it alone."""
        if isinstance(request, KeepAlive):
            ttl = await self._renewals.renew(leader, request.lease)
            if ttl is not None:
                return ttl
        elif isinstance(request, KeepAliveBatch):
            return await self._send_renewals(leader, request.leases)
        elif isinstance(request, TimeToLive):
            async with self._query_slots[leader]:
                if self._leader() != leader or self._stopping or _seconds_until(deadline) <= self._pause:
                    raise PeerUnavailable(f"member {leader:x} has not responded to earlier queries")
                return await self._send_repeatedly(leader, request, _seconds_until(deadline))
        return await self._send_repeatedly(leader, request, _seconds_until(deadline))

    async def _send(self, leader: int, request: RpcRequest, seconds: float) -> Any:
        return decode_rpc_response(await self._transport.call(leader, encode_rpc_request(request), seconds))

    async def _send_repeatedly(
        self, leader: int, request: RpcRequest, seconds: float, is_awaited: Callable[[], bool] = lambda: True
    ) -> Any:
        """Send an idempotent request, and a copy whenever it is overdue, unless the leader has changed.

        A request without a response may be lost or merely slow, so the earlier copies stay in flight.
        """
        deadline = asyncio.get_running_loop().time() + seconds
        copies: list[asyncio.Task[Any]] = []
        try:
            while True:
                copies.append(asyncio.create_task(self._send(leader, request, _seconds_until(deadline))))
                with suppress(TimeoutError):
                    return await self._first_response(copies)
                # If the event loop lags, the next copy is due before the last one has timed out.
                has_expired = _seconds_until(deadline) <= 0
                if has_expired or self._leader() != leader or self._stopping or not is_awaited():
                    raise PeerUnavailable(f"member {leader:x} has not responded")
                copies = [copy for copy in copies if copy.done() or self._keep_or_cancel(copy)]
        finally:
            while copies:
                copies.pop().cancel()  # a finished task then does not log its exception as unhandled

    def _keep_or_cancel(self, copy: asyncio.Task[Any]) -> bool:
        """Keep an overdue RPC in flight, or cancel it if there are too many. Return whether it is kept."""
        if copy not in self._overdue:
            if len(self._overdue) >= MAX_OVERDUE_RPCS:
                copy.cancel()
                return False
            self._overdue.add(copy)
            copy.add_done_callback(self._overdue.remove)
        return True

    async def _first_response(self, copies: list[asyncio.Task[Any]]) -> Any:
        """Return the first response to a copy of an RPC, and remove the copies that fail.

        Raises PeerUnavailable if all have failed, and TimeoutError when the next copy is due.
        """
        async with asyncio.timeout(self._resend) as next_copy:
            while True:
                await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
                copies.sort(key=asyncio.Task.done)  # a finished one comes last
                try:
                    return copies.pop().result()
                except PeerUnavailable:
                    if not copies:
                        raise
                next_copy.reschedule(asyncio.get_running_loop().time() + self._pause)

    async def _send_renewals(
        self, leader: int, leases: list[int], is_awaited: Callable[[], bool] = lambda: True
    ) -> Sequence[int | None]:
        """Send a batch of renewals. Return each lease's TTL, or None if it has to be sent alone.

        A batch gets a whole timeout, so that renewals of any age can share it.
        """
        if len(leases) == 1:
            return [await self._send_repeatedly(leader, KeepAlive(leases[0]), self._timeout, is_awaited)]
        ttls = await self._send_repeatedly(leader, KeepAliveBatch(leases), self._timeout, is_awaited)
        if not isinstance(ttls, list) or len(ttls) != len(leases):
            raise PeerProtocolError(f"malformed response to {len(leases)} renewals")
        return ttls

    async def _pause_before(self, deadline: float, error: RaftKvError) -> None:
        """Sleep before the next attempt, or raise ``error`` if no time would be left for it."""
        if _seconds_until(deadline) <= self._pause:
            raise error
        await asyncio.sleep(self._pause)

    async def serve(self, data: bytes) -> bytes:
        """Execute another member's encoded request, and return the encoded result or error."""
        try:
            return encode_rpc_response(await self._handle(decode_rpc_request(data)))
        except RaftKvError as error:
            return encode_rpc_error(error)

    async def _find_leader(self, deadline: float) -> int:
        while not self._stopping:
            if (leader := self._leader()) != NO_NODE:
                return leader
            self._changed.clear()
            try:
                async with asyncio.timeout_at(deadline):
                    await self._changed.wait()
            except TimeoutError:
                raise NoLeader("no leader was found in time") from None
        raise NodeStopped("the member is stopping")
