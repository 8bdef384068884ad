"""The clients of a system with etcd's API. Each sends one operation at a time to its node."""

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from functools import partial
from random import Random
from typing import Protocol

from raftkv.lab.chaos.clients.traffic import (
    BACKOFF_SECONDS,
    FINAL_OPERATIONS,
    FINAL_SECONDS,
    Traffic,
    Work,
    together,
)
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.interface import System
from raftkv.lab.chaos.record import ClientOperation, Record
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.mixed import TURNS
from raftkv.lab.workloads.port import (
    ChangeHistory,
    ChaosWorkload,
    Client,
    Finding,
    OperationWords,
    Port,
    WrongAnswer,
)
from raftkv.lab.workloads.record import MAX_CLIENTS

MODEL = "answers"
"""Name of the check that every response matches its request."""

OPERATION_SECONDS = 8.0
"""Timeout in seconds for one operation, including any wait for a lock. After it the outcome is unknown."""

LONG_CALL_SECONDS = 7.5
"""Request timeout in seconds of every fourth client.

etcd responds "timed out" after 7 s, and some clients have to wait long enough to receive that response.
"""

CALL_SECONDS = 3.0
"""Request timeout in seconds of the other clients. After it the outcome is unknown."""

PREPARE_SECONDS = 30.0

EDGE_SHARE = 0.1
"""The share of operations with values that programs get wrong, in a workload that has such operations."""

BURST = 3
"""Operations that are sent when one write is wanted, because the workloads draw reads and writes together."""

MAX_ANSWER_CHARS = 200

STREAM_VERBS = ("watch", "observe")
"""The operations that only open a stream and listen.

They change nothing, so one whose stream does not open in time has failed, as a read without a result has in
Jepsen. They wait a second or less, so as indeterminate ones they would measure the machine's stalls.
"""


READ_VERBS = frozenset({"read", "get", "list", "audit", "leader", *STREAM_VERBS})
"""Operations that are avoided when a write is wanted. In ``mixed``, the verb is the second word."""


class CountingPort(Port, Protocol):
    """A ``Port`` that also keeps the message of its last failed call and counts its requests."""

    failure: str
    requests: int


PortFactory = Callable[[str, float], AbstractAsyncContextManager[CountingPort]]
"""Creates a port from the name of the node to try first and a request timeout in seconds."""


