"""Users and tokens from a client's point of view. ``test_auth_matrix`` covers access to every call."""

import asyncio
import json
from base64 import b64encode
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import bcrypt
import pytest
from aiohttp import web
from grpclib.client import UnaryUnaryMethod

from raftkv.client import Client, Refused, SyncClient, Unreachable, WrongAnswer
from raftkv.errors import InvalidAuthToken, NoLeader
from raftkv.schema.auth import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthenticateRequest,
    AuthenticateResponse,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest,
    Permission,
    PermissionType,
)
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse, ServingStatus
from raftkv.schema.kv import DeleteRangeRequest, PutRequest, RangeRequest
from raftkv.schema.lease import LeaseLeasesRequest
from raftkv.server import api
from raftkv.server.api.call_options import CallOptions, address_of
from raftkv.server.api.http.replies import Query
from raftkv.server.api.routes import Route, Routes
from raftkv.server.auth.principal import acting_as, address
from raftkv.server.config import Config
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic
from raftkv.server.service import LeaseService
from raftkv.server.state.auth.store import MEMBER, Principal
from raftkv.server.state.commands import GrantToken
from raftkv.trace import discard
from tests.server.api.grpc.client import connected, streamed
from tests.server.api.http.client import call
from tests.server.api.http.websocket import Socket
from tests.server.node.loopback import LoopbackCluster
from tests.server.service.fake_node import FakeNode

SECONDS = 10
EMPTY, INVALID, DENIED = "user name is empty", "invalid auth token", "permission denied"


@pytest.fixture
async def node() -> FakeNode:
    return FakeNode(Config(bcrypt_cost=4, max_waiting_logins=20))


@pytest.fixture
async def port(node: FakeNode) -> AsyncIterator[int]:
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    port = clients.addresses[0][1]
    for path, body in (
        ("auth/user/add", {"name": "root", "password": "r"}),
        ("auth/user/add", {"name": "stranger", "password": "s"}),
        ("auth/user/grant", {"user": "root", "role": "root"}),
        ("lease/grant", {"ID": 7, "TTL": 60}),
        ("kv/put", {"key": "YQ==", "lease": 7}),
        ("auth/enable", {}),
    ):
        await post(port, path, body)
    yield port
    await clients.stop()


async def post(port: int, path: str, body: dict[str, Any], token: str = "") -> dict[str, Any]:
    headers = f"Authorization: {token}\r\n" if token else ""
    reply = await call(port, f"/v3/{path}", json.dumps(body).encode(), headers=headers)
    found: dict[str, Any] = json.loads(reply.body)
    return found


async def tokens(port: int, node: FakeNode) -> dict[str, str]:
    """Return a token for each test user."""
    found = {"nobody": "", "junk": "x.1"}
    for name, user in (("expired", "root"), ("stranger", "stranger"), ("root", "root")):
        answer = await post(port, "auth/authenticate", {"name": user, "password": user[0]})
        found[name] = answer["token"]
    node.tokens.tick()
    node.tokens._expires_at[found["expired"]] = 0.0
    return found


HASH_OF_NEW = "$2a$04$U/gf1KWfrqjw2PDRKmuhkuFTt4DtZfvrOoJ/b7Cq5TEQroy9jESHu"
ENCODED_HASH = b64encode(HASH_OF_NEW.encode()).decode()


async def working_passwords(port, name):
    attempts = ("", "s", "new", "plain")
    answers = [await post(port, "auth/authenticate", {"name": name, "password": one}) for one in attempts]
    return [password for password, answer in zip(attempts, answers, strict=True) if "token" in answer]


@pytest.mark.parametrize(
    ("path", "name", "fields", "working"),
    [
        ("changepw", "stranger", {"hashedPassword": ENCODED_HASH}, ["new"]),
        (
            "changepw",
            "stranger",
            {"hashedPassword": b64encode(f"{HASH_OF_NEW}\n".encode()).decode()},
            ["new"],
        ),
        ("changepw", "stranger", {"hashedPassword": ENCODED_HASH, "password": "plain"}, ["plain"]),
        ("changepw", "stranger", {}, []),
        ("add", "ann", {"hashedPassword": ENCODED_HASH}, ["new"]),
        ("add", "ann", {"hashedPassword": ENCODED_HASH, "password": "plain"}, ["plain"]),
        ("add", "ann", {"hashedPassword": ENCODED_HASH, "options": {"no_password": True}}, []),
        ("add", "ann", {}, [""]),  # as in etcd
    ],
)
async def test_only_the_password_that_was_set_logs_in(port, node, *, path, name, fields, working):
    root = (await tokens(port, node))["root"]
    assert "header" in await post(port, f"auth/user/{path}", {"name": name, **fields}, root)
    assert await working_passwords(port, name) == working


