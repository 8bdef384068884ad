"""The client workers of a run. Each sends one operation at a time to its node, and records the result."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from random import Random
from typing import Protocol

from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.record import ClientOperation
from raftkv.lab.chaos.systems.etcd.ports import CALL_SECONDS, ClientPort, HttpPort, SeenRevision
from raftkv.lab.chaos.systems.interface import System
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.mixed import TURNS
from raftkv.lab.workloads.outcomes import WrongAnswer
from raftkv.lab.workloads.port import Client, Finding, Port, Words, Workload
from raftkv.text.values import plain

MODEL = "answers"
"""Name of the check that every response matches its request."""

LIVENESS = "last words"
"""Name of the check that clients are served again after all faults have ended."""

OPERATION_SECONDS = 8.0
"""Timeout in seconds for one operation, including any wait for a lock. After it the outcome is unknown."""

LONG_CALL_SECONDS = 7.5
"""Request timeout in seconds of every fourth client.

etcd responds "timed out" after 7 s, and some clients have to wait long enough to receive that response.
"""

BACKOFF_SECONDS = 0.05
MAX_BACKOFF_SECONDS = 1.0
"""Back-off in seconds after a failed operation: doubled for each consecutive failure, up to the maximum."""

MAX_THINK_SECONDS = 0.004
"""Longest pause in seconds between two operations. Without a pause the clients would use all CPUs."""

PROCESS_STEP = 1000
"""Step between one client's process numbers. As in Jepsen, an unknown outcome retires a number."""

MAX_ANSWER_CHARS = 200


class CountingPort(Port, Protocol):
    """A ``Port`` that also keeps the message of its last failed call and counts its requests."""

    failure: str
    requests: int


PortFactory = Callable[[str, float], AbstractAsyncContextManager[CountingPort]]
"""Creates a port from the name of the node to try first and a request timeout in seconds."""


def port_factory(name: str, system: System, clock: Callable[[], float], seen: SeenRevision) -> PortFactory:
    """Return the port factory for ``--port_factory``: ``http`` (one node each) or ``client`` (``Client``)."""
    if name == "http":
        return lambda node, timeout: HttpPort(system.client_url(node), clock, timeout, seen)

    def by_client(node: str, timeout: float) -> ClientPort:
        others = [other for other in system.nodes if other != node]
        return ClientPort([system.client_url(one) for one in (node, *others)], clock, timeout, seen)

    return by_client


class Workers:
    """All clients of a run.

    ``operations`` records what they did, ``anomalies`` the responses that did not match their requests, and
    ``unserved`` the final operations that never succeeded.
    """

    def __init__(
        self, system: System, workload: Workload, make_port: PortFactory, clock: Callable[[], float]
    ) -> None:
        self.operations: list[ClientOperation] = []
        self.anomalies: list[str] = []
        self.unserved: list[str] = []
        self.system = system
        self.workload = workload
        self.make_port = make_port
        self.clock = clock

    async def prepare(self, seconds: float) -> None:
        """Write the workload's initial data. Raises ``ChaosError`` and the port's errors."""
        try:
            async with asyncio.timeout(seconds), self.make_port(self.system.nodes[0], CALL_SECONDS) as port:
                await self.workload.prepare(port)
        except TimeoutError:
            raise ChaosError(f"the workload's initial data could not be written in {seconds:g} s") from None
        except WrongAnswer as wrong:
            raise ChaosError(f"the workload's initial data could not be written: {wrong}") from wrong

    async def work(self, count: int, seed: int, until: float, longer: Callable[[], bool] = bool) -> None:
        """Run ``count`` clients until the run's clock reaches ``until``, and then while ``longer()``."""

        def keep_going() -> bool:
            return self.clock() < until or longer()

        self._count = count
        pool = [_Worker(self, self.workload.client(number), number) for number in range(count)]
        self._pool = pool
        work = (one.work(Random(f"{seed}/{one.number}"), keep_going) for one in pool)  # noqa: S311
        tasks = [asyncio.create_task(one) for one in work]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def last_words(self, seconds: float) -> None:
        """Retry each client's final operations until they succeed, and add the rest to ``unserved``."""
        until = self.clock() + seconds
        await asyncio.gather(*(one.last_words(until) for one in self._pool))

    def findings(self) -> list[Finding]:
        """Return the findings that apply to every workload."""
        count = len(self.operations)
        return [
            _finding(MODEL, "wrong answer", self.anomalies, count),
            _finding(LIVENESS, "liveness", self.unserved, count),
        ]

    def node_of(self, number: int) -> str:
        """Return the node that a client should use now. Removed nodes are never chosen."""
        nodes = self.system.nodes
        return nodes[number % len(nodes)]


