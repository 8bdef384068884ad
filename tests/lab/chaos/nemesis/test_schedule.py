"""The fault schedule, in virtual time and with stub faults."""

import asyncio
from collections.abc import Sequence
from contextlib import closing
from itertools import pairwise
from random import Random
from statistics import median
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.errors import ConfigError, RequestTimedOut
from raftkv.lab.chaos.clients.traffic import Traffic, Work
from raftkv.lab.chaos.errors import FaultFailed, NotApplicable
from raftkv.lab.chaos.interface import Capability, Effect, FaultRecord, System
from raftkv.lab.chaos.nemesis.catalogue import (
    ELECTION_SECONDS,
    GROUPS,
    KINDS,
    REQUEST_TIMEOUT_SECONDS,
    Kind,
    Lane,
    kinds_for,
)
from raftkv.lab.chaos.nemesis.schedule import MAX_OUTAGE_SECONDS, FaultSchedule
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.server.config import Config
from tests.lab.chaos.nemesis.loop import loop as loop


class NoNodes(System):
    """A system with every capability, whose nodes are only names."""

    name = "nothing"
    capabilities = frozenset(Capability)
    nodes = ("n1", "n2", "n3")
    setup = teardown = poll = None


class Stub:
    """A stub fault that takes time to begin and to end. ``times`` counts the attempts of each kind."""

    def __init__(self, kind: Kind, times: dict[str, int]) -> None:
        self.kind = kind.name
        self.times = times

    async def begin(self, system: Any, random: Random) -> tuple[tuple[str, ...], str]:
        self.times[self.kind] = self.times.get(self.kind, 0) + 1
        await asyncio.sleep(0.1)
        return (random.choice(("n1", "n2", "n3")),), "nothing"

    async def end(self) -> Sequence[Effect]:
        await asyncio.sleep(0.3)
        return [Effect("nothing", 1)]


class LateApplicable(Stub):
    """Not applicable on the first two attempts."""

    async def begin(self, system: Any, random: Random) -> tuple[tuple[str, ...], str]:
        begun = await super().begin(system, random)
        if self.times[self.kind] <= 2:
            raise NotApplicable("later")
        return begun


class LateEffective(Stub):
    """Has no effect the first time."""

    async def end(self) -> Sequence[Effect]:
        return await super().end() if self.times[self.kind] > 1 else [Effect("processes killed", 0)]


class Claiming(Stub):
    """Claims one node or all, and is not applicable while another fault has the nodes it needs."""

    async def begin(self, system: Any, random: Random) -> tuple[tuple[str, ...], str]:
        wanted = 3 if self.kind in ALL_NODES else 1
        if self.times.get("taken", 0) + wanted > 3:
            if self.kind in ALL_NODES:
                REFUSED.append(self.kind)
            raise NotApplicable("taken")
        if REFUSED:
            assert self.kind == REFUSED[0], f"{self.kind} takes a node that {REFUSED[0]} waits for"
            REFUSED.clear()
        self.wanted = wanted
        self.times["taken"] = self.times.get("taken", 0) + wanted
        return await super().begin(system, random)

    async def end(self) -> Sequence[Effect]:
        self.times["taken"] -= self.wanted
        return await super().end()


class Exclusive(Stub):
    """Not applicable while another fault is active."""

    async def begin(self, system: Any, random: Random) -> tuple[tuple[str, ...], str]:
        if self.times.get("there", 0):
            raise NotApplicable("another one is there")
        self.times["there"] = 1
        return await super().begin(system, random)

    async def end(self) -> Sequence[Effect]:
        self.times["there"] = 0
        return await super().end()


REFUSED: list[str] = []
"""The kinds that are waiting for all nodes, once for each attempt."""

ALL_NODES = {kind.name for kind in KINDS if kind.needs_all}


class Failing(Stub):
    """Fails when it is ended."""

    async def end(self) -> Sequence[Effect]:
        raise RequestTimedOut("no answer")


def schedule(loop, seed, kinds=KINDS, fault=Stub, interval=0.0):
    system, times = NoNodes(), {}
    system.clock = loop.time
    kinds = [kind._replace(make=lambda kind=kind: fault(kind, times)) for kind in kinds]
    return FaultSchedule(system, kinds, Traffic(loop.time), seed, interval)


