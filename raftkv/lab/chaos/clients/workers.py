"""The client workers of a run. Each sends one operation at a time to its node, and records the result."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from random import Random
from typing import Protocol

from raftkv.lab.chaos.clients.client_port import ClientPort
from raftkv.lab.chaos.clients.http_port import CALL_SECONDS, HttpPort
from raftkv.lab.chaos.clients.wire import Seen
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.report.record import Done
from raftkv.lab.chaos.system import System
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

PATIENT_SECONDS = 7.5
"""Request timeout in seconds of every fourth client.

etcd responds "timed out" after 7 s, and some clients have to wait long enough to receive that response.
"""

REST_SECONDS = 0.05
LONGEST_REST = 1.0
"""Back-off in seconds after a failed operation: doubled for each consecutive failure, up to the maximum."""

THINKING_SECONDS = 0.004
"""Longest pause in seconds between two operations. Without a pause the clients would use all CPUs."""

EVERY = 1000
"""Step between one client's process numbers. As in Jepsen, an unknown outcome retires a number."""

MAX_ANSWER_CHARS = 200


class OwnPort(Port, Protocol):
    """A ``Port`` that also keeps the message of its last failed call and counts its requests."""

    failure: str
    asked: int


Way = Callable[[str, float], AbstractAsyncContextManager[OwnPort]]
"""Creates a port from the name of the node to try first and a request timeout in seconds."""


def through(name: str, system: System, clock: Callable[[], float], seen: Seen) -> Way:
    """Return the port factory for ``--through``: ``http`` (one node each) or ``client`` (``Client``)."""
    if name == "http":
        return lambda node, patience: HttpPort(system.client_url(node), clock, patience, seen)

    def by_client(node: str, patience: float) -> ClientPort:
        others = [other for other in system.nodes if other != node]
        return ClientPort([system.client_url(one) for one in (node, *others)], clock, patience, seen)

    return by_client


