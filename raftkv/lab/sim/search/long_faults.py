"""Scenarios with one long fault of a minority, in which the other members must stay available.

Ordinary seeds change their faults too often for a quorum to be healthy for long, so a slow retry or a missing
timeout is hidden by the next election. Some of these scenarios also have no writes, which hide others.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from random import Random

from raftkv.lab.sim.faults.leader_churn import links_between
from raftkv.lab.sim.scenario import DEFAULT_WORKLOAD, SAFETY_END, Fault, Operation, Scenario

NO_WRITES_SHARE = 0.35
"""The fraction of these scenarios in which no client writes from just before the fault on."""

DIRECTIONS = ("both", "both", "in", "out")


def with_long_fault(scenario: Scenario) -> Scenario:
    """Replace the faults with one long fault, and end message loss. A minority needs three members."""
    random = Random(f"{scenario.seed}:long fault")
    if scenario.nodes < 3:
        return scenario
    end = scenario.heal.at if scenario.heal is not None else SAFETY_END
    at = round(random.uniform(0.1, 0.2) * end, 3)
    seconds = round(random.uniform(0.15, 0.4) * end, 3)
    faults = random.choice(_SHAPES)(random, scenario.nodes, at, seconds)
    operations = scenario.operations
    if random.random() < NO_WRITES_SHARE:
        is_kv = scenario.workload == DEFAULT_WORKLOAD
        early = tuple(one for one in operations if one.at < at - 0.5)
        operations = early + tuple(_as_read(one) for one in operations if is_kv and one.at >= at - 0.5)
    return replace(
        scenario,
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        operations=operations,
        network=replace(scenario.network, loss=0.0),
        partitions={},
    )


def _as_read(operation: Operation) -> Operation:
    return operation._replace(words=("get", "k1"))


def _cut(number: int, nodes: int, direction: str, at: float, seconds: float) -> Fault:
    links = links_between([number], [one for one in range(1, nodes + 1) if one != number], direction)
    return Fault(at, "cut", tuple(f"n{source}>n{target}" for source, target in links), seconds)


def _snapshots(nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    """Take snapshots during a fault; several, because the log is kept back to an earlier one."""
    for share in (0.4, 0.6, 0.8):
        for number in range(1, nodes + 1):
            yield Fault(round(at + share * seconds, 3), "snapshot", (f"n{number}",))


def _isolated(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    """Isolate a member while the others compact their logs, so that the snapshot offer is lost."""
    yield _cut(random.randint(1, nodes), nodes, random.choice(DIRECTIONS), at, seconds)
    yield from _snapshots(nodes, at, seconds)


def _stopped(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    member = f"n{random.randint(1, nodes)}"
    yield Fault(at, "kill", (member,))
    yield from _snapshots(nodes, at, seconds)
    yield Fault(round(at + seconds, 3), "start", (member,))


def _leader_cut(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    yield Fault(at, "leader-cut", (random.choice((*DIRECTIONS, "one", "one")),), round(2 * seconds, 3))


def _leader_stopped(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    kind, *words = random.choice((("leader-crash", "all"), ("leader-freeze",)))
    yield Fault(at, kind, tuple(words), seconds)


def _stuck_transfer(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    number = random.randint(1, nodes)
    yield _cut(number, nodes, "both", at, round(2 * seconds, 3))
    yield Fault(round(at + random.uniform(0.01, 1), 3), "transfer", (f"n{number}",))


def _removed_unaware(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    number = random.randint(1, nodes)
    yield _cut(number, nodes, random.choice(DIRECTIONS), at, seconds)
    yield Fault(round(at + 0.1, 3), "remove", (f"n{number}",))


def _lagging_learner(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    yield _cut(nodes + 1, nodes, random.choice(DIRECTIONS), at, seconds)
    yield Fault(at, "add", (f"n{nodes + 1}",))
    yield from _snapshots(nodes, at, seconds)


_SHAPES: tuple[Callable[[Random, int, float, float], Iterator[Fault]], ...] = (
    *(_isolated, _isolated, _stopped, _leader_cut, _leader_cut, _leader_stopped),
    *(_stuck_transfer, _removed_unaware, _lagging_learner),
)