def run(loop: SimLoop, made: FaultSchedule, seconds: float) -> list[FaultRecord]:
    begun = loop.time()
    loop.run_until_complete(made.run(seconds))
    assert all(one.begun < begun + seconds for one in made.log.records)
    assert made.log.active == []
    return made.log.records


@pytest.mark.parametrize("seed", range(5))
def test_one_minute_covers_every_kind_and_most_of_the_time(loop: SimLoop, seed: int) -> None:
    made = schedule(loop, seed)
    records = run(loop, made, 60)
    assert made.missed() == []
    moments = [number / 10 for number in range(600)]
    active = [sum(one.begun <= moment < one.ended for one in records) for moment in moments]
    assert sum(count > 0 for count in active) >= 0.6 * len(moments)
    assert max(active) == len(Lane)


def test_faults_of_one_lane_do_not_overlap_and_outages_are_short(loop: SimLoop) -> None:
    records = run(loop, schedule(loop, 1), 60)
    by_name = {kind.name: kind for kind in KINDS}
    for lane in Lane:
        inside = [one for one in records if by_name[one.kind].lane == lane]
        assert all(one.ended <= two.begun for one, two in pairwise(inside))
    assert all(
        one.ended - one.begun <= MAX_OUTAGE_SECONDS + 0.5 for one in records if by_name[one.kind].outage
    )


def test_deaf_partition_outlasts_the_request_timeout_if_time_allows(loop: SimLoop) -> None:
    partitions = [kind for kind in KINDS if kind.group == "partition"]
    lasted = [
        next(one.ended - one.begun for one in records if one.kind == "partition-deaf")
        for records in (run(loop, schedule(loop, 4, partitions), 60), run(loop, schedule(loop, 4), 60))
    ]
    assert lasted[0] >= REQUEST_TIMEOUT_SECONDS > Config().request_timeout > lasted[1]


@pytest.mark.parametrize("group", ["partition", "pause"])
def test_leader_fault_outlasts_an_election_even_in_a_short_run(loop: SimLoop, group: str) -> None:
    records = run(loop, schedule(loop, 3, [kind for kind in KINDS if kind.group == group]), 20)
    lasted = {one.kind: one.ended - one.begun for one in reversed(records)}
    assert lasted[f"{group}-leader"] >= ELECTION_SECONDS
    assert set(lasted) == {kind.name for kind in KINDS if kind.group == group}


def test_schedule_is_determined_by_the_seed() -> None:
    def plan(seed: int) -> list[tuple[str, tuple[str, ...], float]]:
        with closing(SimLoop()) as fresh:
            return [(one.kind, one.targets, one.begun) for one in run(fresh, schedule(fresh, seed), 30)]

    assert plan(1) == plan(1) != plan(2)


@pytest.mark.parametrize("group", GROUPS)
def test_single_group_fills_the_run(loop: SimLoop, group: str) -> None:
    kinds = [kind for kind in KINDS if kind.group == group]
    records = run(loop, schedule(loop, 3, kinds), 60)
    assert {one.kind for one in records} == {kind.name for kind in kinds}
    assert sum(one.ended - one.begun for one in records) >= 0.6 * 60


def test_inapplicable_fault_is_retried_later(loop: SimLoop) -> None:
    made = schedule(loop, 1, KINDS[:4], LateApplicable)
    run(loop, made, 60)
    assert made.missed() == []


def test_fault_that_needs_all_nodes_does_not_starve(loop: SimLoop) -> None:
    kinds = [kind for kind in KINDS if kind.impairs and kind.lane is not Lane.PARTITIONS]
    made = schedule(loop, 1, kinds, Claiming)
    REFUSED.clear()
    run(loop, made, 60)
    assert made.missed() == []


@pytest.mark.parametrize("seed", range(5))
def test_no_kind_repeats_while_another_lane_has_kinds_left(loop: SimLoop, seed: int) -> None:
    """Regression: repeated kills and pauses kept two partition kinds from running within a minute."""
    kinds = [kind for kind in KINDS if kind.impairs]
    records = run(loop, schedule(loop, seed, kinds, Exclusive), 60)
    lanes = {kind.name: kind.lane for kind in kinds}
    come: list[str] = []
    for record in sorted(records, key=lambda one: one.begun):
        if record.kind in come:
            assert {lanes[name] for name in lanes.keys() - set(come)} <= {lanes[record.kind]}
        come.append(record.kind)


