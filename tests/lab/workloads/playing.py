"""Runs a workload against a simulated cluster without faults, through ports that may lie."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from random import Random
from typing import Any

from raftkv.lab.checkers import Validity
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.clients import SimPort
from raftkv.lab.sim.scenario import Scenario
from raftkv.lab.workloads import make
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port, Workload, WrongAnswer
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import WatchCreateRequest, WatchResponse
from tests.lab.sim.cluster import SimCluster


class ForwardingPort:
    """A port that forwards everything. Tests subclass it to distort responses."""

    def __init__(self, port: Port) -> None:
        self.port = port

    def now(self) -> float:
        return self.port.now()

    async def sleep(self, seconds: float) -> None:
        await self.port.sleep(seconds)

    async def call(self, message: Any) -> Any:
        return await self.port.call(message)

    def watch(self, request: WatchCreateRequest) -> AbstractAsyncContextManager[AsyncIterator[WatchResponse]]:
        return self.port.watch(request)

    def observe(self, request: LeaderRequest) -> AbstractAsyncContextManager[AsyncIterator[LeaderResponse]]:
        return self.port.observe(request)


class Played:
    """The result of a run.

    ``outcomes`` has each client's operations and outcomes; ``odd`` has invalid responses.
    """

    def __init__(
        self,
        workload: Workload,
        truth: ChangeHistory,
        outcomes: list[tuple[int, OperationWords, Outcome]],
        odd: list[str],
    ) -> None:
        self.workload = workload
        self.truth = truth
        self.outcomes = outcomes
        self.odd = odd

    def findings(self) -> list[Finding]:
        return self.workload.check(self.truth)

    def validity(self) -> Validity:
        found = [finding.verdict.validity for finding in self.findings()]
        bad = [one for one in found if one is not Validity.VALID]
        return bad[0] if bad else Validity.VALID

    def anomalies(self) -> set[str]:
        return {one.name for finding in self.findings() for one in finding.verdict.anomalies}

    def explained(self) -> str:
        return "; ".join(str(finding.verdict)[:600] for finding in self.findings())


def play(
    workload: str | Workload,
    *,
    seed: int = 1,
    clients: int = 4,
    words: int = 40,
    bend: Callable[[Port], Port] = lambda port: port,
    timeout: float = 5.0,
    last: bool = True,
) -> Played:
    """Let each client run ``words`` operations and then its final ones, against three members."""
    stage = SimCluster(Scenario(seed=seed))
    try:
        stage.leader()
        if isinstance(workload, str):
            workload = make(workload, clients=clients, random=Random(f"{seed}:make"))
        outcomes: list[tuple[int, OperationWords, Outcome]] = []
        work = _Play(stage, workload, outcomes, bend, timeout)
        stage.loop.run_until_complete(work.all(seed, clients, words, last=last))
        return Played(workload, history_of(stage.world).change_log(), outcomes, work.odd)
    finally:
        stage.close()


class _Play:
    def __init__(
        self,
        stage: SimCluster,
        workload: Workload,
        outcomes: list[tuple[int, OperationWords, Outcome]],
        bend: Callable[[Port], Port],
        timeout: float,
    ) -> None:
        self._stage = stage
        self._workload = workload
        self._outcomes = outcomes
        self._bend = bend
        self._timeout = timeout
        self.odd: list[str] = []

    async def all(self, seed: int, clients: int, words: int, *, last: bool) -> None:
        await self._workload.prepare(SimPort(self._stage.world, self._stage.member(1)))
        made = [self._workload.client(number) for number in range(clients)]
        ports = [
            self._bend(SimPort(self._stage.world, self._stage.member(1 + number % 3)))
            for number in range(clients)
        ]
        drawing = Random(f"{seed}:draw")
        plans = [[self._workload.draw(drawing, number) for _ in range(words)] for number in range(clients)]

        async def live(number: int) -> None:
            pause = Random(f"{seed}:{number}")
            for one in plans[number]:
                await ports[number].sleep(pause.uniform(0, 0.05))
                await self._do(number, made[number], one, ports[number])

        async with asyncio.TaskGroup() as group:
            for number in range(clients):
                group.create_task(live(number))
        if last:
            for number in range(clients):
                for one in self._workload.last_words(number):
                    attempts = 5
                    while attempts and not await self._do(number, made[number], one, ports[number]):
                        attempts -= 1

    async def _do(self, number: int, client: Any, words: OperationWords, port: Port) -> bool:
        begun = port.now()
        try:
            async with asyncio.timeout(self._timeout + 10.0):
                outcome = await client.run(words, port)
        except (TimeoutError, WrongAnswer) as error:
            client.give_up(words, begun)
            outcome = Outcome.UNKNOWN
            if isinstance(error, WrongAnswer):
                self.odd.append(str(error))
        self._outcomes.append((number, words, outcome))
        return outcome is Outcome.OK
