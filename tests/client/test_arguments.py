"""Arguments of both clients: a wrong type raises a TypeError that names it, before anything is sent."""

import asyncio
from array import array
from decimal import Decimal
from fractions import Fraction

import pytest

from raftkv.client import BlockingClient, Client, SyncClient, compare, ops
from tests.client.fake import Member, succeeds
from tests.client.threaded import CLIENTS

URL = "http://127.0.0.1:1"

WRONG_CALLS = [
    ("key must be bytes or str, not int", lambda c: c.put(1, "v")),
    ("key must be bytes or str, not NoneType", lambda c: c.get(None)),
    ("key must be bytes or str, not bytearray", lambda c: c.delete(bytearray(b"k"))),
    ("key must be", lambda c: c.watch(["k"]).__aenter__()),
    ("value must be bytes or str, not dict", lambda c: c.put("k", {}, ttl=5)),
    ("start must be", lambda c: c.get_range(1)),
    ("end must be", lambda c: c.delete_range("a", 1)),
    ("prefix must be bytes", lambda c: c.get_prefix(None)),
    ("prefix must be bytes", lambda c: c.live_copy(None).__aenter__()),
    ("prefix must be a bool", lambda c: c.watch("k", prefix="k/").__aenter__()),
    ("revision must be an int, not str", lambda c: c.get("k", revision="1")),
    ("revision must be an int, not float", lambda c: c.compact(1.5)),
    ("start_revision must be", lambda c: c.watch("k", start_revision="1").__aenter__()),
    ("filters must be", lambda c: c.watch("k", filters="NOPUT").__aenter__()),
    ("limit must be an int, not bool", lambda c: c.get_prefix("k", limit=True)),
    ("sort_order must be", lambda c: c.get_prefix("k", sort_order="descend")),
    ("prev_kv must be a bool", lambda c: c.put("k", prev_kv="no")),
    ("prev_kv must be a bool", lambda c: c.delete("k", prev_kv="no")),
    ("unknown option 'limt'", lambda c: c.get_prefix("k", limt=1)),
    ("lease must be a Lease or its id, not str", lambda c: c.put("k", lease="7")),
    ("lease_id must be", lambda c: c.lease(5, lease_id="7").__aenter__()),
    ("ttl must be a number of seconds, not str", lambda c: c.put("k", ttl="5")),
    ("ttl must be", lambda c: c.lease(None).__aenter__()),
    ("ttl must be", lambda c: c.try_lock("l", ttl="5")),
    ("ttl cannot be combined with lease", lambda c: c.put("k", ttl=5, lease=7)),
    ("ttl is not available in a transaction", lambda c: ops.put("k", ttl=5)),
    ("timeout must be", lambda c: c.lock("l", timeout="5")),
    ("name must be", lambda c: c.lock(1)),
    ("name must be", lambda c: c.election(1)),
    ("value must be", lambda c: c.election("e").campaign(1)),
    ("each condition must be .*, not list", lambda c: c.txn().when([compare.exists("k")])),
    ("each condition must be .*, not Operand", lambda c: c.txn().when(compare.value("k"))),
    ("each operation must be .*, not str", lambda c: c.txn().otherwise("put")),
    ("the version to compare with must be an int", lambda c: compare.version("k").equals("1")),
    ("the version to compare with must be an int", lambda c: compare.version("k").equals(None)),
    ("the value to compare with must be bytes or str", lambda c: compare.value("k").equals(1)),
    ("member_id must be", lambda c: c.cluster.remove("n1")),
    ("peer_urls must be", lambda c: c.cluster.add(2380)),
    ("endpoint must be", lambda c: c.cluster.status(1)),
]


@pytest.mark.parametrize("kind", CLIENTS)
async def test_wrong_argument_is_named_and_nothing_is_sent(kind):
    async with Member(succeeds).serving() as member, CLIENTS[kind](member.url) as client:
        for message, call in WRONG_CALLS:
            with pytest.raises(TypeError, match=message):
                await call(client)
        with pytest.raises(ValueError, match="ttl must be above 0"):
            await client.put("k", ttl=0)
        with pytest.raises(ValueError, match="timeout must be 0 or more"):
            client.lock("l", timeout=-1)
    assert member.received == []


@pytest.mark.parametrize("cls", [Client, BlockingClient])
def test_wrong_constructor_argument_is_named(cls):
    for message, arguments in [
        ("endpoints must be", {"endpoints": 2379}),
        ("each of endpoints must be", {"endpoints": [URL, None]}),
        ("timeout must be", {"timeout": "5"}),
        ("login must be", {"login": "ab"}),
        ("tls must be", {"tls": True}),
    ]:
        with pytest.raises(TypeError, match=message):
            cls(**{"endpoints": URL} | arguments)


async def test_none_and_floats_that_the_release_accepted_still_work():
    async with Member(succeeds).serving() as member, Client(member.url) as client:
        await client.put("k", lease=None, prev_kv=None)
        await client.get_prefix("k", limit=2.0, revision=None, keys_only=1)
        await client.put("k", ttl=1.5)
    bodies = [request.body for request in member.received]
    assert bodies[:3] == [
        {"key": "aw=="},
        {"key": "aw==", "range_end": "bA==", "limit": "2", "keys_only": True},
        {"TTL": "2"},
    ]


async def test_sync_client_takes_one_url_and_str():
    async with Member(succeeds).serving() as member:
        client = SyncClient(member.url)
        await asyncio.to_thread(client.put, "k", "v")
        await asyncio.to_thread(client.put, bytearray(b"k"), array("B", b"v"))
        assert await asyncio.to_thread(client.get, "k") is None
        with pytest.raises(TypeError, match="value must be bytes or str"):
            client.put("k", 1)
    assert [request.body.get("value") for request in member.received] == ["dg==", "dg==", None]


async def test_other_number_types_that_the_release_accepted_still_work():
    async with Member(succeeds).serving() as member, Client(member.url, timeout=Fraction(61, 2)) as client:
        await client.put("k", lease=Decimal(2**62 + 1), prev_kv=1.0)
        await client.put("k", ttl=Decimal("1.5"))
    assert [request.body for request in member.received[:2]] == [
        {"key": "aw==", "lease": str(2**62 + 1), "prev_kv": True},
        {"TTL": "2"},
    ]


def test_only_a_lock_that_can_give_up_refuses_to_be_a_bool():
    client = Client(URL)
    assert client.lock("l")
    assert client.election("e").campaign("v")
    for lock in (client.try_lock("l"), client.lock("l", timeout=1)):
        with pytest.raises(TypeError, match="not acquired yet"):
            bool(lock)