def test_fault_without_effect_is_repeated(loop: SimLoop) -> None:
    made = schedule(loop, 1, KINDS[:4], LateEffective)
    records = run(loop, made, 30)
    assert made.missed() == []
    assert {one.kind for one in records if not one.effects} == {kind.name for kind in KINDS[:4]}


def test_failing_fault_is_recorded_without_effect(loop: SimLoop) -> None:
    made = schedule(loop, 1, KINDS[:2], Failing)
    assert {one.error for one in run(loop, made, 10)} == {"no answer"}
    assert made.missed() == made.kinds


class Slow(Stub):
    """A fault on a machine where nodes are slow to restart."""

    async def end(self):
        await asyncio.sleep(3.5)
        return await super().end()


@pytest.mark.parametrize("seed", range(3))
def test_kinds_that_did_not_fit_in_the_time_follow_in_overtime(seed, loop):
    made = schedule(loop, seed, [kind for kind in KINDS if kind.needs is not Capability.MESSAGES], Slow)
    records = run(loop, made, 30)
    in_time, missed = len(records), [kind.name for kind in made.missed()]
    assert missed
    loop.run_until_complete(made.run_kinds(missed, loop.time() + 90))
    assert sorted(one.kind for one in records[in_time:]) == sorted(missed)


@pytest.mark.parametrize("interval", [0, 10])
@pytest.mark.parametrize("seconds", [10, 30])
def test_no_fault_lasts_beyond_the_time_and_its_restart_counts(seconds, interval, loop):
    class Restarting(Stub):
        async def end(self):
            await asyncio.sleep(0.9 if self.kind.startswith("kill") else 0)
            return [Effect("nothing", 1)]

    made = schedule(loop, 1, kinds_for("kill,partition", NoNodes()), Restarting, interval)
    made._traffic.probes.append("cas")
    assert max(one.ended for one in run(loop, made, seconds)) <= seconds


def test_a_leader_stays_cut_off_for_the_election_time_that_the_system_states(loop, monkeypatch):
    monkeypatch.setattr(NoNodes, "election_seconds", 12)
    first = run(loop, schedule(loop, 1, [kind for kind in KINDS if kind.deposes]), 60)[0]
    assert first.ended - first.begun >= 12


def test_faults_none_injects_nothing(loop: SimLoop) -> None:
    made = schedule(loop, 1, ())
    assert run(loop, made, 10) == []


def test_groups_are_chosen_by_name_and_capability() -> None:
    system: Any = NoNodes()
    assert {kind.group for kind in kinds_for("kill, pause", system)} == {"kill", "pause"}
    assert kinds_for("all", system) == KINDS
    system.capabilities = frozenset({Capability.CLIENT_LINKS})
    assert {kind.group for kind in kinds_for("all", system)} == {"client-links"}
    with pytest.raises(ConfigError, match="nothing does not support the fault group kill"):
        kinds_for("kill", system)
    with pytest.raises(ConfigError, match="choose from: all, none, client-links"):
        kinds_for("killing", system)


def test_every_kind_has_its_own_name_and_creates_a_fault() -> None:
    assert len({kind.name for kind in KINDS if hasattr(kind.make(), "begin")}) == len(KINDS)


def test_small_clusters_get_only_the_faults_that_can_affect_them():
    system = NoNodes()
    system.nodes = ("n1",)
    assert not {"partition", "links"} & {kind.group for kind in kinds_for("all", system)}
    assert kinds_for("partition", system) == ()


def test_an_interval_spaces_the_faults_and_begins_with_the_idle_leader(loop):
    made = schedule(loop, 1, [kind for kind in KINDS if kind.group == "partition"], interval=10)
    records = run(loop, made, 600)
    assert records[0].kind == "partition-idle-leader"
    pauses = [two.begun - one.ended for one, two in pairwise(records)]
    assert min(pauses) > 2
    assert 8 < sum(pauses) / len(pauses) < 12
    assert 8 < median(one.ended - one.begun for one in records) < 12


