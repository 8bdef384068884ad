"""Calls and keepalives that arrive together are served in a batch, and still get their own responses."""

import asyncio
import gzip
from collections import defaultdict
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest
from h2.events import DataReceived, ResponseReceived, StreamEnded, StreamReset, TrailersReceived
from h2.settings import SettingCodes

from raftkv.errors import RequestTimedOut
from raftkv.raft import NO_NODE
from raftkv.schema import protobuf
from raftkv.schema.cluster import MemberListRequest, MemberListResponse
from raftkv.schema.kv import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from raftkv.schema.maintenance import StatusRequest, StatusResponse
from raftkv.server.api.grpc.connection import Http2Connection
from raftkv.server.node.leader_rpc import TimeToLive
from raftkv.server.node.renewals import MAX_BATCH_LEASES
from raftkv.server.service import KvService
from raftkv.server.state.auth.store import MEMBER, Principal
from tests.server.api.grpc import raw
from tests.server.api.http.client import exchange
from tests.server.service.fake_node import FakeNode
from tests.server.state.auth.users import users

KEY = RangeRequest(b"a")
PATHS = {
    RangeRequest: "KV/Range",
    StatusRequest: "Maintenance/Status",
    MemberListRequest: "Cluster/MemberList",
    LeaseTimeToLiveRequest: "Lease/LeaseTimeToLive",
}
LINEARIZABLE_LIST = MemberListRequest(linearizable=True)


class Client:
    """Sends calls in one write. ``status`` and ``data`` hold what each stream has received."""

    def __init__(self, connection: raw.RawConnection) -> None:
        self.h2, self.flush, self._events = connection.h2, connection.flush, connection.events()
        self.status, self.data, self._ended = {}, defaultdict(bytes), set()

    def add(self, method: str, data: bytes, *headers: tuple[str, str]) -> int:
        number = self.h2.get_next_available_stream_id()
        fields = dict(raw.HEADERS) | {":path": f"/etcdserverpb.{method}"} | dict(headers)
        self.h2.send_headers(number, list(fields.items()))
        self.h2.send_data(number, data, end_stream=True)
        return number

    async def call(self, *requests, headers=()) -> list[int]:
        numbers = [self.add(PATHS[type(request)], raw.framed(request), *headers) for request in requests]
        await self.flush()
        return numbers

    async def results(self, numbers: list[int]) -> list[str]:
        async with asyncio.timeout(raw.SECONDS):
            while not self._ended.issuperset(numbers):
                match event := await anext(self._events):
                    case DataReceived():
                        self.data[event.stream_id] += event.data
                        self.h2.acknowledge_received_data(len(event.data), event.stream_id)
                    case ResponseReceived() | TrailersReceived():
                        self.status[event.stream_id] = dict(event.headers).get("grpc-status")
                    case StreamEnded() | StreamReset():
                        self._ended.add(event.stream_id)
        return [self.status.get(number, "reset") for number in numbers]

    async def sync(self) -> None:
        """Wait until the member has processed everything sent so far."""
        await self.results(await self.call(RangeRequest(b"a", serializable=True)))

    def messages(self, cls: type, number: int) -> list:
        data, found = self.data[number], []
        while data:
            end = 5 + int.from_bytes(data[1:5])
            found.append(protobuf.decode(cls, data[5:end]))
            data = data[end:]
        return found

    async def renew(self, *leases: int, tail: bytes = b"") -> tuple[str, list[tuple[int, int]]]:
        data = b"".join(raw.framed(LeaseKeepAliveRequest(lease)) for lease in leases)
        number = self.add("Lease/LeaseKeepAlive", data + tail)
        await self.flush()
        (status,) = await self.results([number])
        return status, [(one.ID, one.TTL) for one in self.messages(LeaseKeepAliveResponse, number)]


@pytest.fixture
async def client(port: int) -> AsyncIterator[Client]:
    async with raw.connected(port) as connection:
        await connection.begin()
        yield Client(connection)


async def counted(port: int, code: str, path: str = "KV/Range") -> int:
    service, method = path.split("/")
    page = (await exchange(port, b"GET /metrics HTTP/1.0\r\n\r\n")).decode()
    labels = (
        f'grpc_code="{code}",grpc_method="{method}",grpc_service="etcdserverpb.{service}",grpc_type="unary"'
    )
    return int(page.partition(f"grpc_server_handled_total{{{labels}}} ")[2].split()[0])