@pytest.mark.parametrize("hashed", [HASH_OF_NEW, "bmV3", "/w==", "ä", " "])
async def test_a_malformed_hash_is_refused_and_changes_nothing(port, node, hashed):
    root = (await tokens(port, node))["root"]
    for path, name, working in (("changepw", "stranger", ["s"]), ("add", "ann", [])):
        answer = await post(port, f"auth/user/{path}", {"name": name, "hashedPassword": hashed}, root)
        assert "must be a bcrypt hash" in answer["message"]
        assert await working_passwords(port, name) == working


@pytest.mark.parametrize(
    ("password", "message"),
    [
        ("p" * 73, "bcrypt: password length exceeds 72 bytes"),
        ("é" * 37, "bcrypt: password length exceeds 72 bytes"),
        ("пароль".encode("cp1251").decode(errors="surrogateescape"), "not valid UTF-8"),
    ],
    ids=["long", "long in bytes", "not UTF-8"],
)
async def test_a_password_that_others_would_match_cannot_be_set(port, node, password, message):
    root = (await tokens(port, node))["root"]
    for path, name, working in (("changepw", "stranger", ["s"]), ("add", "ann", [])):
        answer = await post(port, f"auth/user/{path}", {"name": name, "password": password}, root)
        assert message in answer["message"]
        assert await working_passwords(port, name) == working


@pytest.mark.parametrize("password", ["p" * 72, "пароль", "🔑"])
async def test_the_longest_password_and_any_script_can_be_set(port, node, password):
    root = (await tokens(port, node))["root"]
    await post(port, "auth/user/add", {"name": "ann", "password": password}, root)
    for given, works in ((password, True), (password[:-1] + "x", False)):
        assert ("token" in await post(port, "auth/authenticate", {"name": "ann", "password": given})) is works


@pytest.mark.parametrize("password", ["p" * 80, "caf\udce9"], ids=["long", "not UTF-8"])
async def test_a_stored_password_that_could_not_be_set_today_logs_in(port, node, password):
    root = (await tokens(port, node))["root"]
    as_hashed = password.replace("\udce9", "\N{REPLACEMENT CHARACTER}").encode()[:72]
    hashed = b64encode(bcrypt.hashpw(as_hashed, bcrypt.gensalt(4))).decode()
    await post(port, "auth/user/add", {"name": "ann", "hashedPassword": hashed}, root)
    assert "token" in await post(port, "auth/authenticate", {"name": "ann", "password": password})


async def test_sync_client_logs_in_again_when_its_token_expires(port: int, node: FakeNode) -> None:
    client = SyncClient([f"http://127.0.0.1:{port}"], login=("root", "r"))
    assert await asyncio.to_thread(client.get, b"a") == b""
    node.machine.auth.tokens.clear()
    assert (await asyncio.to_thread(client.put, b"a", b"1"))["header"]["revision"] == "3"
    stranger = SyncClient([f"http://127.0.0.1:{port}"], login=("stranger", "s"))
    with pytest.raises(Refused, match="permission denied"):
        await asyncio.to_thread(stranger.get, b"a")
    with pytest.raises(Refused, match="invalid user ID or password"):
        await asyncio.to_thread(SyncClient([f"http://127.0.0.1:{port}"], login=("root", "x")).get, b"a")


async def test_health_watch_accepts_an_expired_token(port: int, node: FakeNode) -> None:
    shown = await tokens(port, node)
    async with connected(port) as channel:
        for token in (shown["junk"], shown["expired"]):
            async with streamed(channel, "grpc.health.v1.Health/Watch", metadata={"token": token}) as stream:
                await stream.send_message(HealthCheckRequest(), end=True)
                assert await stream.recv_message() == HealthCheckResponse(ServingStatus.SERVING)
                await stream.cancel()


