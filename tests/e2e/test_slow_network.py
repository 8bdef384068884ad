"""Real members whose TLS peer connections pass through a delaying proxy. Nothing else is wrong."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from random import Random
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from raftkv.client import BlockingClient
from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from raftkv.lab.proxy.link import Impairment, Link
from raftkv.lab.proxy.proxy import Proxy
from tests.cli.command import SECONDS
from tests.e2e.cluster import FAST_HEALTH
from tests.e2e.members import Place, get, post, running, text, wait_healthy

pytestmark = pytest.mark.e2e

ROUND_TRIP_SECONDS = 1.1
"""A new TLS connection then takes longer than the two seconds that the default timers allow."""

FLAGS = {"heartbeat_interval": "100", "election_timeout": "11000", "peer_auto_tls": "true"}


class DistantMembers:
    """Members that advertise a proxy as their peer URL. All proxies share one ``link``."""

    def __init__(self, directory, stack):
        self.link = Link("any", "any", Random(0))
        self.places, self._listen_ports = [], {}
        self._directory, self._stack = directory, stack

    def new_place(self):
        place = Place.free(self._directory, f"n{len(self.places) + 1}")
        place = place._replace(peer_url=place.peer_url.replace("http:", "https:"))
        (self._listen_ports[place],) = free_ports(1)
        topology = SimpleNamespace(link=lambda *_: self.link, holds=lambda *_: False)
        proxy = Proxy(topology, place.name, "127.0.0.1", self._listen_ports[place], source="any")
        proxy.open(urlsplit(place.peer_url).port)
        self._stack.push_async_callback(proxy.close)
        self.places.append(place)
        return place

    def start(self, place, **flags):
        listen = f"https://127.0.0.1:{self._listen_ports[place]}"
        member = running(FAST_HEALTH, place, self.places, listen_peer_urls=listen, **FLAGS, **flags)
        process = self._stack.enter_context(member)
        self._stack.callback(process.crash)  # a graceful stop would wait for the proxies of a blocked loop
        return process


def call(place, path, **body):
    answer = post(place, f"/v3/{path}", body)
    assert answer.status == 200, (place.name, path, answer)
    return answer.body


def use_keys(place):
    key = text(f"key of {place.name}".encode())
    call(place, "kv/put", key=key, value=key)
    assert call(place, "kv/range", key=key)["kvs"][0]["value"] == key
    deletion = {"request_delete_range": {"key": key}}
    compare = {"key": key, "target": "VALUE", "value": key}
    assert call(place, "kv/txn", compare=[compare], success=[deletion])["succeeded"]


def use_a_lease(place):
    lease = call(place, "lease/grant", TTL=600)["ID"]
    assert call(place, "lease/keepalive", ID=lease)["result"]["TTL"] == "600"
    assert call(place, "lease/timetolive", ID=lease)["grantedTTL"] == "600"
    call(place, "lease/revoke", ID=lease)


def use_a_lock(place):
    key = call(place, "lock/lock", name=text(f"lock of {place.name}".encode()))["key"]
    call(place, "lock/unlock", key=key)


def use_an_election(place):
    name = text(f"election of {place.name}".encode())
    call(place, "election/campaign", name=name, value=name)
    assert call(place, "election/leader", name=name)["kv"]["value"] == name


def use_a_watch(place):
    with BlockingClient([place.client_url], timeout=SECONDS) as client, client.watch(place.name) as watch:
        client.put(place.name, "seen")
        assert watch.next(SECONDS).value == b"seen"


def inspect(place):
    assert get(place, "/health").body["health"] == "true"
    assert len(call(place, "cluster/member/list", linearizable=True)["members"]) == 3


def leads(place):
    status = call(place, "maintenance/status")
    return status.get("leader") == status["header"]["member_id"]


def has_key(place, key):
    try:
        return "kvs" in post(place, "/v3/kv/range", {"key": key, "serializable": True}).body
    except OSError:  # it is not listening yet
        return False


async def test_a_slow_cluster_serves_and_members_restart_and_join(tmp_path):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(18))
    async with AsyncExitStack() as stack:
        cluster = DistantMembers(tmp_path, stack)
        founders = [cluster.new_place() for _ in range(3)]
        processes = {place: cluster.start(place) for place in founders}
        await asyncio.to_thread(wait_healthy, *founders)
        follower, _, leader = sorted(founders, key=leads)
        cluster.link.add(Impairment(delay=ROUND_TRIP_SECONDS / 2))

        uses = (use_keys, use_a_lease, use_a_lock, use_an_election, use_a_watch, inspect)
        await asyncio.gather(*(asyncio.to_thread(use, place) for use in uses for place in founders))

        newcomer, key = cluster.new_place(), text(b"missed")
        await asyncio.to_thread(
            call, leader, "cluster/member/add", peerURLs=[newcomer.peer_url], isLearner=True
        )
        for place in founders:  # the newcomer needs them to agree on the members
            await asyncio.to_thread(call, place, "cluster/member/list", linearizable=True)
        processes[follower].crash()
        await asyncio.to_thread(call, leader, "kv/put", key=key)
        cluster.start(follower)
        cluster.start(newcomer, initial_cluster_state="existing")
        for place in (follower, newcomer):
            assert await asyncio.to_thread(wait_until, partial(has_key, place, key), 2 * SECONDS), place.name
        assert leads(leader)
