"""RPCs between nodes: their encoding, and forwarding to the leader."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import msgpack
import pytest

from raftkv import errors
from raftkv.errors import NodeStopped, NoLeader, NotLeader, PeerUnavailable, RaftKvError
from raftkv.raft import ChangeKind
from raftkv.server.node.leader_rpc import (
    ChangeMembers,
    KeepAlive,
    KeepAliveBatch,
    LeaderRpc,
    RpcRequest,
    TimeToLive,
    decode_rpc_request,
    decode_rpc_response,
    encode_rpc_error,
    encode_rpc_request,
    encode_rpc_response,
)
from raftkv.server.state.commands import RequestId
from raftkv.server.state.membership import MemberChange, MemberChangeKind, encode_change
from tests.server.node.changes import ready_leader
from tests.server.node.loopback import LoopbackCluster, info
from tests.server.node.simulated import on_virtual_time

pytestmark = pytest.mark.quick

REQUEST = ChangeMembers(ChangeKind.ADD_LEARNER, 2**64 - 1, b"\x00\xff")


@pytest.mark.parametrize(
    "sent", [REQUEST, KeepAlive(-(2**63)), TimeToLive(2**63 - 1), KeepAliveBatch([7, -1])]
)
def test_request_round_trips(sent: RpcRequest) -> None:
    decoded = decode_rpc_request(encode_rpc_request(sent))
    assert (type(decoded), decoded) == (type(sent), sent)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb(7),
        msgpack.packb([]),
        msgpack.packb([1, "grow", 2, b""]),
        msgpack.packb([2]),
        msgpack.packb([2, "7"]),
        msgpack.packb([3, 7, 7]),
        msgpack.packb([5, 7]),
        msgpack.packb([5, [7, [7]]]),
        pytest.param(msgpack.packb([5, [7] * 501]), id="oversized batch"),
    ],
)
def test_malformed_request_is_rejected(data: bytes) -> None:
    with pytest.raises(errors.PeerProtocolError):
        decode_rpc_request(data)


def test_request_of_a_newer_version_raises_not_capable() -> None:
    with pytest.raises(errors.NotCapable):
        decode_rpc_request(msgpack.packb([99, "whatever"]))


@pytest.mark.parametrize("value", [None, 0, -1, [1, [2]], b"bytes", "text"])
def test_response_round_trips(value: Any) -> None:
    assert decode_rpc_response(encode_rpc_response(value)) == value


@pytest.mark.parametrize(
    "error",
    [
        NotLeader(7),
        errors.ChangeRefused("not now"),
        errors.LeaderMoving("to 3"),
        errors.NotCapable("old"),
        NoLeader(),
    ],
)
def test_error_is_raised_at_the_caller(error: RaftKvError) -> None:
    with pytest.raises(type(error)) as raised:
        decode_rpc_response(encode_rpc_error(error))
    assert str(raised.value) == str(error)
    assert getattr(raised.value, "leader", None) == getattr(error, "leader", None)


def test_error_without_a_wire_form_becomes_a_timeout() -> None:
    with pytest.raises(errors.RequestTimedOut, match="the disk burns"):
        decode_rpc_response(encode_rpc_error(errors.StorageError("the disk burns")))


@pytest.mark.parametrize(
    "data", [b"", b"\x93\x01", msgpack.packb([2, 0]), msgpack.packb([1, "SystemExit", "x"])]
)
def test_malformed_response_is_rejected(data: bytes) -> None:
    with pytest.raises(errors.PeerProtocolError):
        decode_rpc_response(data)


class FakeTransport:
    """A fake transport that returns or raises the given responses in order."""

    def __init__(self, *responses: bytes | Exception) -> None:
        self.responses = list(responses)
        self.called: list[int] = []

    async def call(self, peer: int, request: bytes, seconds: float) -> bytes:
        self.called.append(peer)
        response = self.responses.pop(0)
        if isinstance(response, Exception):
            raise response
        return response


async def not_local(request: RpcRequest) -> Any:
    raise AssertionError("the request was handled locally")


def leader_rpc(
    transport: FakeTransport,
    leader: Callable[[], int],
    response: Callable[[RpcRequest], Awaitable[Any]] = not_local,
    timeout: float = 20.0,
) -> LeaderRpc:
    return LeaderRpc(1, transport, leader, response, timeout=timeout, pause=0.001, resend=2.0)  # type: ignore[arg-type]


async def test_leader_handles_its_own_request_locally() -> None:
    async def response(request: RpcRequest) -> Any:
        return request

    assert await leader_rpc(FakeTransport(), lambda: 1, response).call(REQUEST) == REQUEST


async def test_call_is_retried_after_not_leader() -> None:
    leaders = iter([2, 3, 2])
    transport = FakeTransport(
        encode_rpc_error(NotLeader(3)),
        encode_rpc_error(errors.LeaderMoving("x")),
        encode_rpc_response("done"),
    )
    assert await leader_rpc(transport, lambda: next(leaders)).call(REQUEST) == "done"
    assert transport.called == [2, 3, 2]


async def test_call_with_unknown_outcome_is_not_retried() -> None:
    transport = FakeTransport(PeerUnavailable("gone"), encode_rpc_response("done"))
    with pytest.raises(PeerUnavailable):
        await leader_rpc(transport, lambda: 2).call(REQUEST)
    assert transport.called == [2]


async def test_idempotent_call_is_retried_until_it_succeeds() -> None:
    leaders = iter([2, 3, 2, 3])
    transport = FakeTransport(
        PeerUnavailable("gone"),
        encode_rpc_error(NotLeader(2)),
        encode_rpc_error(NodeStopped("stopping")),
        encode_rpc_response("done"),
    )
    assert await leader_rpc(transport, lambda: next(leaders)).call_with_retry(KeepAlive(7)) == "done"
    assert transport.called == [2, 3, 2, 3]


@on_virtual_time
async def test_idempotent_call_stops_at_the_timeout() -> None:
    for response, raised in (
        (PeerUnavailable("gone"), errors.RequestTimedOut),
        (encode_rpc_error(NotLeader(2)), NoLeader),
    ):
        never = FakeTransport(*[response] * 10_000)
        with pytest.raises(raised):
            await leader_rpc(never, lambda: 2, timeout=0.0105).call_with_retry(KeepAlive(7))


async def test_idempotent_call_is_not_retried_after_a_rejection() -> None:
    transport = FakeTransport(encode_rpc_error(errors.TooManyRequests("full")), encode_rpc_response("done"))
    with pytest.raises(errors.TooManyRequests):
        await leader_rpc(transport, lambda: 2).call_with_retry(KeepAlive(7))


async def test_call_waits_for_a_leader() -> None:
    known = [0]
    transport = FakeTransport(encode_rpc_response("done"))
    rpc = leader_rpc(transport, lambda: known[0])
    called = asyncio.create_task(rpc.call(REQUEST))
    await asyncio.sleep(0)
    assert not called.done()
    rpc.leader_changed()
    await asyncio.sleep(0)
    assert not called.done() and transport.called == []
    known[0] = 2
    rpc.leader_changed()
    assert await called == "done"


async def test_call_raises_no_leader_if_it_was_never_executed() -> None:
    with pytest.raises(NoLeader):
        await leader_rpc(FakeTransport(), lambda: 0, timeout=0.01).call(REQUEST)
    never = FakeTransport(*[encode_rpc_error(NotLeader(2))] * 10_000)
    with pytest.raises(NoLeader):
        await leader_rpc(never, lambda: 2, timeout=0.01).call(REQUEST)


async def test_stop_fails_a_call_that_waits_for_a_leader() -> None:
    rpc = leader_rpc(FakeTransport(), lambda: 0)
    called = asyncio.create_task(rpc.call(REQUEST))
    await asyncio.sleep(0)
    rpc.stop()
    with pytest.raises(NodeStopped):
        await called


async def test_inconsistent_change_never_reaches_the_log(tmp_path: Path) -> None:
    async with LoopbackCluster(tmp_path) as cluster:
        leader = await ready_leader(cluster)
        last = leader.status().log.last_index
        change = encode_change(MemberChange(RequestId(9, 9, 9), MemberChangeKind.ADD, info(4)))
        for request in (
            ChangeMembers(ChangeKind.ADD_VOTER, 4, b"nonsense"),
            ChangeMembers(ChangeKind.ADD_VOTER, 5, change),
            ChangeMembers(ChangeKind.REMOVE, 4, change),
        ):
            with pytest.raises(errors.RequestTimedOut, match="the leader failed"):
                decode_rpc_response(await leader.serve_rpc(encode_rpc_request(request)))
        assert leader.status().log.last_index == last
