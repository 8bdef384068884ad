"""The workload ports report exactly what is known about a request: not sent, failed, or unknown."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from raftkv.client import Client
from raftkv.client.errors import LeaseNotFound
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.systems.etcd.ports import ROUTES, ClientPort, HttpPort
from raftkv.lab.cluster import free_ports
from raftkv.lab.workloads.port import NotSent, WrongAnswer, is_definite, left_nothing
from raftkv.schema.election import LeaderRequest
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest
from raftkv.schema.lock import LockRequest
from raftkv.schema.watch import WatchCreateRequest
from tests.client.fake import (
    HEADER,
    Handler,
    Member,
    Reply,
    Request,
    answers,
    disconnects,
    is_silent,
    refuses,
    succeeds,
)

pytestmark = pytest.mark.slow

PUT = PutRequest(key=b"k", value=b"v")


def clock() -> float:
    return asyncio.get_running_loop().time()


@pytest.fixture
async def member() -> AsyncIterator[Member]:
    async with Member(succeeds).serving() as member:
        yield member


@pytest.fixture(params=["http", "client"])
def make_port(request: pytest.FixtureRequest, member: Member) -> Callable[[], HttpPort | ClientPort]:
    if request.param == "http":
        return lambda: HttpPort(member.url, clock, 0.5)
    return lambda: ClientPort([member.url], clock, 0.5)


async def failure(make_port: Callable[[], Any], message: Any = PUT) -> Exception:
    async with make_port() as port:
        with pytest.raises((RaftKvError, WrongAnswer)) as caught:
            await port.call(message)
    return caught.value


async def test_response_is_decoded(make_port: Callable[[], Any], member: Member) -> None:
    async with make_port() as port:
        response = await port.call(PUT)
    assert response.header.revision == 5
    assert member.paths == ["/v3/kv/put"]


async def test_a_port_drops_only_the_warnings_of_its_own_client(member: Member, caplog, monkeypatch) -> None:
    logger, put = logging.getLogger("raftkv.client"), Client.put

    async def warn_and_put(client: Client, key: bytes, *arguments: Any, **options: Any) -> Any:
        logger.warning("retrying %s", key)
        return await put(client, key, *arguments, **options)

    monkeypatch.setattr(Client, "put", warn_and_put)
    async with ClientPort([member.url], clock, 60) as port, Client([member.url]) as other:
        await asyncio.gather(port.call(PUT), other.put("during", "v"))
        await port.call(PUT)
        await other.put("after", "v")
    assert caplog.messages == ["retrying during", "retrying after"]


async def test_request_to_a_stopped_node_is_not_sent() -> None:
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    for port in (HttpPort(url, clock, 0.5), ClientPort([url], clock, 0.3)):
        error = await failure(lambda port=port: port)  # type: ignore[misc]
        assert isinstance(error, NotSent)
        assert is_definite(error)


@pytest.mark.parametrize(
    "act",
    [
        pytest.param(disconnects, id="reset after sending"),
        pytest.param(is_silent, id="silent"),
        pytest.param(refuses("etcdserver: request timed out"), id="timed out inside"),
        pytest.param(refuses("etcdserver: leader changed"), id="leader changed"),
        pytest.param(refuses("whatever", code=2, status=500), id="an error without a meaning"),
        pytest.param(refuses("mutex: session is expired", code=2, status=500), id="session expired"),
        pytest.param(answers("<html>", status=502), id="a proxy's error"),
        pytest.param(answers("{}", status=500), id="an empty error"),
    ],
)
async def test_indeterminate_write_is_unknown_and_not_retried(
    act: Handler, make_port: Callable[[], Any], member: Member
) -> None:
    member.handler = act
    error = await failure(make_port)
    assert isinstance(error, RaftKvError)
    assert not is_definite(error)
    assert len(member.received) == 1


@pytest.mark.parametrize(
    ("text", "has_failed"), [("mutex: session is expired", True), ("etcdserver: request canceled", False)]
)
async def test_a_waiter_whose_session_expired_has_left_no_key(text, has_failed, make_port, member):
    member.handler = refuses(text, code=2, status=500)
    assert left_nothing(await failure(make_port, LockRequest(name=b"lock", lease=7))) == has_failed


async def test_truncated_response_is_unknown(make_port: Callable[[], Any], member: Member) -> None:
    member.cut = 50
    error = await failure(make_port)
    assert isinstance(error, RaftKvError)
    assert not is_definite(error)


@pytest.mark.parametrize(
    "act",
    [
        pytest.param(refuses("etcdserver: key is not provided", 3, 400), id="a client's fault"),
        pytest.param(refuses("etcdserver: requested lease not found", 5, 404), id="no lease"),
        pytest.param(refuses("etcdserver: mvcc: database space exceeded", 8, 429), id="no space"),
        pytest.param(answers("no such path", status=404), id="no such path"),
    ],
)
async def test_rejected_request_is_a_definite_failure(
    act: Handler, make_port: Callable[[], Any], member: Member
) -> None:
    member.handler = act
    error = await failure(make_port)
    assert isinstance(error, RaftKvError)
    assert is_definite(error)


async def test_no_leader_is_definite_and_only_the_client_port_retries(member: Member) -> None:
    member.handler = refuses("etcdserver: no leader")
    error = await failure(lambda: HttpPort(member.url, clock, 0.5))
    assert isinstance(error, RaftKvError)
    assert is_definite(error)
    assert len(member.received) == 1
    await failure(lambda: ClientPort([member.url], clock, 0.5))
    assert len(member.received) > 2


async def test_errors_keep_their_type(make_port: Callable[[], Any], member: Member) -> None:
    member.handler = refuses("etcdserver: requested lease not found", 5, 404)
    assert isinstance(await failure(make_port, LeaseTimeToLiveRequest(ID=7)), LeaseNotFound)


@pytest.mark.parametrize("text", ["<html>", "[]", '{"header": 7}', '{"header": {"revision": "x"}}'])
async def test_malformed_complete_response_is_a_finding(
    text: str, make_port: Callable[[], Any], member: Member
) -> None:
    member.handler = answers(text)
    assert isinstance(await failure(make_port), WrongAnswer)


async def test_port_is_usable_after_a_cancelled_write(member: Member) -> None:
    member.handler = is_silent
    async with HttpPort(member.url, clock, 60.0) as port:
        task = asyncio.create_task(port.call(PUT))
        while not member.received:
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert task.cancelled()
        member.handler = succeeds
        assert (await port.call(PUT)).header.revision == 5  # on a new connection


async def test_a_keepalive_is_one_request_and_one_response(
    make_port: Callable[[], Any], member: Member
) -> None:
    async def act(request: Request, reply: Reply) -> None:
        await reply.json({"result": {"header": HEADER, "ID": request.body["ID"], "TTL": "9"}})

    member.handler = act
    async with make_port() as port:
        response = await port.call(LeaseKeepAliveRequest(ID=7))
    assert (response.ID, response.TTL) == (7, 9)


async def test_every_request_has_a_distinct_path() -> None:
    assert len({route.path for route in ROUTES.values()}) == len(ROUTES)


async def test_compaction_waits_for_the_watchers(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = [4, 4, 5]
    for make in (
        lambda: HttpPort(member.url, clock, 0.5, lambda: seen.pop(0) if len(seen) > 1 else seen[0]),
        lambda: ClientPort([member.url], clock, 0.5, lambda: seen.pop(0) if len(seen) > 1 else seen[0]),
    ):
        seen[:] = [4, 4, 5]
        async with make() as port:
            await port.call(CompactionRequest(revision=5))
            assert seen == [5]
            assert len(member.received) == 1
            with monkeypatch.context() as patch, pytest.raises(NotSent):
                patch.setattr("raftkv.lab.chaos.systems.etcd.ports.SEEN_SECONDS", 0.05)
                await port.call(CompactionRequest(revision=6))
            assert len(member.received) == 1
        member.received.clear()


# ---------------------------------------------------------------- watches


async def _one_event(request: Request, reply: Reply) -> None:
    await reply.begin_stream()
    await reply.result({"header": HEADER, "created": True})
    await reply.result({"header": HEADER, "events": [{"kv": {"key": "aw==", "mod_revision": "5"}}]})
    await reply.end_stream()


async def test_watch_yields_its_responses_and_ends_with_its_stream(member: Member) -> None:
    member.handler = _one_event
    async with (
        HttpPort(member.url, clock, 0.5) as port,
        port.watch(WatchCreateRequest(key=b"k")) as responses,
    ):
        found = [response async for response in responses]
    assert [response.created for response in found] == [True, False]
    assert found[1].events[0].kv.mod_revision == 5
    assert len(member.received) == 1


async def test_cancelled_watch_ends_with_the_cancel_response(member: Member) -> None:
    async def act(request: Request, reply: Reply) -> None:
        await reply.begin_stream()
        await reply.result({"header": HEADER, "canceled": True, "compact_revision": "9"})
        await asyncio.Event().wait()

    member.handler = act
    async with (
        HttpPort(member.url, clock, 0.5) as port,
        port.watch(WatchCreateRequest(key=b"k")) as responses,
    ):
        assert [response.compact_revision async for response in responses] == [9]


async def test_compacted_watch_ends_with_a_cancel_response_through_the_client(member: Member) -> None:
    async def act(request: Request, reply: Reply) -> None:
        if request.path == "/v3/kv/range":
            await reply.json({"header": HEADER})
            return
        await reply.begin_stream()
        await reply.result({"header": HEADER, "created": True})
        if len(member.received) > 1:
            await reply.result({"header": HEADER, "canceled": True, "compact_revision": "9"})
            await asyncio.Event().wait()
        await reply.end_stream()

    member.handler = act
    wanted = WatchCreateRequest(key=b"k", start_revision=2)
    async with ClientPort([member.url], clock, 0.5) as port, port.watch(wanted) as responses:
        found = [response async for response in responses]
    assert [one.created for one in found] == [True, False]
    assert (found[-1].canceled, found[-1].compact_revision, found[-1].header.revision) == (True, 9, 9)


async def test_watch_on_a_stopped_node_is_not_sent() -> None:
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    async with HttpPort(url, clock, 0.5) as port:
        with pytest.raises(NotSent):
            async with port.watch(WatchCreateRequest(key=b"k")):
                pass


async def test_a_watch_through_the_client_keeps_a_revision_together(member: Member) -> None:
    async def act(request: Request, reply: Reply) -> None:
        await reply.begin_stream()
        await reply.result({"header": HEADER, "created": True})
        events = [{"kv": {"key": key, "mod_revision": number}} for key, number in TWO_AND_ONE]
        await reply.result({"header": HEADER, "events": events})
        await asyncio.Event().wait()

    member.handler = act
    wanted = WatchCreateRequest(key=b"k", start_revision=5)
    async with ClientPort([member.url], clock, 0.5) as port, port.watch(wanted) as responses:
        created = await anext(responses)
        first, second = await anext(responses), await anext(responses)
    assert created.created
    assert [len(first.events), len(second.events)] == [2, 1]


TWO_AND_ONE = (("aw==", "6"), ("bA==", "6"), ("aw==", "7"))


async def test_malformed_watch_line_is_a_finding(member: Member) -> None:
    async def act(request: Request, reply: Reply) -> None:
        await reply.begin_stream()
        await reply.chunk(b'{"result": 7}\n')
        await asyncio.Event().wait()

    member.handler = act
    async with (
        HttpPort(member.url, clock, 0.5) as port,
        port.watch(WatchCreateRequest(key=b"k")) as responses,
    ):
        with pytest.raises(WrongAnswer):
            await anext(responses)


async def test_election_leaders_are_streamed(make_port: Callable[[], Any], member: Member) -> None:
    async def act(request: Request, reply: Reply) -> None:
        await reply.begin_stream()
        await reply.result({"header": HEADER, "kv": {"key": "aw=="}})
        await reply.end_stream()

    member.handler = act
    async with make_port() as port, port.observe(LeaderRequest(name=b"e")) as leaders:
        assert [one.kv.key async for one in leaders] == [b"k"]


# ---------------------------------------------------------------- both ports against a real server


@pytest.mark.e2e
async def test_both_ports_agree_on_keys_leases_and_watches(urls: list[str], name: str) -> None:
    for number, port in enumerate((HttpPort(urls[0], clock), ClientPort(urls, clock))):
        key = f"{name}{number}".encode()
        async with port:
            put = await port.call(PutRequest(key=key, value=b"v"))
            found = await port.call(RangeRequest(key=key))
            assert (found.count, found.kvs[0].mod_revision) == (1, put.header.revision)
            guard = Compare(key=key, target=2, mod_revision=put.header.revision)
            then = [
                RequestOp(request_put=PutRequest(key=key, value=b"w")),
                RequestOp(request_range=RangeRequest(key=key)),
            ]
            txn = await port.call(TxnRequest(compare=[guard], success=then))
            assert txn.succeeded
            assert txn.responses[1].response_range.kvs[0].value == b"w"
            assert txn.header.revision == put.header.revision + 1
            assert (await port.call(DeleteRangeRequest(key=key))).deleted == 1
            lease = await port.call(LeaseGrantRequest(TTL=60))
            assert (await port.call(LeaseKeepAliveRequest(ID=lease.ID))).TTL == 60
            watched = WatchCreateRequest(key=key, start_revision=put.header.revision)
            async with port.watch(watched) as responses:
                assert (await anext(responses)).created
                revisions: list[int] = []
                while len(revisions) < 3:
                    revisions += [event.kv.mod_revision for event in (await anext(responses)).events]
            assert revisions == [put.header.revision + step for step in range(3)]