async def test_credentials_are_harmless_while_auth_is_disabled(node: FakeNode, port: int) -> None:
    await node.propose(AuthDisableRequest(), MEMBER)
    client = SyncClient([f"http://127.0.0.1:{port}"], login=("root", "r"))
    assert await asyncio.to_thread(client.get, b"a") == b""


async def test_async_client_logs_in_again_for_calls_and_streams(port: int, node: FakeNode) -> None:
    async with Client([f"http://127.0.0.1:{port}"], login=("root", "r")) as client:
        assert (await client.put("a", "1")).revision == 3
        node.machine.auth.tokens.clear()
        async with asyncio.timeout(SECONDS):
            async for event in client.watch("a", start_revision=3):
                assert event.kv.value == b"1"
                break
        node.machine.auth.tokens.clear()
        found = await client.get("a")
        assert found is not None
        assert found.value == b"1"


async def waiting_for_a_lock(port: int, node: FakeNode, token: str) -> asyncio.Task[dict[str, Any]]:
    """Let one lease hold the lock and another one wait for it."""
    await post(port, "lease/grant", {"ID": 8, "TTL": 60}, token)
    await post(port, "lock/lock", {"name": "bA==", "lease": 7}, token)
    waiting = asyncio.create_task(post(port, "lock/lock", {"name": "bA==", "lease": 8}, token))
    while not node.metrics.watch_streams:
        await asyncio.sleep(0)
    return waiting


async def test_lock_waiter_survives_changes_to_the_auth_store(port: int, node: FakeNode) -> None:
    root = (await tokens(port, node))["root"]
    async with asyncio.timeout(SECONDS):
        waiting = await waiting_for_a_lock(port, node, root)
        await post(port, "auth/user/add", {"name": "new"}, root)
        await post(port, "lock/unlock", {"key": "bC83"}, root)
        assert (await waiting)["key"] == "bC84"


async def test_lock_waiter_that_loses_its_token_leaves_no_key(port: int, node: FakeNode) -> None:
    root = (await tokens(port, node))["root"]
    async with asyncio.timeout(SECONDS):
        waiting = await waiting_for_a_lock(port, node, root)
        await node.propose(AuthUserChangePasswordRequest("root", "", "x"), MEMBER)
        await node.propose(DeleteRangeRequest(b"l/7"), MEMBER)
        assert (await waiting)["error"]
    assert node.machine.store.range(RangeRequest(b"l/", b"l0")).kvs == []


async def test_watch_stream_survives_changes_to_other_users_only(port: int, node: FakeNode) -> None:
    root = (await tokens(port, node))["root"]
    socket = await Socket.open(port, "/v3/watch", f"Authorization: {root}\r\n")
    create = json.dumps({"create_request": {"key": "YQ=="}}).encode()
    for change, refusal in (
        (AuthUserAddRequest("new", hashedPassword="x"), None),
        (AuthUserChangePasswordRequest("root", "", "x"), "invalid auth token"),
    ):
        await node.propose(change, MEMBER)
        socket.send(create)
        reply = json.loads(await socket.text())["result"]
        assert reply["created"]
        assert refusal is None or refusal in reply["cancel_reason"]
        assert reply.get("canceled", False) is (refusal is not None)
    socket.abort()


