"""The clients of a run with ``--node``, whose operations are messages."""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from math import inf
from random import Random
from statistics import median

from raftkv.lab.chaos.checks.coverage import MIN_OPS
from raftkv.lab.chaos.clients.generators import MAELSTROM_GENERATORS
from raftkv.lab.chaos.clients.keyed import KeyedClients, Plan
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.interface import cancel_and_wait
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.systems.maelstrom.history import ECHO, LIN_KV, NO_CODE, NodeCall, check_echo
from raftkv.lab.chaos.systems.maelstrom.network import MAX_TRACED, MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Body, ProtocolError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.workloads.port import Finding

REPLY_SECONDS = 1.0
"""Seconds after which a client sends its next request, under a new name. A later reply still counts."""

DIRECTED_REPLY_SECONDS = 0.15
"""The least such wait during a sequence, whose next step needs the clients that a cut has left waiting."""

PAUSE_SECONDS = 0.05
"""Mean pause between two requests of a client, unless the run has a rate."""

POLL_SECONDS = 0.02

REQUIRED_KINDS = {ECHO: ("echo",), LIN_KV: ("read", "write")}
"""The kinds of request that must succeed after the last fault. The other workloads have only ``txn``."""

READINESS_KEY = 999_999
"""The key with which the clients find out that the nodes are ready. It is not part of the history."""