def test_the_idle_leader_is_isolated_in_silence_and_then_gets_only_reads(loop):
    class Watching(Stub):
        async def begin(self, system, random):
            seen.append((made._traffic.work_of("n1"), made._traffic.work_of("n2")))
            return ("n2",), ""

        async def end(self):
            seen.append((made._traffic.work_of("n1"), made._traffic.work_of("n2")))
            return await super().end()

    seen, made = [], schedule(loop, 1, [kind for kind in KINDS if kind.idle], Watching)
    run(loop, made, 1)
    assert seen == [(Work.NONE, Work.NONE), (Work.USUAL, Work.PROBE)]
    assert made._traffic.work_of("n2") is Work.USUAL


def test_a_single_node_gets_time_to_serve_between_two_outages(loop, monkeypatch):
    monkeypatch.setattr(NoNodes, "nodes", ("n1",))
    records = run(loop, schedule(loop, 1, kinds_for("kill,pause", NoNodes())), 60)
    assert {one.group for one in records} == {"kill", "pause"}
    assert min(two.begun - one.ended for one, two in pairwise(records)) >= 10  # no client was served


def test_a_fault_that_leaks_is_recorded_as_failed(loop):
    class Leaking(Stub):
        async def end(self):
            raise FaultFailed("n1 answered while paused")

    records = run(loop, schedule(loop, 1, KINDS[:1], Leaking), 5)
    assert {(one.leak, one.effects) for one in records} == {("n1 answered while paused", ())}


@pytest.mark.parametrize("seed", range(5))
def test_a_transfer_gets_a_healthy_cluster(loop, seed):
    first, second, *_ = sorted(run(loop, schedule(loop, seed), 60), key=lambda one: one.begun)
    assert first.kind == "transfer-leader"
    assert first.ended <= second.begun


def test_a_slow_rolling_restart_stops_no_node_after_the_end(loop):
    stopped_at = []

    class SlowToStop(NoNodes):
        async def kill(self, names, *, gently=False):
            stopped_at.append(loop.time())
            await asyncio.sleep(8)
            return len(names)

        async def start(self, names):
            pass

    system = SlowToStop()
    system.clock = loop.time
    kinds = [kind for kind in KINDS if kind.name == "restart-rolling"]
    run(loop, FaultSchedule(system, kinds, Traffic(loop.time), 0), 10)
    assert len(stopped_at) == 2


def named(*names):
    return [kind for kind in KINDS if kind.name in names]


def test_a_lane_with_one_kind_leaves_the_other_lanes_their_time(loop):
    kinds = named("pause-follower", "partition-one", "partition-halves", "partition-mute", "partition-bridge")
    pause = next(one for one in run(loop, schedule(loop, 1, kinds), 10) if one.group == "pause")
    assert pause.ended - pause.begun < 10 / len(kinds) + 0.5


def test_faults_last_longer_while_too_little_of_the_time_had_any(loop):
    made = schedule(loop, 1, named("partition-one"))
    loop.run_until_complete(asyncio.sleep(20))
    loop.run_until_complete(made.run_kinds(["partition-one"], 60))
    (fault,) = made.log.records
    assert fault.ended - fault.begun > MAX_OUTAGE_SECONDS + 0.5


def test_a_fault_usually_waits_for_a_disabled_node_to_return(loop):
    waited = 0
    for seed in range(20):
        made, back_at = schedule(loop, seed, named("partition-one")), loop.time() + 1
        made._system.claims.add("n1")
        loop.call_at(back_at, made._system.claims.clear)
        waited += run(loop, made, 10)[0].begun >= back_at
    assert 10 < waited < 20


def test_a_hidden_leader_stays_cut_off_until_the_others_have_written(loop, monkeypatch):
    monkeypatch.setattr(NoNodes, "has_no_status", True)
    made = schedule(loop, 1, named("partition-leader"))
    loop.call_at(8, setattr, made._traffic, "writes", 100)
    assert 8 < run(loop, made, 30)[0].ended < 9


def test_a_sequence_waits_for_the_operations_that_cover_the_last_fault(loop):
    async def run_sequence(until, deadline):
        starts.append(loop.time())
        await asyncio.sleep(5)

    starts, made = [], schedule(loop, 1, named("partition-one"))
    made._sequence = SimpleNamespace(
        run=run_sequence, share=1 / 4, has_deposed_a_leader=True, needs_no_leader=False
    )
    (fault,) = run(loop, made, 30)
    assert starts[1] - fault.ended > ELECTION_SECONDS  # no client was served