async def test_login_that_races_a_password_change_gets_no_token(
    port: int, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    propose = node.propose

    async def changed_just_before(request: Any, principal: Principal) -> Any:
        monkeypatch.setattr(node, "propose", propose)
        hashed = node.machine.auth.users["root"].hashed
        await propose(AuthUserChangePasswordRequest("stranger", "", hashed), MEMBER)
        return await propose(request, principal)

    monkeypatch.setattr(node, "propose", changed_just_before)
    answer = await post(port, "auth/authenticate", {"name": "stranger", "password": "s"})
    assert "invalid user ID or password" in answer["error"]


async def test_concurrent_calls_of_one_client_share_a_login(port: int, node: FakeNode) -> None:
    async with Client([f"http://127.0.0.1:{port}"], login=("root", "r")) as client:
        for _ in range(2):
            node.machine.auth.tokens.clear()
            await asyncio.gather(*(client.get("a") for _ in range(10)))
            assert len(node.machine.auth.tokens) == 1


async def test_write_fails_definitely_if_its_login_gets_no_response() -> None:
    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(hang_up, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with Client([url], timeout=1, login=("root", "r")) as client:
            with pytest.raises(Unreachable):
                await client.put("a", "1")
        with pytest.raises(Unreachable):
            await asyncio.to_thread(SyncClient([url], login=("root", "r")).put, b"a", b"1")


async def test_no_password_is_hashed_for_an_unauthorized_caller(
    port: int, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    stranger = (await tokens(port, node))["stranger"]
    monkeypatch.delattr("bcrypt.hashpw")
    for path in ("auth/user/add", "auth/user/changepw"):
        assert EMPTY in (await post(port, path, {"name": "x", "password": "x"}))["error"]
        assert DENIED in (await post(port, path, {"name": "x", "password": "x"}, stranger))["error"]


async def test_fault_endpoints_check_only_their_own_token(port: int, node: FakeNode) -> None:
    async def page(request: web.BaseRequest, query: Query) -> web.Response:
        return web.Response(text=request.headers["Authorization"])

    more = {"/raftkv/v1/chaos": page}
    clients, _ = api.build_listeners(node, lambda: 1e9, EventBus(discard, lambda: 0.0), Traffic(), more)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    other = clients.addresses[0][1]
    reply = await call(other, "/raftkv/v1/chaos", method="GET", headers="Authorization: Bearer chaos\r\n")
    assert reply.body == b"Bearer chaos"
    reply = await call(other, "/raftkv/v1/log", method="GET", headers="Authorization: Bearer chaos\r\n")
    assert INVALID in reply.body.decode()
    await clients.stop()


async def test_watch_ends_when_its_user_loses_read_permission(port: int, node: FakeNode) -> None:
    for request in (
        AuthRoleAddRequest("r"),
        AuthRoleGrantPermissionRequest("r", Permission(PermissionType.READ, b"a", b"c")),
        AuthUserGrantRoleRequest("stranger", "r"),
    ):
        await node.propose(request, MEMBER)
    stranger = (await tokens(port, node))["stranger"]
    socket = await Socket.open(port, "/v3/watch", f"Authorization: {stranger}\r\n")
    for key in ("YQ==", "Yg=="):
        socket.send(json.dumps({"create_request": {"key": key}}).encode())
        assert json.loads(await socket.text())["result"]["created"]
    await node.propose(PutRequest(b"a", b"1"), MEMBER)
    assert json.loads(await socket.text())["result"]["events"]
    await node.propose(AuthRoleRevokePermissionRequest("r", b"a", b"c"), MEMBER)
    await node.propose(AuthRoleGrantPermissionRequest("r", Permission(PermissionType.READ, b"b")), MEMBER)
    await node.propose(PutRequest(b"a", b"secret"), MEMBER)
    ended = json.loads(await socket.text())["result"]
    assert ended["canceled"]
    assert DENIED in ended["cancel_reason"]
    await node.propose(PutRequest(b"a", b"secret"), MEMBER)
    await node.propose(PutRequest(b"b", b"2"), MEMBER)
    assert json.loads(await socket.text())["result"]["events"][0]["kv"]["key"] == "Yg=="
    socket.abort()


async def test_sync_client_logs_in_for_debug_endpoints_too(port: int) -> None:
    client = SyncClient([f"http://127.0.0.1:{port}"], login=("root", "r"))
    with pytest.raises(WrongAnswer, match="HTTP 404"):  # not the 400 of a missing token
        await asyncio.to_thread(client.get_json, "/raftkv/v1/none")


async def test_permission_check_of_lease_keys_yields_to_the_event_loop(
    port: int, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftkv.server.service.lease.CHECK_SLICE_KEYS", 10, raising=False)
    for request in (
        AuthRoleAddRequest("r"),
        AuthRoleGrantPermissionRequest("r", Permission(PermissionType.READ, b"a", b"c")),
        AuthUserGrantRoleRequest("stranger", "r"),
        *(PutRequest(b"a%d" % number, b"", 7) for number in range(100)),
    ):
        await node.propose(request, MEMBER)
    who = Principal("stranger", node.machine.auth.revision)
    turns = 0
    with acting_as(lambda: who):
        listing = asyncio.ensure_future(LeaseService(node).leases(LeaseLeasesRequest()))  # type: ignore[arg-type]
        while not listing.done():
            turns += 1
            await asyncio.sleep(0)
    assert [lease.ID for lease in (await listing).leases] == [7]
    assert turns >= 10


async def test_wrong_passwords_do_not_starve_logins_from_another_address(
    port: int, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Password checks are slow, and run one at a time."""
    go_on, looked = asyncio.Event(), []

    async def look(call: Any, *arguments: Any) -> Any:
        looked.append(address())
        await go_on.wait()
        return call(*arguments)

    async def log_in(place: str, password: str) -> None:
        monkeypatch.setattr("raftkv.server.api.http.gateway.address_of", lambda _: place)
        before = node.barriers
        login = asyncio.create_task(post(port, "auth/authenticate", {"name": "root", "password": password}))
        while node.barriers == before:
            await asyncio.sleep(0)
        logins.append(login)

    logins: list[asyncio.Task[dict[str, Any]]] = []
    await post(port, "auth/authenticate", {"name": "root", "password": "r"})  # the first one takes longer
    monkeypatch.setattr("raftkv.server.service.auth._in_thread", look)
    for guess in range(20):
        await log_in("10.0.0.1", str(guess))
    await log_in("10.0.0.2", "r")
    go_on.set()
    *guesses, honest = await asyncio.gather(*logins)
    assert honest["token"]
    assert all("invalid user ID or password" in guess["error"] for guess in guesses)
    assert looked.index("10.0.0.2") == 2, "after the running check and one more from the other address"


async def test_logins_over_the_queue_limit_are_rejected_and_counted(
    port: int, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_on = asyncio.Event()

    async def look(call: Any, *arguments: Any) -> Any:
        await go_on.wait()
        return call(*arguments)

    await post(port, "auth/authenticate", {"name": "root", "password": "r"})  # the first one takes longer
    monkeypatch.setattr("raftkv.server.service.auth._in_thread", look)
    most = node.config.max_waiting_logins
    logins = [
        asyncio.create_task(post(port, "auth/authenticate", {"name": "root", "password": str(guess)}))
        for guess in range(most + 1)
    ]
    done, waiting = await asyncio.wait(logins, return_when=asyncio.FIRST_COMPLETED)
    assert [login.result()["error"] for login in done] == [
        "raftkv: too many logins of this user are waiting, try again later"
    ]
    assert node.metrics.refused["max-waiting-logins"] == 1
    go_on.set()
    assert all("invalid user ID" in answer["error"] for answer in await asyncio.gather(*waiting))


async def test_burst_of_valid_logins_shares_one_password_check(port, node, monkeypatch):
    burst, barriers, checks = 3 * node.config.max_waiting_logins, node.barriers, []

    async def after_the_burst(call, *arguments):
        while node.barriers < barriers + burst:
            await asyncio.sleep(0)
        checks.append(call.__name__)
        return call(*arguments)

    monkeypatch.setattr("raftkv.server.service.auth._in_thread", after_the_burst)
    logins = (post(port, "auth/authenticate", {"name": "root", "password": "r"}) for _ in range(burst))
    assert len({answer["token"] for answer in await asyncio.gather(*logins)}) == burst
    assert checks.count("_verify") == 1


async def test_login_is_attributed_to_the_clients_address(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []
    monkeypatch.setattr("raftkv.server.service.auth.address", lambda: seen.append(address()) or address())
    await post(port, "auth/authenticate", {"name": "root", "password": "r"})
    async with connected(port) as channel:
        method = UnaryUnaryMethod(
            channel, "/etcdserverpb.Auth/Authenticate", AuthenticateRequest, AuthenticateResponse
        )
        assert (await method(AuthenticateRequest("root", "r"))).token
    assert set(seen) == {"127.0.0.1"}


@pytest.mark.parametrize(
    ("peer", "found"),
    [
        (("10.1.2.3", 4), "10.1.2.3"),
        (("::ffff:10.1.2.3", 4, 0, 0), "10.1.2.3"),
        (("2001:db8:1:2:3::4", 4, 0, 0), "2001:db8:1:2::/64"),
        (("fe80::1%eth0", 4, 0, 2), "fe80::/64"),
        ("", ""),
    ],
)
def test_client_address_is_its_ipv4_address_or_ipv6_prefix(peer: Any, found: str) -> None:
    class Connected(asyncio.BaseTransport):
        def get_extra_info(self, name: str, default: Any = None) -> Any:
            return peer

    assert address_of(Connected()) == found


async def test_token_works_at_a_member_that_has_not_applied_it_yet(tmp_path: Path) -> None:
    async with LoopbackCluster(tmp_path) as cluster:
        leader = await cluster.leader()
        node, behind = cluster.node(leader), leader % 3 + 1
        for request in (
            AuthUserAddRequest("root", hashedPassword="r"),
            AuthUserGrantRoleRequest("root", "root"),
            AuthEnableRequest(),
        ):
            await node.propose(request, MEMBER)
        await cluster.converged()
        cluster.network.isolate(behind)
        token = (
            await node.propose(GrantToken("root", "abc"), Principal("root", node.machine.auth.revision))
        ).token
        routes = Routes(cluster.node(behind), lambda: 0.0)
        read = routes.by_path["/v3/kv/range"]
        assert isinstance(read, Route)
        options = CallOptions(None, needs_leader=False, token=token, headers={})
        soon = options._replace(seconds=0.01)
        with pytest.raises(TimeoutError):  # the call's timeout, not the member's
            await routes.admission.answer(read.call, RangeRequest(b"a"), soon)
        with pytest.raises(TimeoutError):  # the same for a stream
            await routes.admission.caller_of(soon)
        while cluster.node(behind).has_leader:
            await asyncio.sleep(0.01)
        with pytest.raises(NoLeader):
            await routes.admission.answer(read.call, RangeRequest(b"a"), options._replace(needs_leader=True))
        with pytest.raises(NoLeader):
            await routes.admission.caller_of(options._replace(needs_leader=True))
        asked = asyncio.create_task(routes.admission.caller_of(options._replace(seconds=60.0)))
        await asyncio.sleep(0)
        cluster.network.heal()
        caller, left = await asked
        assert caller().user == "root"
        assert left.seconds is not None
        assert 0 < left.seconds < 60  # the wait counts against the call's timeout
        for invented in ("abc.999999999", f"abc.{'9' * 99}", "abc."):
            with pytest.raises(InvalidAuthToken):
                await routes.admission.caller_of(options._replace(token=invented))


async def test_debug_endpoint_waits_for_a_token_that_is_not_applied_yet(port: int, node: FakeNode) -> None:
    token = f"abc.{node.applied_index + 1}"
    node.hold.clear()
    node.started.clear()
    headers = f"Authorization: {token}\r\n"
    asked = asyncio.create_task(call(port, "/raftkv/v1/none", method="GET", headers=headers))
    async with asyncio.timeout(SECONDS):
        await node.started.wait()
    node.hold.set()  # wakes the request once the member has applied the token
    granted = await node.propose(GrantToken("root", "abc"), Principal("root", node.machine.auth.revision))
    assert granted.token == token
    assert (await asked).status == "HTTP/1.1 404 Not Found"  # and not 400
    node.fail_barrier = NoLeader()
    refused = await call(port, "/raftkv/v1/none", method="GET", headers="Authorization: abc.99999\r\n")
    assert (refused.status, json.loads(refused.body)) == (
        "HTTP/1.1 503 Service Unavailable",
        {"error": "etcdserver: no leader"},
    )


async def test_active_stream_keeps_its_token_alive(port, node):
    """As in etcd, where every request on a stream uses the token again."""
    now = 0.0
    node.tokens._now = lambda: now
    token = (await post(port, "auth/authenticate", {"name": "root", "password": "r"}))["token"]
    caller, _ = await Routes(node, lambda: 1e9).admission.caller_of(CallOptions(None, False, token, {}))
    for _ in range(3):
        now += node.tokens._ttl / 2
        caller()
    await node.propose(AuthRoleAddRequest("unrelated"), MEMBER)
    assert caller().user == "root"
