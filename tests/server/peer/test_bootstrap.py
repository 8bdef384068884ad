"""Joining a cluster: the member list of the running members is checked against the flags."""

import json
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from aiohttp import web

from raftkv.errors import ConfigError, DataDirMismatch
from raftkv.server.config import Config
from raftkv.server.peer.bootstrap import JoinIds, discover_ids, started_before
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL

CLUSTER = 0xABC
OWN = "http://127.0.0.1:22380"

Serve = Callable[..., Any]


class Peer:
    """A fake peer port with a configurable response to GET /members."""

    def __init__(self) -> None:
        self.url = ""
        self.cluster = f"{CLUSTER:x}"
        self.members: Any = []
        self.level = SUPPORTED_LEVEL

    async def answer(self, request: web.BaseRequest) -> web.Response:
        assert (request.method, request.path) == ("GET", "/members")
        headers = {"X-Etcd-Cluster-Id": self.cluster} if self.cluster else {}
        headers["Raftkv-Cluster-Level"] = str(self.level)
        return web.Response(text=json.dumps(self.members), headers=headers)


@pytest.fixture
async def peers() -> AsyncIterator[tuple[Peer, Peer]]:
    pair = Peer(), Peer()
    runners = []
    for peer in pair:
        runner = web.ServerRunner(web.Server(peer.answer))
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        peer.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        runners.append(runner)
    first, second = pair
    for peer in pair:
        peer.members = [
            {"id": 1, "name": "n1", "peerURLs": [first.url], "clientURLs": ["http://h:1"]},
            {"id": 2, "name": "n2", "peerURLs": [second.url]},
            {"id": 3, "peerURLs": [OWN], "isLearner": True},
        ]
    yield pair
    for runner in runners:
        await runner.cleanup()


def config(*peers: Peer) -> Config:
    others = {f"n{number + 1}": (peer.url,) for number, peer in enumerate(peers)}
    return Config(
        name="new",
        initial_cluster={**others, "new": (OWN,)},
        initial_advertise_peer_urls=(OWN,),
        initial_cluster_state="existing",
    )


async def test_member_is_identified_by_its_peer_urls_not_by_names(
    peers: tuple[Peer, Peer],
) -> None:
    assert await discover_ids(config(*peers)) == JoinIds(CLUSTER, 3)
    assert await discover_ids(config(*reversed(peers))) == JoinIds(CLUSTER, 3)


async def test_one_response_is_enough(peers: tuple[Peer, Peer]) -> None:
    for silence in ([], None, {"members": []}, "nonsense"):
        peers[0].members = silence
        assert await discover_ids(config(*peers)) == JoinIds(CLUSTER, 3)


async def test_disagreeing_members_are_an_error(peers: tuple[Peer, Peer]) -> None:
    """A lagging member may still list a removed member with the same URLs."""
    peers[1].members = [*peers[1].members[:2], {"id": 4, "peerURLs": [OWN]}]
    with pytest.raises(ConfigError, match="do not agree"):
        await discover_ids(config(*peers))


async def test_members_of_different_clusters_are_named(peers):
    """A wiped founder of a restored cluster lists only the founders, which says nothing about the flags."""
    peers[1].cluster, peers[1].members = "def", peers[1].members[:2]
    with pytest.raises(
        ConfigError, match=f"different clusters: {peers[0].url} to abc, {peers[1].url} to def"
    ):
        await discover_ids(config(*peers))


async def test_different_member_count_or_urls_are_rejected(peers: tuple[Peer, Peer]) -> None:
    with pytest.raises(ConfigError, match="names 2 members, and the cluster has 3"):
        await discover_ids(config(peers[0]))
    for peer in peers:
        peer.members[1]["peerURLs"] = ["http://moved:1"]
    with pytest.raises(ConfigError, match="no member at http://moved:1, where"):
        await discover_ids(config(*peers))
    for peer in peers:
        peer.members[1] = "nonsense"
    with pytest.raises(ConfigError, match="no member at , where"):
        await discover_ids(config(*peers))


async def test_member_that_ran_before_cannot_start_empty(peers: tuple[Peer, Peer]) -> None:
    assert not await started_before(3, {1: [peers[0].url]})
    peers[0].members[2]["name"] = "new"
    assert await started_before(3, {1: [peers[0].url]})
    with pytest.raises(DataDirMismatch, match="has been started before"):
        await discover_ids(config(*peers))


async def test_a_cluster_that_is_too_new_is_not_joined(peers: tuple[Peer, Peer]) -> None:
    peers[1].level = SUPPORTED_LEVEL + 1
    with pytest.raises(ConfigError, match=f"the cluster is at level {SUPPORTED_LEVEL + 1}"):
        await discover_ids(config(*peers))


@pytest.mark.parametrize("cluster", ["", "zz", "0"])
async def test_response_without_a_cluster_id_is_ignored(peers: tuple[Peer, Peer], cluster: str) -> None:
    for peer in peers:
        peer.cluster = cluster
    with pytest.raises(ConfigError, match="no member of a running cluster answered"):
        await discover_ids(config(*peers))


@pytest.mark.parametrize("number", [None, 0, -1, 2**64, "3", [3]])
async def test_invalid_member_id_is_rejected(peers: tuple[Peer, Peer], number: object) -> None:
    for peer in peers:
        peer.members[2]["id"] = number
    with pytest.raises(ConfigError, match="invalid member id"):
        await discover_ids(config(*peers))
