"""The nodes that a fault chooses, and their release however it ends."""

from collections.abc import Sequence
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from raftkv.lab.chaos.errors import ChaosError, NotApplicable
from raftkv.lab.chaos.interface import Capability, Effect, NodeState, System
from raftkv.lab.chaos.nemesis.catalogue import kinds_for
from raftkv.lab.chaos.nemesis.targets import NodeFault
from raftkv.lab.chaos.nemesis.torn import TornKill


class StubFault(NodeFault):
    """A fault that fails in the named phases: "begin" or "end"."""

    def __init__(self, *fails: str) -> None:
        super().__init__(first)
        self.fails = fails
        self.recovered = 0

    async def _inject(self, random: Random) -> str:
        if "begin" in self.fails:
            raise ChaosError("half-way")
        return "struck"

    async def _recover(self) -> Sequence[Effect]:
        self.recovered += 1
        if "end" in self.fails:
            raise ChaosError("it did not come back")
        return [Effect("nodes struck", 1)]


async def first(cluster: Any, random: Random) -> list[str]:
    return ["n1"]


def a_cluster() -> Any:
    return SimpleNamespace(claims=set(), nodes=("n1", "n2"), clock=lambda: 0.0)


async def test_claimed_node_is_unavailable_until_the_fault_ends() -> None:
    cluster, fault = a_cluster(), StubFault()
    assert await fault.begin(cluster, Random(1)) == (("n1",), "struck")
    with pytest.raises(NotApplicable):
        await StubFault().begin(cluster, Random(1))
    assert cluster.claims == {"n1"}
    assert await fault.end() == [Effect("nodes struck", 1)]
    assert cluster.claims == set()


@pytest.mark.parametrize("fails", [("begin",), ("begin", "end")])
async def test_failed_injection_is_undone_and_releases_its_nodes(fails: tuple[str, ...]) -> None:
    cluster, fault = a_cluster(), StubFault(*fails)
    with pytest.raises(ChaosError):
        await fault.begin(cluster, Random(1))
    assert fault.recovered == 1
    assert cluster.claims == set()


async def test_failed_recovery_releases_its_nodes() -> None:
    cluster, fault = a_cluster(), StubFault("end")
    await fault.begin(cluster, Random(1))
    with pytest.raises(ChaosError, match="come back"):
        await fault.end()
    assert cluster.claims == set()


class LedByN2(System):
    capabilities = frozenset(Capability)
    nodes = ("n1", "n2", "n3")
    setup = teardown = None

    async def poll(self):
        return [NodeState(name, True, "leader" if name == "n2" else "follower") for name in self.nodes]


@pytest.mark.parametrize("faults", ["torn", "torn,links"])
async def test_torn_writes_hit_the_leader_first_and_followers_too(faults, monkeypatch):
    monkeypatch.setattr(TornKill, "_inject", AsyncMock())
    system, random = LedByN2(), Random(1)
    (kind,) = [kind for kind in kinds_for(faults, system) if kind.group == "torn"]
    system.claims.add("n2")
    with pytest.raises(NotApplicable):
        await kind.make().begin(system, random)
    hits_leader = []
    for _ in range(6):
        system.claims.clear()
        targets, _detail = await kind.make().begin(system, random)
        hits_leader.append(targets == ("n2",))
    assert hits_leader == [True, False, True] * 2
