"""Logins, and the streams and waits that are open when authentication changes."""

import asyncio
import pickle

import pytest

from raftkv.client import Client, Refused, SyncClient, Tls, WatchCanceled, sync_streams
from raftkv.client.responses import AUTHENTICATE
from raftkv.errors import RequestTimedOut
from raftkv.schema.auth import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
    Permission,
    PermissionType,
)
from raftkv.schema.kv import CompactionRequest, PutRequest
from raftkv.server import api
from raftkv.server.config import Config
from raftkv.server.state.auth.store import MEMBER
from raftkv.tls.contexts import server_context
from tests.authority import Authority
from tests.client.fake import Member, is_silent, refuses, succeeds
from tests.server.service.fake_node import FakeNode
from tests.waiting import until

APP = ("app", "secret")


class Store:
    """A member whose users exist, but whose authentication is not enabled yet. ``app`` may use ``app/``."""

    def __init__(self, directory):
        files = {"cert_file": "unused", "key_file": "unused", "trusted_ca_file": "unused"}
        self.node = FakeNode(
            Config(bcrypt_cost=4, client_cert_auth=True, listen_client_urls=("https://127.0.0.1:1",), **files)
        )
        self.authority = Authority(directory)
        self.listener = api.build(self.node, lambda: 1e9)

    async def start(self):
        context = server_context(self.authority.issue("server", "127.0.0.1"))
        await self.listener.start(["http://127.0.0.1:0", "https://127.0.0.1:0"], tls=lambda: context)
        plain, secure = (port for _, port in self.listener.addresses)
        self.url, self.tls_url = f"http://127.0.0.1:{plain}", f"https://127.0.0.1:{secure}"
        for name in ("root", "app", "stranger"):
            user = {"name": name, "password": "secret"}
            await asyncio.to_thread(SyncClient(self.url).write, "/v3/auth/user/add", user)
            await self.apply(AuthRoleAddRequest(name), AuthUserGrantRoleRequest(name, name))
        permission = Permission(PermissionType.READWRITE, b"app/", b"app0")
        await self.apply(AuthRoleGrantPermissionRequest("app", permission))

    async def apply(self, *requests):
        for request in requests:
            await self.node.propose(request, MEMBER)

    def client(self, login=None, certificate=None):
        if certificate is None:
            return Client(self.url, login=login)
        files = self.authority.issue(certificate)
        return Client(self.tls_url, login=login, tls=Tls(self.authority.path, files.certificate, files.key))


@pytest.fixture
async def store(tmp_path):
    store = Store(tmp_path)
    await store.start()
    yield store
    await store.listener.stop()


@pytest.mark.parametrize(("login", "certificate"), [(APP, None), (None, "app"), (APP, "stranger")])
async def test_permitted_client_carries_on_when_authentication_is_enabled(store, login, certificate):
    async with store.client(login, certificate) as client, client.watch("app/k") as watch:
        election = client.election("app/leader")
        leaders = election.observe()
        async with election.campaign("first", ttl=600):
            assert (await leaders.next()).value == b"first"
            second = asyncio.create_task(election.campaign("second", ttl=600).acquire())
            while (await client.get_prefix("app/leader/")).count < 2:
                await asyncio.sleep(0.01)
            await store.apply(AuthEnableRequest(), PutRequest(b"app/k", b"1"), PutRequest(b"app/k", b"2"))
            assert [(await watch.next()).value for _ in range(2)] == [b"1", b"2"]
        leadership = await second
        assert (await leaders.next()).value == b"second"
        await leadership.release()


@pytest.mark.parametrize(
    ("login", "certificate"),
    [(None, None), (("stranger", "secret"), None), (("app", "x"), None), (None, "x")],
)
async def test_other_clients_get_nothing_once_authentication_is_enabled(store, login, certificate):
    async with store.client(login, certificate) as client, client.watch("app/k") as watch:
        await store.apply(AuthEnableRequest(), PutRequest(b"app/k", b"secret"))
        with pytest.raises(Refused, match=r"user name is empty|permission denied|authentication failed"):
            await watch.next()


async def test_quiet_watch_resumes_although_its_start_was_compacted(store):
    async with store.client(APP) as client, client.watch("app/k", start_revision=1) as watch:
        await store.apply(*[PutRequest(b"other")] * 5, CompactionRequest(5), AuthEnableRequest())
        await store.apply(PutRequest(b"app/k", b"1"))
        assert (await watch.next()).value == b"1"


async def test_watch_ends_when_its_permission_is_revoked(store):
    await store.apply(AuthEnableRequest())
    async with store.client(APP) as client, client.watch("app/k") as watch:
        await store.apply(AuthUserRevokeRoleRequest("app", "app"), PutRequest(b"app/k", b"secret"))
        for denied in (watch, client.watch("app/k")):
            with pytest.raises(WatchCanceled, match="permission denied"):
                await denied.next()


