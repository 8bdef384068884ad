"""Calls to failing members: which requests are retried, where, and which error the caller gets."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from itertools import count

import pytest

from raftkv.client import (
    Client,
    Lease,
    LeaseLost,
    LockTimeout,
    NoAnswer,
    OutcomeUnknown,
    Refused,
    Unreachable,
    WrongAnswer,
    http,
    ops,
)
from raftkv.lab.cluster import free_ports
from raftkv.schema.lock import LockRequest, LockResponse
from tests.client.fake import (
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
from tests.client.threaded import CLIENTS

Start = Callable[[Handler], Awaitable[Member]]

NOTHING_HAPPENED = [
    refuses("etcdserver: no leader"),
    refuses("etcdserver: too many requests", 2, 500),
    refuses("raft proposal dropped", 2, 500),
]
IN_DOUBT = [
    disconnects,
    refuses("etcdserver: request timed out"),
    refuses("context deadline exceeded", 4, 504),
    refuses("etcdserver: server stopped"),
    answers("<html>bad gateway</html>", 502),
]


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    """Start fake members that stop at the end of the test."""
    async with AsyncExitStack() as stack:

        async def begin(handler: Handler) -> Member:
            return await stack.enter_async_context(Member(handler).serving())

        yield begin


@pytest.fixture(params=["asyncio", pytest.param("blocking", marks=pytest.mark.long)])
def connect(request):
    if request.param == "asyncio":  # the blocking client has its own event loop
        request.getfixturevalue("virtual_time")
    return CLIENTS[request.param]


def closed_url() -> str:
    return f"http://127.0.0.1:{free_ports(1)[0]}"


async def test_write_fails_over_if_the_connection_is_refused(connect, start: Start) -> None:
    member = await start(succeeds)
    async with connect([closed_url(), member.url]) as client:
        assert (await client.put("k", "v")).revision == 5
    assert member.received == [Request("/v3/kv/put", {"key": "aw==", "value": "dg=="})]


@pytest.mark.parametrize("handler", NOTHING_HAPPENED)
async def test_write_fails_over_if_it_was_not_proposed(connect, start: Start, handler: Handler) -> None:
    first, second = await start(handler), await start(succeeds)
    async with connect([first.url, second.url]) as client:
        await client.put("k", "v")
    assert (first.paths, second.paths) == (["/v3/kv/put"], ["/v3/kv/put"])


@pytest.mark.parametrize("handler", IN_DOUBT)
async def test_write_that_may_have_happened_is_never_resent(connect, start: Start, handler: Handler) -> None:
    first, second = await start(handler), await start(succeeds)
    async with connect([first.url, second.url]) as client:
        for write in (
            lambda: client.put("k", "v"),
            lambda: client.delete("k"),
            lambda: client.txn().then(ops.put("k")).commit(),
            lambda: client.compact(1),
            lambda: client.lease(5, lease_id=7).__aenter__(),
            lambda: client.cluster.add(["http://a:1"]),
        ):
            client._http.endpoints.first = 0
            with pytest.raises(OutcomeUnknown, match="the write may have happened"):
                await write()
    assert len(first.received) == 6
    assert second.received == []


@pytest.mark.parametrize("handler", IN_DOUBT + NOTHING_HAPPENED)
async def test_read_fails_over_after_any_transient_failure(connect, start: Start, handler: Handler) -> None:
    first, second = await start(handler), await start(succeeds)
    async with connect([first.url, second.url]) as client:
        for read in (
            lambda: client.get("k"),
            lambda: client.get_prefix("k"),
            lambda: client.txn().then(ops.get("k")).commit(),
            lambda: client.cluster.members(),
        ):
            client._http.endpoints.first = 0
            await read()
    assert first.paths == second.paths
    assert len(first.received) == 4


async def test_write_on_a_reused_connection_is_not_resent(connect, start: Start) -> None:
    """HTTP libraries tend to resend a request if its pooled connection turns out to be closed."""
    member = await start(succeeds)
    async with connect([member.url]) as client:
        await client.put("k", "1")
        member.handler = disconnects
        with pytest.raises(OutcomeUnknown):
            await client.put("k", "2")
        assert len(member.received) == 2
        member.handler = succeeds
        await client.put("k", "3")


@pytest.mark.parametrize("cut", [0, 1, 20, 60, 120])
async def test_truncated_response_counts_as_no_response(connect, start: Start, cut: int) -> None:
    first, second = await start(succeeds), await start(succeeds)
    first.cut = cut
    async with connect([first.url, second.url]) as client:
        await client.get("k")
        assert len(second.received) == 1
        client._http.endpoints.first = 0
        with pytest.raises(OutcomeUnknown):
            await client.put("k", "v")
    assert len(second.received) == 1


async def test_rejected_request_is_not_retried(connect, start: Start) -> None:
    first, second = await start(refuses("etcdserver: key is not provided", 3, 400)), await start(succeeds)
    async with connect([first.url, second.url]) as client:
        with pytest.raises(Refused, match="key is not provided"):
            await client.put("", "v")
        client._http.endpoints.first = 0
        with pytest.raises(Refused, match="key is not provided"):
            await client.get("")
    assert second.received == []


async def test_silent_member_delays_a_read_and_makes_a_write_unknown(
    connect,
    start: Start,
    shorten_attempts,
) -> None:
    first, second = await start(is_silent), await start(succeeds)
    shorten_attempts(first.url)
    async with connect([first.url, second.url], timeout=1000) as client:
        await client.get("k")
        client._http.endpoints.first = 0
        with pytest.raises(OutcomeUnknown):
            await client.put("k", "v")
    assert (first.paths, second.paths) == (["/v3/kv/range", "/v3/kv/put"], ["/v3/kv/range"])


async def test_call_gives_up_at_its_timeout(connect, start: Start, monkeypatch) -> None:
    silent = await start(is_silent)
    async with connect([silent.url], timeout=0.3) as client:
        with pytest.raises(NoAnswer):
            await client.get("k")
    times = count(step=100)  # from here on, time passes only when the client reads the clock
    monkeypatch.setattr("raftkv.platform.clock.now", lambda: next(times))
    urls = [closed_url(), closed_url()]
    async with connect(urls, timeout=600) as client:
        with pytest.raises(Unreachable) as raised:
            await client.put("k", "v")
    assert all(url in str(raised.value) for url in urls)
    no_leader = await start(refuses("etcdserver: no leader"))
    async with connect([no_leader.url], timeout=600) as client:
        with pytest.raises(Refused, match="no leader"):
            await client.put("k", "v")
    assert len(no_leader.received) > 1


async def test_call_waits_for_a_leader(connect, start: Start) -> None:
    member = await start(refuses("etcdserver: no leader"))
    async with connect([member.url]) as client:
        writing = asyncio.create_task(client.put("k", "v"))
        while len(member.received) < 3:
            await asyncio.sleep(0.01)
        member.handler = succeeds
        await writing


async def test_calls_stay_with_the_member_that_responds(connect, start: Start) -> None:
    first, second = await start(disconnects), await start(succeeds)
    async with connect([first.url, second.url]) as client:
        for _ in range(5):
            await client.get("k")
    assert (len(first.received), len(second.received)) == (1, 5)


@pytest.mark.parametrize(
    ("handler", "write_error"),
    [
        (answers("Not Found", 404), WrongAnswer),
        (answers("moved", 301, "Location: /x\r\n"), OutcomeUnknown),
        (answers("<html>please log in</html>"), OutcomeUnknown),
    ],
)
async def test_response_from_another_service_is_reported(
    connect, start: Start, handler: Handler, write_error: type[Exception]
) -> None:
    member = await start(handler)
    async with connect([member.url]) as client:
        with pytest.raises(write_error, match="is this a member"):
            await client.put("k", "v")
        with pytest.raises(WrongAnswer, match="is this a member"):
            await client.get("k")
    assert len(member.received) == 2


async def test_oversized_response_is_rejected(connect, start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "MAX_REPLY_BYTES", 1000)
    member = await start(answers("x" * 2000))
    async with connect([member.url]) as client:
        with pytest.raises(WrongAnswer, match="exceeds 1000 bytes"):
            await client.get("k")


# ---------------------------------------------------------------- leases and locks


class Leases:
    """A fake member that grants one-second leases, numbered from 1, and records their use."""

    def __init__(self) -> None:
        self.granted = 0
        self.ended: list[int] = []
        self.locks: list[int] = []
        self.lock: Handler = succeeds
        self.keep_alive: Handler = is_silent
        self.ttl = 1

    async def __call__(self, received: Request, reply: Reply) -> None:
        match received.path:
            case "/v3/lease/grant":
                self.granted += 1
                await reply.json({"header": {}, "ID": str(self.granted), "TTL": str(self.ttl)})
            case "/v3/lease/revoke":
                self.ended.append(int(received.body["ID"]))
                await reply.json({"header": {}})
            case "/v3/lease/keepalive":
                await self.keep_alive(received, reply)
            case "/v3/lock/lock":
                self.locks.append(int(received.body["lease"]))
                await self.lock(received, reply)
            case "/v3/kv/range":
                await is_silent(received, reply)
            case path:
                raise AssertionError(path)


async def renews(received: Request, reply: Reply) -> None:
    await reply.begin_stream()
    await reply.result({"header": {}, "ID": received.body["ID"], "TTL": "1"})
    await reply.end_stream()


async def test_lease_that_is_not_renewed_is_lost_near_the_end_of_its_ttl(connect, start: Start) -> None:
    member = await start(Leases())
    clock = asyncio.get_running_loop().time
    async with connect([member.url]) as client:
        before = clock()
        lease = await client.lease(1)
        async with asyncio.timeout(20):
            await lease.lost.wait()
        assert clock() - before >= 0.89
    assert "/v3/lease/keepalive" in member.paths


@pytest.mark.parametrize("is_late", [False, True])
async def test_loss_is_logged_once_even_if_the_holder_notices_it_first(start, caplog, is_late):
    leases = Leases()
    leases.ttl = 60
    async with Client((await start(leases)).url) as client, client.lease(60) as lease:
        if is_late:
            lease._tenure.deadline = 0  # as after a pause of the process
        assert lease.lost.is_set() == is_late
    assert caplog.messages == ["lease 1 is lost: the lease was not renewed in time"] * is_late


async def test_lease_is_lost_if_its_renewal_task_crashes(
    connect, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(lease: Lease) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(Lease, "_renew", fails)
    leases = Leases()
    leases.ttl = 1
    member = await start(leases)
    async with connect([member.url]) as client, asyncio.timeout(10):
        lease = await client.lease(1)
        await lease.lost.wait()


async def test_lease_renewal_fails_over(connect, start: Start) -> None:
    leases, other = Leases(), Leases()
    leases.ttl, leases.keep_alive, other.keep_alive = 3, disconnects, renews
    first, second = await start(leases), await start(other)
    async with connect([first.url, second.url]) as client:
        lease = await client.lease(3)
        async with asyncio.timeout(20):
            while second.paths.count("/v3/lease/keepalive") < 3:
                await asyncio.sleep(0.01)
        assert not lease.lost.is_set()


@pytest.mark.parametrize("lease_id", [0, 1])
async def test_revocation_is_retried_only_if_the_server_chose_the_id(
    connect, start: Start, lease_id: int
) -> None:
    """A chosen id may meanwhile have been granted to another client."""
    first, second = Leases(), Leases()
    first.ttl = 60

    async def disconnects_on_revoke(received: Request, reply: Reply) -> None:
        await (disconnects if received.path == "/v3/lease/revoke" else first)(received, reply)

    one, other = await start(disconnects_on_revoke), await start(second)
    async with connect([one.url, other.url]) as client:
        lease = await client.lease(60, lease_id=lease_id)
        if lease_id:
            with pytest.raises(OutcomeUnknown):
                await lease.revoke()
        else:
            await lease.revoke()
    assert second.ended == ([] if lease_id else [1])


async def test_grant_with_unknown_outcome_is_retried(connect, start: Start) -> None:
    first, second = await start(disconnects), await start(Leases())
    async with connect([first.url, second.url]) as client, client.lease(5) as lease:
        assert lease.id == 1
    assert first.paths == ["/v3/lease/grant"]


@pytest.mark.parametrize(
    "handler", [*IN_DOUBT, refuses("etcdserver: request timed out", 2, 500), *NOTHING_HAPPENED]
)
async def test_lock_with_unknown_outcome_is_retried_with_a_new_lease(
    connect, start: Start, handler: Handler
) -> None:
    """The first lease is revoked beforehand, so that the first attempt can no longer get the lock."""
    first, second = Leases(), Leases()
    first.lock, second.granted = handler, 100
    one, other = await start(first), await start(second)
    async with connect([one.url, other.url]) as client:
        async with client.lock("name") as held:
            assert held.lease.id == 101
            assert second.ended == [1]
        assert second.ended == [1, 101]
    assert (first.locks, second.locks) == ([1], [101])


async def test_lock_wait_leaves_a_member_that_stops_serving(
    connect, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http, "CHECK_SECONDS", 0.01)
    monkeypatch.setattr("raftkv.client.liveness.PROBE_SECONDS", 1)
    checks: list[str] = []
    first, second = Leases(), Leases()
    first.lock, first.ttl, second.ttl = is_silent, 30, 30

    async def loses_its_leader(received: Request, reply: Reply) -> None:
        if received.path != "/v3/kv/range":
            await first(received, reply)
        elif len(checks) < 2:
            checks.append(received.path)
            await reply.json({"header": {}})
        else:
            await reply.refuse("etcdserver: request timed out")

    one, other = await start(loses_its_leader), await start(second)
    async with connect([one.url, other.url], timeout=2) as client, asyncio.timeout(20), client.lock("name"):
        assert (len(checks), len(second.locks)) == (2, 1)


async def test_lock_is_not_retried_after_a_permanent_error(connect, start: Start) -> None:
    leases = Leases()
    leases.lock = refuses("something that nobody has seen", 2, 500)
    member = await start(leases)
    async with connect([member.url]) as client:
        with pytest.raises(OutcomeUnknown, match="nobody has seen"):
            async with client.lock("name"):
                raise AssertionError("locked")
    assert (leases.granted, leases.ended) == (1, [1])


async def test_lock_wait_ends_when_the_lease_is_lost(start: Start) -> None:
    member = await start(is_silent)
    lost = asyncio.Event()
    lost.set()
    async with Client(member.url) as client:
        with pytest.raises(LeaseLost):
            await client._http.wait("/v3/lock/lock", LockRequest(), LockResponse, lost)


async def test_cancelled_lock_wait_revokes_its_lease_and_rejects_a_second_block(start: Start) -> None:
    leases = Leases()
    leases.lock, leases.ttl = is_silent, 60
    async with Client((await start(leases)).url) as client:
        lock = client.lock("name")
        waiting = asyncio.create_task(lock.__aenter__())
        while not leases.locks:
            await asyncio.sleep(0.001)
        with pytest.raises(RuntimeError, match="an object of its own"):
            await lock.__aenter__()
        waiting.cancel()
        await asyncio.wait({waiting})
    assert leases.ended == [1]


async def test_lock_timeout_also_limits_the_wait_for_a_silent_member(connect, start: Start) -> None:
    async with connect((await start(is_silent)).url, timeout=600) as client:
        with pytest.raises(LockTimeout):
            await client.lock("name", timeout=0.05).acquire()


async def test_lock_timeout_during_an_outage_raises_the_error_of_the_outage(connect):
    """Programs take LockTimeout to mean that another instance is doing the job."""
    async with connect(closed_url(), timeout=0.05) as client:
        with pytest.raises((Unreachable, NoAnswer)):
            await client.lock("name", timeout=1).acquire()


async def test_lock_timeout_after_an_outage_raises_lock_timeout(start, monkeypatch):
    leases = Leases()
    leases.lock, leases.ttl = is_silent, 60
    async with Client((await start(leases)).url) as client:
        grant = client._leases.grant

        async def fails_once(ttl):
            monkeypatch.setattr(client._leases, "grant", grant)
            raise Unreachable("down")

        monkeypatch.setattr(client._leases, "grant", fails_once)
        with pytest.raises(LockTimeout):
            await client.lock("name", timeout=2).acquire()


@pytest.mark.parametrize(
    ("handler", "error", "revoked"),
    [(refuses("etcdserver: request is too large", 3, 400), Refused, [1]), (disconnects, OutcomeUnknown, [])],
)
async def test_failed_put_revokes_its_ttl_lease_only_if_it_had_no_effect(
    connect, start, handler, error, revoked
):
    leases = Leases()
    leases.ttl = 60

    async def fails_puts(received: Request, reply: Reply) -> None:
        await (handler if received.path == "/v3/kv/put" else leases)(received, reply)

    async with connect((await start(fails_puts)).url) as client:
        with pytest.raises(error):
            await client.put("k", "v", ttl=60)
    assert leases.ended == revoked
