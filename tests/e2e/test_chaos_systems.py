"""The chaos harness on real processes: its faults take effect, and it cleans up afterwards."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from raftkv.client import Client, OutcomeUnknown
from raftkv.lab.chaos.clients.traffic import Traffic
from raftkv.lab.chaos.interface import ChaosFault, Effect
from raftkv.lab.chaos.nemesis import targets
from raftkv.lab.chaos.nemesis.catalogue import kinds_for
from raftkv.lab.chaos.nemesis.disk_and_clock import FailingDisk, FullDisk, SlowDisk, WrongClock
from raftkv.lab.chaos.nemesis.maintenance import Compact, Snapshot, Transfer
from raftkv.lab.chaos.nemesis.members import Learner, Replace
from raftkv.lab.chaos.nemesis.partitions import Partition, leader_alone
from raftkv.lab.chaos.nemesis.processes import Kill, Pause, RollingRestart
from raftkv.lab.chaos.nemesis.schedule import FaultSchedule
from raftkv.lab.chaos.nemesis.torn import TornKill
from raftkv.lab.chaos.systems.etcd.build import make_system
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.cluster.layout import HOST
from raftkv.lab.cluster.ports import is_free
from tests import waiting

pytestmark = pytest.mark.e2e

SECONDS = 60

etcd_only_if_long = pytest.mark.parametrize(
    "cluster", ["raftkv", pytest.param("etcd", marks=pytest.mark.long)], indirect=True
)
"""For faults that other tests also inject into etcd."""


@pytest.fixture(params=["raftkv", "etcd"])
async def cluster(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    """A running cluster. Teardown checks that no process, port or data directory remains."""
    # A node whose status is late counts as down, and a fault that needs it is then not applicable.
    monkeypatch.setattr("raftkv.lab.chaos.systems.etcd.admin.STATUS_SECONDS", 5)
    system = make_system(request.param, 3, tmp_path)
    assert isinstance(system, Cluster)
    await system.setup()
    seen = list(system.by_name.values())
    yield system
    assert system.crashes == []
    seen += [node for node in system.by_name.values() if node not in seen]
    await system.teardown()
    await system.teardown()
    for node in seen:
        assert not node.runs
        assert not node.config.data.parent.exists()
        urls = (
            node.config.client_url,
            node.config.peer_url,
            node.config.advertise_client_url,
            node.config.advertise_peer_url,
        )
        assert all(is_free(int(url.rpartition(":")[2])) for url in urls)
        assert system.logs()[node.name].stat().st_size > 0


async def states_when(cluster: Cluster, condition: Callable[[list[Any]], bool]) -> list[Any]:
    async def look():
        states = list(await cluster.poll())
        return condition(states) and states

    return await waiting.until(look, poll_seconds=0.05)


async def whole(cluster: Cluster) -> None:
    """Wait until all nodes follow one leader."""
    await states_when(cluster, lambda states: all(one.role in ("leader", "follower") for one in states))


async def put(cluster: Cluster, key: str) -> int:
    async with Client([cluster.client_url(name) for name in cluster.nodes], timeout=SECONDS) as client:
        return (await client.put(key, key)).revision


async def happened(cluster: Cluster, fault: ChaosFault, seed: int = 1) -> dict[str, float]:
    """Inject a fault briefly and return its effects."""
    async with asyncio.timeout(SECONDS):
        await fault.begin(cluster, Random(seed))
        await asyncio.sleep(0.3)
        effects: list[Effect] = list(await fault.end())
    return dict(effects)


async def succeeded(cluster: Cluster, fault: Compact | Snapshot | Transfer) -> dict[str, float]:
    """Let a periodic fault run until one of its attempts has succeeded, and return its effects."""
    await fault.begin(cluster, Random(1))
    await waiting.until(lambda: fault._amount)
    return dict(await fault.end())


@etcd_only_if_long
async def test_isolated_leader_is_replaced_and_rejoins_as_follower(cluster: Cluster) -> None:
    await put(cluster, "before")
    old = await cluster.leader()
    fault = Partition(leader_alone)
    assert (await fault.begin(cluster, Random(1)))[0] == (old,)
    await states_when(cluster, lambda states: any(one.role == "leader" and one.name != old for one in states))
    effects = dict(await fault.end())
    assert effects["bytes held"] > 0
    states = await states_when(cluster, lambda states: len({one.leader for one in states}) == 1)
    assert {one.leader for one in states} != {old}
    assert await put(cluster, "after") == 3


@etcd_only_if_long
async def test_processes_are_killed_paused_and_restarted(cluster: Cluster) -> None:
    kill = Kill(targets.everyone)
    await kill.begin(cluster, Random(1))
    for node in cluster.by_name.values():
        for url in (node.config.advertise_client_url, node.config.advertise_peer_url):
            with pytest.raises(ConnectionRefusedError):
                await asyncio.open_connection(HOST, int(url.rpartition(":")[2]))
    assert dict(await kill.end()) == {"processes killed": 3}
    await whole(cluster)
    assert (await happened(cluster, Pause(targets.the_leader)))["seconds stopped"] >= 0.3
    await whole(cluster)
    assert await happened(cluster, RollingRestart()) == {"processes restarted": 3}
    await whole(cluster)
    assert await put(cluster, "key") == 2


async def test_replaced_and_promoted_members_have_the_data(cluster: Cluster) -> None:
    await put(cluster, "key")
    before = cluster.nodes
    assert await happened(cluster, Replace()) == {"members changed": 2}
    await whole(cluster)
    assert await happened(cluster, Learner(), seed=2) == {"members changed": 3}
    await whole(cluster)
    assert len(cluster.nodes) == 3
    assert len(set(before) & set(cluster.nodes)) <= 2
    async with Client([cluster.client_url(cluster.nodes[-1])], timeout=SECONDS) as client:
        found = await client.get("key")
    assert found is not None
    assert found.value == b"key"
    assert await happened(cluster, Kill(targets.everyone)) == {"processes killed": 3}
    await whole(cluster)


async def test_compaction_snapshot_and_transfer_take_effect(cluster: Cluster) -> None:
    cluster.safe_revision = lambda: 5
    for number in range(6):
        await put(cluster, f"{number}")
    assert (await succeeded(cluster, Compact()))["revisions compacted"] == 5
    assert (await succeeded(cluster, Snapshot()))["stores rewritten"] >= 1
    with patch.object(cluster.api, "transfer", wraps=cluster.api.transfer) as transfer:
        assert (await succeeded(cluster, Transfer()))["leadership transfers"] >= 1
    # A failed attempt may have caused an election, so the old leader is the one of the last attempt.
    [old] = [name for name in cluster.nodes if cluster.direct_url(name) == transfer.call_args.args[0]]
    await states_when(cluster, lambda states: len({one.leader for one in states} - {"", old}) == 1)


@pytest.mark.parametrize("cluster", ["raftkv"], indirect=True)
async def test_disk_and_clock_faults_take_effect(cluster: Cluster) -> None:
    assert await happened(cluster, TornKill(targets.the_leader)) == {"torn tails truncated": 1}
    await whole(cluster)
    slow = SlowDisk(targets.everyone)
    await slow.begin(cluster, Random(1))
    await put(cluster, "slow")
    assert dict(await slow.end())["fsyncs delayed"] >= 2
    full = FullDisk(targets.the_leader)
    await full.begin(cluster, Random(1))
    await waiting.until(lambda: full._effects["refused"])
    assert dict(await full.end())["writes refused"] >= 1
    assert (await happened(cluster, WrongClock(targets.everyone)))["clocks seen to be wrong"] == 3
    failing = FailingDisk(targets.the_leader)
    await failing.begin(cluster, Random(1))
    with suppress(OutcomeUnknown):  # the request may go to the member whose fsync fails
        await put(cluster, "failing")
    assert dict(await failing.end()) == {"nodes stopped by a failed fsync": 1}
    await whole(cluster)


@pytest.mark.parametrize("cluster", ["raftkv"], indirect=True)
async def test_crashed_nodes_are_reported_and_a_schedule_ends_with_all_nodes_up(cluster: Cluster) -> None:
    node = cluster.by_name["n2"]
    assert node.process is not None
    node.process.kill()
    assert await cluster.wait_exited("n2", SECONDS)
    assert [cluster.record_crashes(), cluster.record_crashes()] == [["n2"], []]
    other = cluster.by_name["n3"]
    assert other.process is not None
    other.process.kill()
    assert await cluster.wait_exited("n3", SECONDS)
    assert await cluster.kill(["n3"]) == 0, "killing a crashed node must not hide the crash"
    assert [name for name, _ in cluster.crashes] == ["n2", "n3"]
    cluster.crashes.clear()
    schedule = FaultSchedule(cluster, kinds_for("kill,partition", cluster), Traffic(cluster.clock), 5)
    await cluster.heal()
    await schedule.run(6)
    await cluster.heal()
    assert schedule.log.records
    assert all(one.role in ("leader", "follower") for one in await cluster.poll())
    assert await put(cluster, "key") == 2


@pytest.mark.parametrize("cluster", ["raftkv"], indirect=True)
async def test_an_external_system_is_left_alone(cluster: Cluster, tmp_path: Path) -> None:
    external = make_system(
        "external", 0, tmp_path, endpoints=[cluster.direct_url(name) for name in cluster.nodes]
    )
    await external.setup()
    try:
        roles = ["follower", "follower", "leader"]
        async with asyncio.timeout(SECONDS):  # not all nodes may know the leader yet
            while sorted(one.role for one in await external.poll()) != roles:
                await asyncio.sleep(0.05)
        async with Client([external.client_url("e1")], timeout=SECONDS) as client:
            assert (await client.put("key", "value")).revision == external.first_revision + 2
        assert {kind.group for kind in kinds_for("all", external)} == {"client-links"}
    finally:
        await external.teardown()
    await whole(cluster)