class Workers:
    """The ``RunClients`` of a system with etcd's API.

    ``operations`` records what they did, ``anomalies`` the responses that did not match their requests, and
    ``unserved`` the final operations that never succeeded. ``change_log`` returns the reference for the
    checks. Busy spells have ``extra`` clients beyond ``count``.
    """

    def __init__(
        self,
        system: System,
        workload: ChaosWorkload,
        make_port: PortFactory,
        traffic: Traffic,
        *,
        count: int,
        seed: int,
        extra: int = 0,
    ) -> None:
        self.operations: list[ClientOperation] = []
        self.anomalies: list[str] = []  # responses that did not match their requests
        self.unserved: list[str] = []  # final operations that never succeeded
        # Set by the builder: returns the changes that the nodes reported, as the checks' reference.
        self.change_log: Callable[[Record], ChangeHistory | None] = lambda record: None
        self.system = system
        self.workload = workload
        self.make_port = make_port
        self.traffic = traffic
        traffic.probes = list(workload.probes)  # the kinds of request that can expose a stale leader
        traffic.burst = BURST
        self.has_reads = any(workload.draw_read(Random(0), number) for number in range(count))  # noqa: S311
        self.count = count
        self.clock = system.clock
        self.extra = extra
        self._seed = seed
        self._pool: list[_Worker] = []

    async def prepare(self) -> None:
        """Write the workload's initial data. Raises ``ChaosError`` and the port's errors."""
        problem = "the workload's initial data could not be written"
        try:
            async with (
                asyncio.timeout(PREPARE_SECONDS),
                self.make_port(self.node_of(0), CALL_SECONDS) as port,
            ):
                await self.workload.prepare(port)
        except TimeoutError:
            raise ChaosError(f"{problem} in {PREPARE_SECONDS:g} s") from None
        except WrongAnswer as wrong:
            raise ChaosError(f"{problem}: {wrong}") from wrong

    async def work(self, keep_going: Callable[[], bool]) -> None:
        numbers = range(self.count + self.extra)
        self._pool = [_Worker(self, self.workload.client(number), number) for number in numbers]
        await together(one.work(Random(f"{self._seed}/{one.number}"), keep_going) for one in self._pool)  # noqa: S311

    async def finish(self) -> None:
        """Retry each client's final operations until they succeed, and add the rest to ``unserved``."""
        until = self.clock() + FINAL_SECONDS
        await together(one.finish(until) for one in self._pool)

    def check_for_violation(self) -> bool:
        return bool(self.anomalies)

    def conclude(self, record: Record) -> None:
        """Add the operations, each model's history, and the findings to the record."""
        changes, count = self.change_log(record), len(self.operations)
        record.operations = sorted(self.operations, key=lambda done: done.call)
        histories = self.workload.histories(changes)
        record.histories = {model: _naming_clients(lines) for model, lines in histories.items()}
        record.findings[:0] = [
            *self.workload.check(changes),
            _finding(MODEL, "wrong answer", self.anomalies, count),
            _finding(FINAL_OPERATIONS, "liveness", self.unserved, count),
        ]

    def node_of(self, number: int) -> str:
        """Return the node that a client should use now. Removed nodes are never chosen."""
        nodes = self.system.nodes
        return nodes[number % len(nodes)]


def _naming_clients(lines: Sequence[str]) -> list[str]:
    """Return a history with a header that lets ``history check`` name processes after their clients."""
    header, *events = lines
    return [json.dumps(json.loads(header) | {"process_stride": MAX_CLIENTS}), *events]


def _finding(model: str, name: str, texts: list[str], count: int) -> Finding:
    if not texts:
        return Finding(model, Verdict(Validity.VALID, count), count)
    verdict = Verdict(Validity.INVALID, count, texts[0], anomalies=(Anomaly(name, texts[0]),))
    return Finding(model, verdict, count)