def _finding(model: str, name: str, texts: list[str], count: int) -> Finding:
    if not texts:
        return Finding(model, Verdict(Validity.VALID, count), count)
    verdict = Verdict(Validity.INVALID, count, texts[0], anomalies=(Anomaly(name, texts[0]),))
    return Finding(model, verdict, count)


def _backoff(failures: int) -> float:
    """Return the back-off in seconds after this many consecutive failures."""
    return min(BACKOFF_SECONDS * 2.0 ** min(failures - 1, 10), MAX_BACKOFF_SECONDS) if failures else 0.0


class _Worker:
    """One client worker."""

    def __init__(self, workers: Workers, client: Client, number: int) -> None:
        self.number = number
        self._workers = workers
        self._client = client
        self._process = number
        # In `mixed`, every twelfth client has the same role. Unshifted, they would share one node of three.
        self._slot = number + number // len(TURNS)
        self._timeout = LONG_CALL_SECONDS if self._slot % 4 == 1 else CALL_SECONDS

    async def work(self, random: Random, keep_going: Callable[[], bool]) -> None:
        workers = self._workers
        failures = 0
        async with _Connection(workers, self._timeout) as connection:
            while keep_going():
                words = workers.workload.draw(random, self.number)
                node = workers.node_of(self._slot)
                port = await connection.to(node)
                outcome = await self._do(words, node, port)
                if port.requests:
                    failures = 0 if outcome is Outcome.OK else failures + 1
                await asyncio.sleep(random.uniform(0.0, MAX_THINK_SECONDS) + _backoff(failures))

    async def last_words(self, until: float) -> None:
        workers = self._workers
        async with _Connection(workers, self._timeout) as connection:
            for words in workers.workload.last_words(self.number):
                attempts = self.number
                while True:
                    node = workers.node_of(attempts)
                    if await self._do(words, node, await connection.to(node)) is Outcome.OK:
                        break
                    if workers.clock() >= until:
                        workers.unserved.append(f"client {self.number}: {' '.join(words)!r} never succeeded")
                        return
                    attempts += 1
                    await asyncio.sleep(BACKOFF_SECONDS)

    async def _do(self, words: Words, node: str, port: CountingPort) -> Outcome:
        """Run one operation, and record it unless it sent no request (an unlock without a lock, say)."""
        port.failure, port.requests, begun, error = "", 0, port.now(), ""
        try:
            async with asyncio.timeout(OPERATION_SECONDS):
                outcome = await self._client.run(words, port)
        except TimeoutError:
            outcome, error = Outcome.UNKNOWN, "timed out"
            self._client.give_up(words, begun)
        except WrongAnswer as wrong:
            outcome, error = Outcome.UNKNOWN, str(wrong)
            self._client.give_up(words, begun)
            self._workers.anomalies.append(f"{node}: {wrong}")
        except asyncio.CancelledError:
            self._client.give_up(words, begun)
            if port.requests:
                self._record(words, node, begun, Outcome.UNKNOWN, "the run ended")
            raise
        if port.requests:
            error = error or ("" if outcome is Outcome.OK else port.failure)
            self._record(words, node, begun, outcome, error)
        return outcome

    def _record(self, words: Words, node: str, begun: float, outcome: Outcome, error: str) -> None:
        ended = None if outcome is Outcome.UNKNOWN else self._workers.clock()
        answer = self._client.answer() if outcome is Outcome.OK else None
        result = "" if answer is None else plain(answer)[:MAX_ANSWER_CHARS]
        name = self._workers.workload.name
        done = ClientOperation(
            begun,
            ended,
            self._process,
            node,
            name,
            " ".join(words),
            outcome.value,
            error[:MAX_ANSWER_CHARS],
            result,
        )
        self._workers.operations.append(done)
        if outcome is Outcome.UNKNOWN:
            self._process += PROCESS_STEP


class _Connection:
    """A worker's port to its current node, replaced when the node changes."""

    def __init__(self, workers: Workers, timeout: float) -> None:
        self._workers = workers
        self._timeout = timeout
        self._node = ""
        self._stack = AsyncExitStack()
        self._port: CountingPort | None = None

    async def __aenter__(self) -> "_Connection":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def to(self, node: str) -> CountingPort:
        if self._port is None or node != self._node:
            port = self._workers.make_port(node, self._timeout)
            await self._stack.aclose()
            self._node, self._port = node, await self._stack.enter_async_context(port)
        assert self._port is not None
        return self._port