async def test_reads_share_a_barrier_and_have_their_own_results(client: Client, node: FakeNode, port) -> None:
    await node.propose(PutRequest(b"a", b"1"))
    await node.propose(PutRequest(b"large", b"x" * 200_000))
    requests = [KEY, RangeRequest(b"large"), RangeRequest(b"none"), RangeRequest(b"a", revision=2)]
    numbers = await client.call(RangeRequest(b"a", revision=99), RangeRequest(), *requests)
    assert await client.results(numbers) == ["11", "3", "0", "0", "0", "0"]
    assert node.barriers == 1
    for number, request in zip(numbers[2:], requests, strict=True):
        assert client.messages(RangeResponse, number) == [await KvService(node).range(request)]
    assert [await counted(port, code) for code in ("OK", "OutOfRange", "InvalidArgument")] == [4, 1, 1]


async def test_read_does_not_join_a_batch_that_waits_at_its_barrier(client: Client, node: FakeNode) -> None:
    barriers = []
    node.read_barrier = lambda: barriers.append(asyncio.Future()) or barriers[-1]
    early = await client.call(KEY)
    await client.sync()
    late = await client.call(KEY)
    await client.sync()
    barriers[0].set_result(None)
    await client.results(early)
    await node.propose(PutRequest(b"a", b"1"))
    barriers[1].set_result(None)
    await client.results(late)
    assert [client.messages(RangeResponse, number)[0].count for number in early + late] == [0, 1]


async def test_failed_barrier_fails_every_read(client: Client, node: FakeNode) -> None:
    node.fail_barrier = RequestTimedOut()
    assert await client.results(await client.call(KEY, KEY)) == ["14", "14"]


async def test_bug_in_one_read_resets_only_its_stream(client: Client, monkeypatch, caplog) -> None:
    monkeypatch.setattr(KvService, "_authorize_read", lambda _, one: one == KEY or 1 / 0)
    assert await client.results(await client.call(RangeRequest(b"b"), KEY)) == ["reset", "0"]
    assert "ZeroDivisionError" in caplog.text


async def test_reset_cancels_only_its_own_read(client: Client, node: FakeNode, port: int) -> None:
    node.hold.clear()
    first, second = await client.call(KEY, KEY)
    await client.sync()
    client.h2.reset_stream(first)
    await client.sync()
    node.hold.set()
    assert await client.results([second]) == ["0"]
    assert await counted(port, "Canceled") == 1


async def test_barrier_is_abandoned_with_its_last_read(client: Client, node: FakeNode) -> None:
    node.hold.clear()
    for number in await client.call(KEY, KEY):
        await client.sync()
        assert not node.cancelled.is_set()
        client.h2.reset_stream(number)
    await client.sync()
    assert node.cancelled.is_set()


async def test_read_is_served_after_a_batch_that_was_cancelled_before_it_began(client: Client) -> None:
    client.h2.reset_stream(client.add("KV/Range", raw.framed(KEY)))
    assert await client.results(await client.call(KEY)) == ["0"]


@pytest.mark.parametrize(
    ("method", "request_"),
    [
        ("Range", KEY),
        ("Range", RangeRequest(b"a", b"b")),
        ("Put", PutRequest(b"a")),
        ("DeleteRange", DeleteRangeRequest(b"a")),
        ("Txn", TxnRequest(success=[RequestOp(request_put=PutRequest(b"%d" % key)) for key in range(20)])),
    ],
)
async def test_calls_keep_their_deadlines(client: Client, node, method, request_) -> None:
    await client.sync()
    node.hold.clear()
    patient, hasty = (
        client.add(f"KV/{method}", raw.framed(request_), ("grpc-timeout", timeout))
        for timeout in ("1H", "1m")
    )
    await client.flush()
    assert await client.results([hasty]) == ["4"]
    node.hold.set()
    assert await client.results([patient]) == ["0"]


async def test_read_is_checked_as_on_the_plain_path(client: Client, node: FakeNode) -> None:
    node.leader = NO_NODE
    assert await client.results(await client.call(KEY, headers=[("hasleader", "true")])) == ["14"]
    node.learners = (node.member_id,)
    assert await client.results(await client.call(KEY)) != ["0"]
    assert node.barriers == 0


async def test_read_is_denied_if_auth_is_enabled_while_it_waits(client: Client, node: FakeNode) -> None:
    passed = asyncio.Event()
    node.read_barrier = passed.wait
    numbers = await client.call(KEY)
    await client.sync()
    for request in users():
        await node.propose(request, MEMBER)
    passed.set()
    assert await client.results(numbers) == ["3"]