class _Worker:
    """One client worker."""

    def __init__(self, workers: Workers, client: Client, number: int) -> None:
        self.number = number
        self._workers = workers
        self._client = client
        self._process = number
        # The slot selects the client's node. `mixed` deals out the twelve entries of TURNS round-robin, so
        # without a shift by one per round, clients 0, 12, 24, ... would all use the same of three nodes.
        self._slot = number + number // len(TURNS)
        is_patient = self._slot % 4 == 1
        self._timeout = LONG_CALL_SECONDS if is_patient else CALL_SECONDS
        # Clients come in rounds: one per entry of TURNS, or else one per node. Every fourth round only reads,
        # so that reads go on while writes hang.
        per_round = len(TURNS) if workers.workload.name == "mixed" else len(workers.system.nodes)
        self._only_reads = number // per_round % 4 == 1

    async def work(self, random: Random, keep_going: Callable[[], bool]) -> None:
        async with _Connection(self._workers, self._timeout) as connection:
            operate = partial(self._operate, random, connection)
            is_extra = self.number >= self._workers.count
            await self._workers.traffic.run_client(random, keep_going, operate, is_extra=is_extra)

    async def _operate(self, random: Random, connection: _Connection) -> Outcome | None:
        """Run one random operation at this client's node. Return its outcome, or None if it sent nothing."""
        node = self._workers.node_of(self._slot)
        if (words := self._draw(random, node)) is None:
            return None
        self._workers.traffic.note_request(node, random)
        port = await connection.to(node)
        outcome = await self._do(words, node, port)
        return outcome if port.requests else None

    def _draw(self, random: Random, node: str) -> OperationWords | None:
        """Return the next operation, or None if this client has none that fits its node's work."""
        workload, traffic = self._workers.workload, self._workers.traffic
        work = traffic.work_of(node)
        if work is Work.NONE:
            return None
        if work is Work.PROBE:
            return workload.draw_probe(random, self.number, traffic.probe)
        # A sequence waits for answers, so a workload without reads sends what it has.
        if work is Work.READ and (self._workers.has_reads or not traffic.is_directed):
            return workload.draw_read(random, self.number)
        if work is Work.WRITE:
            draws = [workload.draw(random, self.number) for _ in range(BURST)]
            return next((words for words in draws if READ_VERBS.isdisjoint(words[:2])), draws[0])
        if self._only_reads and (read := workload.draw_read(random, self.number)):
            return read
        if random.random() < EDGE_SHARE and (edge_case := workload.draw_edge(random, self.number)):
            return edge_case
        return workload.draw(random, self.number)

    async def finish(self, until: float) -> None:
        """Retry each final operation, at one node after another, until it succeeds or the time is up."""
        workers = self._workers
        async with _Connection(workers, self._timeout) as connection:
            for words in workers.workload.last_words(self.number):
                slot = self.number  # selects the node
                while True:
                    node = workers.node_of(slot)
                    if await self._do(words, node, await connection.to(node)) is Outcome.OK:
                        break
                    if workers.clock() >= until:
                        workers.unserved.append(f"c{self.number}: {' '.join(words)!r} never succeeded")
                        return
                    slot += 1
                    await asyncio.sleep(BACKOFF_SECONDS)

    async def _do(self, words: OperationWords, node: str, port: CountingPort) -> Outcome:
        """Run one operation, and record it unless it sent no request (an unlock without a lock, say)."""
        port.failure, port.requests = "", 0
        begun, error = port.now(), ""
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
            if not error and outcome is not Outcome.OK:
                error = port.failure
            self._record(words, node, begun, outcome, error)
        return outcome

    def _record(self, words: OperationWords, node: str, begun: float, outcome: Outcome, error: str) -> None:
        """Add an operation to the run's list. As in Jepsen, an indeterminate one retires its process."""
        verb = words[0]
        # Opening a watch or an observer changes nothing, so without a response it has simply failed.
        if outcome is Outcome.UNKNOWN and verb in STREAM_VERBS:
            outcome, error = Outcome.FAIL, error or "the stream did not open in time"
        ended = None if outcome is Outcome.UNKNOWN else self._workers.clock()
        answer = self._client.answer() if outcome is Outcome.OK else ""
        done = ClientOperation(
            call=begun,
            returned=ended,
            process=self._process,
            node=node,
            workload=self._workers.workload.name,
            words=" ".join(words),
            outcome=outcome.value,
            error=error[:MAX_ANSWER_CHARS],
            answer=answer[:MAX_ANSWER_CHARS],
        )
        self._workers.operations.append(done)
        if outcome is Outcome.OK:
            # The count of writes is needed only for systems whose recovery cannot be polled.
            self._workers.traffic.note_success(node, begun, is_write=False)
        if outcome is Outcome.UNKNOWN:
            self._workers.traffic.unknown += 1
            self._process += MAX_CLIENTS


class _Connection:
    """A worker's port to its current node, replaced when the node changes."""

    def __init__(self, workers: Workers, timeout: float) -> None:
        self._workers = workers
        self._timeout = timeout
        self._node = ""
        self._stack = AsyncExitStack()
        self._port: CountingPort | None = None

    async def __aenter__(self) -> _Connection:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def to(self, node: str) -> CountingPort:
        """Return an open port to a node. The previous port is reused for the same node, or else closed."""
        if self._port is None or node != self._node:
            port = self._workers.make_port(node, self._timeout)
            await self._stack.aclose()
            self._node, self._port = node, await self._stack.enter_async_context(port)
        assert self._port is not None
        return self._port