async def test_calls_and_streams_share_one_login(store):
    async def use(client, key):
        async with client.watch(key) as watch, client.lock(key, ttl=600):
            await client.put(key)
            await watch.next()

    await store.apply(AuthEnableRequest())
    async with store.client(APP) as client:
        for _ in range(2):
            await asyncio.gather(*(use(client, f"app/{number}") for number in range(5)))
            assert len(store.node.machine.auth.tokens) == 1
            store.node.machine.auth.tokens.clear()


async def test_watch_of_the_command_line_logs_in_again(store):
    client = pickle.loads(pickle.dumps(SyncClient(store.url, login=APP)))
    request = {"key": "YXBwL2s="}
    replies = sync_streams.watch(client, request, pause=lambda _: None)
    assert (await asyncio.to_thread(next, replies))["created"]
    await store.apply(AuthEnableRequest(), PutRequest(b"app/k", b"1"))
    assert await asyncio.to_thread(next, (reply for reply in replies if "events" in reply))
    replies.close()
    store.node.machine.auth.tokens.clear()
    replies = sync_streams.watch(client, request, pause=lambda _: None)
    assert (await asyncio.to_thread(next, replies))["created"]
    replies.close()


@pytest.mark.parametrize(
    ("path", "refusal"),
    [
        (AUTHENTICATE, refuses("raftkv: too many logins of this user are waiting, try again later", 8, 429)),
        (AUTHENTICATE, refuses("etcdserver: request timed out")),
        ("/v3/kv/put", refuses("etcdserver: revision of auth store is old", 3, 400)),
    ],
)
async def test_write_waits_out_repeated_trouble_with_its_login(path, refusal):
    async def handler(request, reply):
        if request.path == path and member.paths.count(path) <= 3:
            await refusal(request, reply)
        elif request.path == AUTHENTICATE:
            await reply.json({"token": str(len(member.paths))})
        else:
            await succeeds(request, reply)

    async with Member(handler).serving() as member, Client(member.url, login=APP, timeout=None) as client:
        assert (await client.put("k")).revision == 5


async def test_login_at_a_frozen_member_does_not_hold_up_the_others(store, monkeypatch):
    monkeypatch.setattr("raftkv.client.http.STALLED_LOGIN_SECONDS", 0.01)
    async with (
        Member(is_silent).serving() as frozen,
        Client([frozen.url, store.url], login=APP, timeout=600) as client,
    ):
        stuck = asyncio.create_task(client.cluster.status(frozen.url))
        await until(lambda: frozen.paths)
        await client.cluster.status(store.url)
        assert not stuck.done()
        stuck.cancel()
        await asyncio.wait({stuck})


async def test_watch_of_a_deleted_user_does_not_pass_to_a_new_user_of_that_name(store):
    await store.apply(AuthEnableRequest())
    async with store.client(APP) as client, client.watch("app/k") as watch:
        await store.apply(AuthUserDeleteRequest("app"), AuthUserAddRequest("app"))
        await store.apply(AuthUserGrantRoleRequest("app", "app"), PutRequest(b"app/k", b"secret"))
        with pytest.raises(WatchCanceled, match="permission denied"):
            await watch.next()


async def test_watch_logs_in_when_the_user_of_its_certificate_loses_permission(store):
    async with store.client(("root", "secret"), certificate="app") as client, client.watch("app/k") as watch:
        await store.apply(AuthEnableRequest(), PutRequest(b"app/k", b"1"))
        assert (await watch.next()).value == b"1"
        await store.apply(AuthUserRevokeRoleRequest("app", "app"), PutRequest(b"app/k", b"2"))
        assert (await watch.next()).value == b"2"


async def test_watch_without_events_is_told_where_to_resume(store):
    """Etcd's Go clients would otherwise repeat the last change before the watch."""
    await store.apply(PutRequest(b"app/k", b"before"))
    replies = SyncClient(store.url).stream("/v3/watch", {"create_request": {"key": "YXBwL2s="}})
    created = await asyncio.to_thread(next, replies)
    await store.apply(AuthEnableRequest(), PutRequest(b"app/k", b"after"))
    assert await asyncio.to_thread(next, replies) == {"header": created["header"]}
    with pytest.raises(Refused, match="log in and resume") as raised:
        await asyncio.to_thread(next, replies)
    assert raised.value.code == 14


async def test_waiter_takes_a_new_lease_if_its_key_may_still_be_withdrawn(store, monkeypatch):
    async def times_out(*_):
        raise RequestTimedOut

    monkeypatch.setattr("raftkv.server.service.concurrency.WaitQueue.withdraw", times_out)
    async with store.client(APP) as client:
        async with client.lock("app/job", ttl=600):
            turn = asyncio.create_task(client.lock("app/job", ttl=600).acquire())
            while (queue := await client.get_prefix("app/job/")).count < 2:
                await asyncio.sleep(0.01)
            await store.apply(AuthEnableRequest())
        held = await turn
        assert await client.get(held.key) not in queue.kvs
        await held.release()