@pytest.mark.parametrize("request_", [KEY, RangeRequest(b"a", b"b")], ids=["key", "range"])
async def test_read_does_not_act_as_the_user_of_another_call(client: Client, node, request_) -> None:
    """A compressed request pauses reading, and asyncio resumes it in the context of that request's call."""
    data = gzip.compress(protobuf.encode(LeaseKeepAliveRequest(7)))
    headers = ("token", "root.1"), ("grpc-encoding", "gzip")
    renewal = client.add("Lease/LeaseKeepAlive", b"\1" + len(data).to_bytes(4) + data, *headers)
    await client.flush()
    assert await client.results([renewal]) == ["0"]
    passed = asyncio.Event()
    node.read_barrier = passed.wait
    numbers = await client.call(request_)
    await client.sync()
    for request in users():
        await node.propose(request, MEMBER)
    node.tokens.principal_of = lambda _, revision: Principal("root", revision)
    passed.set()
    assert await client.results(numbers) == ["3"]


async def test_keepalives_share_a_barrier_and_keep_their_order(client: Client, node: FakeNode) -> None:
    await node.propose(LeaseGrantRequest(60, 7))
    await node.propose(LeaseGrantRequest(30, 9))
    assert await client.renew(9, 8, 7) == ("0", [(9, 30), (8, 0), (7, 60)])
    assert node.barriers == 1
    assert await client.renew(*[7] * (MAX_BATCH_LEASES + 2)) == ("0", [(7, 60)] * (MAX_BATCH_LEASES + 2))
    assert node.barriers == 3


async def test_keepalives_on_an_open_stream_keep_to_the_clients_window(client: Client) -> None:
    """The client's library fails if it gets more than its window."""
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 40})
    await client.sync()
    number = client.h2.get_next_available_stream_id()
    fields = dict(raw.HEADERS) | {":path": "/etcdserverpb.Lease/LeaseKeepAlive"}
    client.h2.send_headers(number, list(fields.items()))
    leases = []
    for count in (1, 1, 1, 9, 1):
        batch = range(len(leases) + 1, len(leases) + 1 + count)
        client.h2.send_data(number, b"".join(raw.framed(LeaseKeepAliveRequest(one)) for one in batch))
        leases += batch
        await client.sync()
    client.h2.end_stream(number)
    await client.flush()
    assert await client.results([number]) == ["0"]
    assert [one.ID for one in client.messages(LeaseKeepAliveResponse, number)] == leases


async def test_nothing_is_written_to_a_lost_connection() -> None:
    connection, transport = Http2Connection(Mock(), Mock(), lambda: 0.0), Mock()
    connection.connection_made(transport)
    transport.reset_mock()
    connection.send(b"a response")
    connection.connection_lost(None)
    await asyncio.sleep(0)
    transport.write.assert_not_called()


async def test_keepalives_are_not_answered_without_their_barrier(client: Client, node: FakeNode) -> None:
    node.fail_barrier = RequestTimedOut()
    assert await client.renew(7, 8) == ("14", [])


async def test_keepalives_after_one_that_must_wait_are_renewed_again(client: Client, node: FakeNode) -> None:
    async def stale(leases):
        return [1, None, 3] if len(leases) == 3 else [None]

    node.expiry.keep_alive_batch = stale
    assert await client.renew(7, 8, 9) == ("0", [(7, 1), (8, 0), (9, 0)])


async def test_keepalives_before_a_malformed_one_are_answered(client: Client) -> None:
    assert await client.renew(7, 8, tail=b"\0\0\0\0\1\x08") == ("13", [(7, 0), (8, 0)])


async def test_batched_keepalives_need_a_user_and_a_voter(client: Client, node: FakeNode) -> None:
    node.learners = (node.member_id,)
    assert (await client.renew(7, 8))[1] == []
    node.learners = ()
    for request in users():
        await node.propose(request, MEMBER)
    assert await client.renew(7, 8) == ("3", [])


# ---------------------------------------------------------------- status and member list


async def test_equal_calls_share_a_response_and_are_each_counted(
    client: Client, node: FakeNode, port
) -> None:
    node.status = Mock(wraps=node.status)
    for batches in (1, 2):
        await node.propose(PutRequest(b"a"), MEMBER)
        numbers = await client.call(*[StatusRequest()] * 3)
        assert await client.results(numbers) == ["0"] * 3
        revisions = [client.messages(StatusResponse, number)[0].header.revision for number in numbers]
        assert (revisions, node.status.call_count) == ([1 + batches] * 3, batches)
    assert await counted(port, "OK", PATHS[StatusRequest]) == 6