class NodeClients(KeyedClients[NodeCall]):
    """The clients of one run. Without a ``plan``, a script drives them, and every value is new and positive.

    ``min_ops`` requests of each kind have to be acknowledged after the last fault.
    """

    def __init__(self, network: MessageNetwork, workload: str, seed: int, plan: Plan | None = None) -> None:
        super().__init__(network, plan or Plan(workload, MAELSTROM_GENERATORS[workload], seed))
        self.network = network
        self.workload = workload
        self.min_ops = MIN_OPS
        self._kinds = REQUIRED_KINDS.get(workload, ("txn",))
        self._latencies = deque([REPLY_SECONDS], maxlen=9)  # of the last successful requests
        self._checked_messages = 0
        self._stalled_kinds: Sequence[str] = ()

    async def call(self, worker: int, node: str, request: Body, seconds: float = REPLY_SECONDS) -> NodeCall:
        """Send a request once, and wait up to ``seconds`` for its reply. ``worker`` is 1 or higher."""
        network, replied = self.network, asyncio.Event()
        call = NodeCall(self._process(worker), node, request, network.clock())
        self.calls.append(call)

        def on_reply(reply: Body) -> None:
            expected = self.plan.generator.results.get("txn")
            if reply["type"] == "txn_ok" and expected is not None and not expected.accepts(reply["txn"]):
                raise ProtocolError(f"must answer a txn with {expected.words}, or null for a missing key")
            call.complete(reply, network.clock())
            is_late = call.process != self._process(worker)
            if is_late and call.keys_written and call.outcome is not Outcome.UNKNOWN:
                self.traffic.unknown -= 1
            if call.outcome is Outcome.OK:
                self._latencies.append(network.clock() - call.sent)
                self._note(call)
            replied.set()

        if not network.request(f"c{call.process}", node, request, on_reply):
            call.returned, call.outcome, call.error = network.clock(), Outcome.FAIL, "the node is unreachable"
            return call
        if self.traffic.is_directed:
            seconds = min(seconds, max(DIRECTED_REPLY_SECONDS, 4 * median(self._latencies)))
        timeout = max(seconds, 10 * network.latency.seconds)  # on a slow network, allow ten hops
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await replied.wait()
        finally:
            if call.outcome is Outcome.UNKNOWN:
                self._generations[worker] += 1  # the client continues as a new process
        return call

    def new_number(self) -> int:
        """Return a value that has never been written."""
        return self._source.unique()

    def check(self) -> Finding:
        return check_echo(self.calls) if self.workload == ECHO else super().check()

    @asynccontextmanager
    async def working(self, workers: int, nodes: Sequence[str]) -> AsyncIterator[None]:
        """Send random requests during the block. Each worker stays with one of ``nodes``."""
        task = asyncio.create_task(self._work(workers, nodes, lambda: True, self._send_any))
        try:
            yield
        finally:
            await cancel_and_wait(task)

    async def prepare(self) -> None:
        """Wait until some node serves a request, then discard these trial requests and restart the clock.

        Each round sends the same request to all nodes, alternating between a read and a write if there are
        both.
        """
        read, network = self.plan.generator.read, self.network
        # The workload echo has no read.
        requests = [self.plan.generator.write(self._source, 0) if read is None else read(READINESS_KEY)]
        if "write" in self._kinds:  # a node may answer the read of a missing key with an indeterminate error
            requests.append({"type": "write", "key": READINESS_KEY, "value": 1})
        deadline, turn = network.clock() + network.timeout, 0
        while self.traffic.rate and not any(call.outcome is Outcome.OK for call in self.calls):
            if network.clock() > deadline:
                raise self.stalled(" or ".join(self._kinds), "after the start", self.calls)
            await asyncio.sleep(PAUSE_SECONDS if turn else 0)
            request = requests[turn % len(requests)]
            turn += 1
            await asyncio.gather(
                *(self.call(worker, node, request) for worker, node in enumerate(network.nodes, start=1))
            )
        network.restart_clock()
        self.calls.clear()
        self.traffic.acknowledged.clear()
        self.traffic.unknown = 0

    def check_for_violation(self) -> bool:
        """Also check the whole history whenever half of the trace is new, in time for the diagram."""
        if self.network.counts["node"] <= self._checked_messages + MAX_TRACED // 2:
            return super().check_for_violation()
        self._checked_messages = self.network.counts["node"]
        return self.check().verdict.validity is Validity.INVALID

    async def finish(self) -> None:
        """Check that every node responds and that requests succeed again, then read every key."""
        network = self.network
        self.traffic.rate = inf
        # A node has responded once it prints a new line.
        before = {node: node.lines for node in network.running.values()}
        deadline = network.clock() + network.timeout
        async with self.working(max(self.count, len(network.nodes)), network.nodes):
            while silent := [node for node, lines in before.items() if node.lines == lines]:
                if network.clock() > deadline:
                    self._stalled_kinds = self._kinds
                    # This records a violation, which cancels the run and so ends this loop.
                    silent[0].fail(f"hangs: it got requests, but printed nothing for {network.timeout:g} s")
                await asyncio.sleep(POLL_SECONDS)
            await self.progress(self.min_ops, self._kinds, "after the last fault")
        await super().finish()

    def conclude(self, record: Record) -> None:
        super().conclude(record)
        record.stalled_kinds = self._stalled_kinds
        counts = self.network.counts
        record.facts["messages"] = {
            "between_nodes": counts["node"],
            "with_clients": counts["client"],
            "per_operation": round(counts["node"] / max(1, len(self.calls)), 1),
        }
        if count := sum(call.error.startswith(NO_CODE) for call in self.calls):
            note = (
                f'{count} errors had no integer "code", so their requests count as indeterminate; send a code'
            )
            record.facts["notes"] = [note]

    def _pause(self, random: Random, failures: int) -> float:
        """With a rate, a client whose node refuses leaves up to two turns to the other clients."""
        traffic = self.traffic
        if traffic.rate == inf:
            return random.uniform(0, 2 * PAUSE_SECONDS)
        if self.plan.availability or traffic.is_probing or not traffic.served:
            return 0.0
        return min(failures, 2) * self.count / traffic.rate

    async def progress(self, needed: int, kinds: Sequence[str], situation: str) -> None:
        """Wait until ``needed`` new requests of each kind have been acknowledged.

        Raises ``ChaosViolation`` if the network's timeout passes without one. So a slow machine only takes
        longer.
        """
        first, clock = len(self.calls), self.network.clock
        most_counted, deadline = 0, clock() + self.network.timeout
        while True:
            calls = self.calls[first:]
            acknowledged = Counter(call.f for call in calls if call.outcome is Outcome.OK)
            missing = [kind for kind in kinds if acknowledged[kind] < needed]
            if not missing:
                return
            counted = sum(min(acknowledged[kind], needed) for kind in kinds)  # a surplus is no progress
            if counted > most_counted:
                most_counted, deadline = counted, clock() + self.network.timeout
            if clock() > deadline:
                self._stalled_kinds = missing
                raise self.stalled(" or ".join(missing), situation, calls)
            await asyncio.sleep(POLL_SECONDS)

    def stalled(self, what: str, situation: str, calls: Sequence[NodeCall]) -> ChaosViolation:
        """Return the violation for a lack of progress, with the replies that each node gave instead."""
        lines = [f"no {what} was acknowledged for {self.network.timeout:g} s {situation}"]
        for node in self.network.nodes:
            replies = Counter(call.error or "ok" for call in calls if call.node == node)
            if replies:
                lines.append(f"  {node}: " + ", ".join(f"{n} x {text}" for text, n in replies.most_common(3)))
        return ChaosViolation("progress", "\n".join(lines))
