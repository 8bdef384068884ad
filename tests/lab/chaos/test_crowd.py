"""What clients did is written down, and only that."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftkv.lab.chaos.analysis.coverage import unavailable
from raftkv.lab.chaos.clients.workers import CountingPort, Workers
from raftkv.lab.chaos.system import System
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads import make
from raftkv.lab.workloads.mixed import TURNS
from raftkv.lab.workloads.outcomes import NotSent
from raftkv.lab.workloads.port import Words


class DeadPort:
    """A way to a node that is not there. Each look at the clock takes a tenth of a second."""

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


class DeadSystem:
    nodes = ("n1",)


@pytest.mark.parametrize(
    ("workload", "idle", "asks"),
    [
        ("lock", [("release",), ("keep",), ("update", "v", "0")], ("acquire", "1")),
        ("election", [("resign",), ("keep",), ("proclaim", "v")], ("campaign", "v", "1")),
    ],
)
async def test_what_asks_for_nothing_is_no_operation(
    monkeypatch: pytest.MonkeyPatch, workload: str, idle: list[Words], asks: Words
) -> None:
    """To release a lock that is not held needs no node: it is no sign that one serves."""
    monkeypatch.setattr("raftkv.lab.chaos.clients.workers.MAX_BACKOFF_SECONDS", 0.0)
    moments = iter(range(1_000_000))

    def clock() -> float:
        return next(moments) / 10

    @asynccontextmanager
    async def way(node: str, patience: float) -> AsyncIterator[CountingPort]:
        yield cast("CountingPort", DeadPort(clock))

    made, words = make(workload, clients=1, random=Random(1)), iter([*idle, asks, *idle * 100])
    monkeypatch.setattr(made, "draw", lambda random, number: next(words))
    crowd = Workers(cast("System", DeadSystem()), made, way, clock)
    await crowd.work(1, 1, 5.0)
    assert [(one.words, one.outcome) for one in crowd.operations] == [(" ".join(asks), "fail")]
    assert unavailable(crowd.operations, 5.0) == [(0.0, 5.0)]


@pytest.mark.parametrize("size", [3, 4, 5])
async def test_the_clients_of_each_part_of_mixed_are_spread_over_all_nodes(
    monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    """Who all ask the same node can't see that it is behind the others."""
    nodes = tuple(f"n{number}" for number in range(size))
    clients = 16 * size
    requests: dict[str, set[str]] = {name: set() for name in TURNS}

    def clock() -> float:
        return 0.0 if len(crowd.operations) < clients else 1.0  # time is up when each has asked once

    @asynccontextmanager
    async def way(node: str, patience: float) -> AsyncIterator[CountingPort]:
        yield cast("CountingPort", DeadPort(clock))

    async def run(words: Words, port: CountingPort) -> Outcome:
        port.requests += 1
        return Outcome.FAIL

    made = make("mixed", clients=clients, random=Random(1))
    monkeypatch.setattr(made, "client", lambda number: SimpleNamespace(run=run))
    crowd = Workers(cast("System", SimpleNamespace(nodes=nodes)), made, way, clock)
    await crowd.work(clients, 1, 1.0)
    for done in crowd.operations:
        requests[done.words.split()[0]].add(done.node)
    assert requests == {name: set(nodes) for name in TURNS}