async def test_only_a_linearizable_member_list_needs_the_barrier(client: Client, node: FakeNode) -> None:
    node.fail_barrier = RequestTimedOut()
    numbers = await client.call(
        MemberListRequest(), LINEARIZABLE_LIST, MemberListRequest(), LINEARIZABLE_LIST
    )
    assert await client.results(numbers) == ["0", "14", "0", "14"]
    assert [one.ID for one in client.messages(MemberListResponse, numbers[2])[0].members] == [node.member_id]


async def test_member_lists_share_only_a_barrier_that_begins_after_them(client: Client, node) -> None:
    barriers, request_ = asyncio.Queue(), LINEARIZABLE_LIST

    async def read_barrier():
        barriers.put_nowait(passed := asyncio.Event())
        await passed.wait()

    node.read_barrier = read_barrier
    hasty = await client.call(request_, headers=[("grpc-timeout", "1m")])
    assert await client.results(hasty) == ["4"]
    barriers = asyncio.Queue()
    early = await client.call(request_, request_, request_)
    first = await barriers.get()
    late = await client.call(request_)
    client.h2.reset_stream(early.pop(0))
    await client.sync()
    first.set()
    assert await client.results(early) == ["0", "0"]
    await client.sync()
    assert (barriers.qsize(), late[0] in client.status) == (1, False)
    barriers.get_nowait().set()
    assert await client.results(late) == ["0"]


@pytest.mark.parametrize(
    "request_", [StatusRequest(), MemberListRequest(), LINEARIZABLE_LIST, LeaseTimeToLiveRequest(7)]
)
async def test_calls_are_checked_before_they_share_anything(client: Client, node: FakeNode, request_) -> None:
    node.leader = NO_NODE
    assert await client.results(await client.call(request_, headers=[("hasleader", "true")])) == ["14"]
    node.leader, node.learners = node.member_id, (node.member_id,)
    assert (await client.results(await client.call(request_)) == ["0"]) == (request_ == StatusRequest())
    node.learners = ()
    for change in users():
        await node.propose(change, MEMBER)
    node.tokens.principal_of = lambda _, revision: Principal("root", revision)
    root = client.add(PATHS[type(request_)], raw.framed(request_), ("token", "root.1"))
    assert await client.results([root, *await client.call(request_)]) == ["0", "3"]


# ---------------------------------------------------------------- time to live


async def test_queries_share_a_confirmation_and_have_their_own_results(client: Client, node) -> None:
    for request in (LeaseGrantRequest(60, 7), LeaseGrantRequest(30, 9), PutRequest(b"a", lease=7)):
        await node.propose(request)
    numbers = await client.call(*map(LeaseTimeToLiveRequest, (9, 8, 7)))
    assert (await client.results(numbers), node.barriers) == (["0"] * 3, 1)
    numbers += await client.call(LeaseTimeToLiveRequest(7, keys=True))
    await client.results(numbers)
    found = [client.messages(LeaseTimeToLiveResponse, number)[0] for number in numbers]
    expected = [(9, 30, []), (8, 0, []), (7, 60, []), (7, 60, [b"a"])]
    assert [(one.ID, one.grantedTTL, one.keys) for one in found] == expected


async def test_queries_go_to_the_next_leader_in_the_time_that_they_have_left(client: Client, node) -> None:
    forwarded = []

    async def forward(question, began):
        forwarded.append((question, began <= deposed_at))
        return [question.lease, 99]

    await node.propose(LeaseGrantRequest(60, 7))
    node.forward_to_leader_with_retry = forward
    node.hold.clear()  # for ever, as with a stalled disk
    numbers = await client.call(*map(LeaseTimeToLiveRequest, (7, 8, 9)))
    await client.sync()
    client.h2.reset_stream(numbers.pop())
    await client.sync()
    deposed_at = asyncio.get_running_loop().time()
    node.lessor.demote()
    assert await client.results(numbers) == ["0", "0"]
    found = [client.messages(LeaseTimeToLiveResponse, number)[0] for number in numbers]
    assert [(one.TTL, one.grantedTTL) for one in found] == [(7, 99), (8, 99)]
    assert forwarded == [(TimeToLive(7), True), (TimeToLive(8), True)]


async def test_a_query_that_fails_at_the_next_leader_fails_no_other(client: Client, node) -> None:
    async def forward(question, began):
        if question.lease == 8:
            raise RequestTimedOut("the leader did not respond")
        return [question.lease, 99]

    node.forward_to_leader_with_retry = forward
    node.hold.clear()
    numbers = await client.call(*map(LeaseTimeToLiveRequest, (7, 8, 9, 7)))
    await client.sync()
    node.lessor.demote()
    assert await client.results(numbers) == ["0", "14", "0", "0"]
