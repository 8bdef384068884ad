"""The client workers: which operations they record, and how they are spread over the nodes."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftkv.lab.chaos.checks.coverage import unavailable
from raftkv.lab.chaos.clients.traffic import Traffic, Work
from raftkv.lab.chaos.clients.workers import CountingPort, Workers
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads import make
from raftkv.lab.workloads.mixed import TURNS
from raftkv.lab.workloads.port import CAS, DELETE, NotSent, OperationWords


class DeadPort:
    """A port whose node refuses every connection."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.failure = ""
        self.requests = 0
        self.now = clock

    async def sleep(self, seconds: float) -> None:
        return

    async def call(self, message: Any) -> Any:
        self.requests += 1
        self.failure = "connection refused"
        raise NotSent(self.failure)


def workers_for(nodes, workload, make_port, clock, count):
    system = SimpleNamespace(nodes=nodes, clock=clock)
    return Workers(system, workload, make_port, Traffic(clock), count=count, seed=1)


@pytest.mark.parametrize(
    ("workload", "idle", "asks"),
    [
        ("lock", [("release",), ("keep",), ("update", "v", "0")], ("acquire", "1")),
        ("election", [("resign",), ("keep",), ("proclaim", "v")], ("campaign", "v", "1")),
    ],
)
async def test_operation_without_a_request_is_not_recorded(
    monkeypatch: pytest.MonkeyPatch, workload: str, idle: list[OperationWords], asks: OperationWords
) -> None:
    """Releasing a lock that is not held contacts no node, so it is no evidence of availability."""
    monkeypatch.setattr("raftkv.lab.chaos.clients.traffic.MAX_BACKOFF_SECONDS", 0.0)
    moments = iter(range(1_000_000))

    def clock() -> float:
        return next(moments) / 10

    @asynccontextmanager
    async def make_port(node: str, seconds: float) -> AsyncIterator[CountingPort]:
        yield cast("CountingPort", DeadPort(clock))

    made, words = make(workload, clients=1, random=Random(1)), iter([*idle, asks, *idle * 100])
    monkeypatch.setattr(made, "draw", lambda random, number: next(words))
    workers = workers_for(("n1",), made, make_port, clock, 1)
    await workers.work(lambda: clock() < 5.0)
    assert [(one.words, one.outcome) for one in workers.operations] == [(" ".join(asks), "fail")]
    assert unavailable(workers.operations, 5.0) == [(0.0, 5.0)]


@pytest.mark.parametrize(("probe", "words"), [(CAS, "kv refused-cas"), (DELETE, "kv delete k0")])
async def test_an_idle_leader_gets_only_the_current_probe(probe: str, words: str) -> None:
    @asynccontextmanager
    async def make_port(node: str, seconds: float) -> AsyncIterator[CountingPort]:
        yield cast("CountingPort", DeadPort(lambda: 0.0))

    workers = workers_for(("n1",), make("mixed", clients=4, random=Random(1)), make_port, lambda: 0.0, 4)
    assert probe in workers.traffic.probes
    workers.traffic.probe = probe
    workers.traffic.direct({"n1": Work.PROBE})
    await workers.work(lambda: len(workers.operations) < 4)
    assert [one.words[: len(words)] for one in workers.operations] == [words] * 4


@pytest.mark.parametrize("size", [3, 4, 5])
async def test_clients_of_each_mixed_workload_are_spread_over_all_nodes(
    monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    """Clients that all use one node could not notice that it is stale."""
    nodes = tuple(f"n{number}" for number in range(size))
    clients = 16 * size
    requests: dict[str, set[str]] = {name: set() for name in TURNS}

    def clock() -> float:
        return 0.0 if len(workers.operations) < clients else 1.0  # time is up after one operation each

    @asynccontextmanager
    async def make_port(node: str, seconds: float) -> AsyncIterator[CountingPort]:
        yield cast("CountingPort", DeadPort(clock))

    async def run(words: OperationWords, port: CountingPort) -> Outcome:
        port.requests += 1
        return Outcome.FAIL

    made = make("mixed", clients=clients, random=Random(1))
    monkeypatch.setattr(made, "client", lambda number: SimpleNamespace(run=run))
    workers = workers_for(nodes, made, make_port, clock, clients)
    await workers.work(lambda: clock() < 1.0)
    for done in workers.operations:
        requests[done.words.split()[0]].add(done.node)
    assert requests == {name: set(nodes) for name in TURNS}