class Crowd:
    """All clients of a run.

    ``operations`` records what they did, ``malformed`` the responses that did not match their requests, and
    ``unserved`` the final operations that never succeeded.
    """

    def __init__(self, system: System, workload: Workload, way: Way, clock: Callable[[], float]) -> None:
        self.operations: list[Done] = []
        self.odd: list[str] = []
        self.unserved: list[str] = []
        self.system = system
        self.workload = workload
        self.way = way
        self.clock = clock

    async def prepare(self, seconds: float) -> None:
        """Write the workload's initial data. Raises ``ChaosError`` and the port's errors."""
        try:
            async with asyncio.timeout(seconds), self.way(self.system.nodes[0], CALL_SECONDS) as port:
                await self.workload.prepare(port)
        except TimeoutError:
            raise ChaosError(f"the workload's initial data could not be written in {seconds:g} s") from None
        except WrongAnswer as wrong:
            raise ChaosError(f"the workload's initial data could not be written: {wrong}") from wrong

    async def work(self, count: int, seed: int, until: float, longer: Callable[[], bool] = bool) -> None:
        """Run ``count`` clients until the run's clock reaches ``until``, and then while ``longer()``."""

        def goes_on() -> bool:
            return self.clock() < until or longer()

        self._count = count
        members = [_Member(self, self.workload.client(number), number) for number in range(count)]
        self._members = members
        work = (one.work(Random(f"{seed}/{one.number}"), goes_on) for one in members)  # noqa: S311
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
        await asyncio.gather(*(one.last_words(until) for one in self._members))

    def findings(self) -> list[Finding]:
        """Return the findings that apply to every workload."""
        count = len(self.operations)
        return [
            _finding(MODEL, "wrong answer", self.odd, count),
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


def _rest(failures: int) -> float:
    """Return the back-off in seconds after this many consecutive failures."""
    return min(REST_SECONDS * 2.0 ** min(failures - 1, 10), LONGEST_REST) if failures else 0.0


class _Member:
    """One client worker."""

    def __init__(self, crowd: Crowd, client: Client, number: int) -> None:
        self.number = number
        self._crowd = crowd
        self._client = client
        self._process = number
        # In `mixed`, every twelfth client has the same role. Unshifted, they would share one node of three.
        self._seat = number + number // len(TURNS)
        self._patience = PATIENT_SECONDS if self._seat % 4 == 1 else CALL_SECONDS

    async def work(self, random: Random, goes_on: Callable[[], bool]) -> None:
        crowd = self._crowd
        failures = 0
        async with _Connection(crowd, self._patience) as connection:
            while goes_on():
                words = crowd.workload.draw(random, self.number)
                node = crowd.node_of(self._seat)
                port = await connection.to(node)
                outcome = await self._do(words, node, port)
                if port.asked:
                    failures = 0 if outcome is Outcome.OK else failures + 1
                await asyncio.sleep(random.uniform(0.0, THINKING_SECONDS) + _rest(failures))

    async def last_words(self, until: float) -> None:
        crowd = self._crowd
        async with _Connection(crowd, self._patience) as connection:
            for words in crowd.workload.last_words(self.number):
                attempts = self.number
                while True:
                    node = crowd.node_of(attempts)
                    if await self._do(words, node, await connection.to(node)) is Outcome.OK:
                        break
                    if crowd.clock() >= until:
                        crowd.unserved.append(f"client {self.number}: {' '.join(words)!r} never succeeded")
                        return
                    attempts += 1
                    await asyncio.sleep(REST_SECONDS)

    async def _do(self, words: Words, node: str, port: OwnPort) -> Outcome:
        """Run one operation, and record it unless it sent no request (an unlock without a lock, say)."""
        port.failure, port.asked, begun, error = "", 0, port.now(), ""
        try:
            async with asyncio.timeout(OPERATION_SECONDS):
                outcome = await self._client.run(words, port)
        except TimeoutError:
            outcome, error = Outcome.UNKNOWN, "given up"
            self._client.give_up(words, begun)
        except WrongAnswer as wrong:
            outcome, error = Outcome.UNKNOWN, str(wrong)
            self._client.give_up(words, begun)
            self._crowd.odd.append(f"{node}: {wrong}")
        except asyncio.CancelledError:
            self._client.give_up(words, begun)
            if port.asked:
                self._write_down(words, node, begun, Outcome.UNKNOWN, "the run ended")
            raise
        if port.asked:
            error = error or ("" if outcome is Outcome.OK else port.failure)
            self._write_down(words, node, begun, outcome, error)
        return outcome

    def _write_down(self, words: Words, node: str, begun: float, outcome: Outcome, error: str) -> None:
        ended = None if outcome is Outcome.UNKNOWN else self._crowd.clock()
        answer = self._client.answer() if outcome is Outcome.OK else None
        told = "" if answer is None else plain(answer)[:MAX_ANSWER_CHARS]
        name = self._crowd.workload.name
        done = Done(
            begun,
            ended,
            self._process,
            node,
            name,
            " ".join(words),
            outcome.value,
            error[:MAX_ANSWER_CHARS],
            told,
        )
        self._crowd.operations.append(done)
        if outcome is Outcome.UNKNOWN:
            self._process += EVERY


class _Connection:
    """A worker's port to its current node, replaced when the node changes."""

    def __init__(self, crowd: Crowd, patience: float) -> None:
        self._crowd = crowd
        self._patience = patience
        self._node = ""
        self._stack = AsyncExitStack()
        self._port: OwnPort | None = None

    async def __aenter__(self) -> "_Connection":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def to(self, node: str) -> OwnPort:
        if self._port is None or node != self._node:
            port = self._crowd.way(node, self._patience)
            await self._stack.aclose()
            self._node, self._port = node, await self._stack.enter_async_context(port)
        assert self._port is not None
        return self._port
