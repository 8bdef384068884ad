"""The clients of the ``echo`` and ``lin-kv`` workloads."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import count
from random import Random

from raftkv.lab.chaos.systems.maelstrom.history import ECHO, Call, check_echo, check_lin_kv
from raftkv.lab.chaos.systems.maelstrom.network import Network, Violation
from raftkv.lab.chaos.systems.maelstrom.protocol import Body
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import MAX_CLIENTS

REPLY_SECONDS = 1.0
"""Seconds after which a worker continues as a new client. A later reply still counts."""

PAUSE_SECONDS = 0.05
"""Mean pause between two requests of a worker."""

POLL_SECONDS = 0.02

KEYS, REQUESTS_PER_ROUND = 2, 120
"""Workers share this many keys, and move on to new ones after this many requests to keep the search short."""


class Clients:
    """The clients of one run, and their ``calls``. Every written value is a new positive integer."""

    def __init__(self, network: Network, workload: str, seed: int) -> None:
        self.network = network
        self.workload = workload
        self.calls: list[Call] = []
        self._random = Random(f"{seed}:clients")  # noqa: S311
        self._numbers = count(1)
        self._generations = Counter[int]()
        self._seen: dict[int, int] = {}

    def check(self) -> Finding:
        """Check the history so far."""
        return (check_echo if self.workload == ECHO else check_lin_kv)(self.calls)

    async def call(self, worker: int, node: str, request: Body, seconds: float = REPLY_SECONDS) -> Call:
        """Send a request once, and wait up to ``seconds`` for its reply. ``worker`` is 1 or higher."""
        network, replied = self.network, asyncio.Event()
        call = Call(worker + MAX_CLIENTS * self._generations[worker], node, request, network.clock())
        self.calls.append(call)

        def on_reply(reply: Body) -> None:
            call.complete(reply, network.clock())
            value = call.written or call.output
            if call.outcome is Outcome.OK and not call.error and type(value) is int and "key" in request:
                self._seen[request["key"]] = value
            replied.set()

        if not network.request(f"c{call.process}", node, request, on_reply):
            call.returned, call.outcome, call.error = network.clock(), Outcome.FAIL, "the node is unreachable"
            return call
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await replied.wait()
        finally:
            self._generations[worker] += call.outcome is Outcome.UNKNOWN
        return call

    def new_number(self) -> int:
        """Return a value that has never been written."""
        return next(self._numbers)

    def generate(self, *, read_only: bool = False) -> Body:
        """Return a random request."""
        number, choice = self.new_number(), self._random.random()
        if self.workload == ECHO:
            return {"type": "echo", "echo": f"Please echo {number}"}
        key = number // REQUESTS_PER_ROUND * KEYS + self._random.randrange(KEYS)
        if choice < 0.5 or read_only:
            return {"type": "read", "key": key}
        if choice < 0.8:
            return {"type": "write", "key": key, "value": number}
        return {"type": "cas", "key": key, "from": self._seen.get(key, 0), "to": number}

    @asynccontextmanager
    async def working(
        self, workers: int, nodes: Sequence[str], *, read_only: bool = False
    ) -> AsyncIterator[None]:
        """Send random requests during the block. Each worker stays with one of ``nodes``."""

        async def work(worker: int) -> None:
            while True:
                await self.call(worker + 1, nodes[worker % len(nodes)], self.generate(read_only=read_only))
                await asyncio.sleep(self._random.uniform(0, 2 * PAUSE_SECONDS))

        tasks = [asyncio.create_task(work(worker)) for worker in range(workers)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            for result in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(result, Exception):
                    raise result

    async def progress(self, needed: int, kinds: Sequence[str], situation: str) -> None:
        """Wait until ``needed`` new requests of each kind have been acknowledged.

        Raises ``Violation`` if the network's timeout passes without one. So a slow machine only takes longer.
        """
        first, clock = len(self.calls), self.network.clock
        best, deadline = 0, clock() + self.network.timeout
        while True:
            calls = self.calls[first:]
            done = Counter(call.request["type"] for call in calls if call.outcome is Outcome.OK)
            if not (missing := [kind for kind in kinds if done[kind] < needed]):
                return
            if (total := sum(min(done[kind], needed) for kind in kinds)) > best:
                best, deadline = total, clock() + self.network.timeout
            if clock() > deadline:
                raise self.stalled(" or ".join(missing), situation, calls)
            await asyncio.sleep(POLL_SECONDS)

    def stalled(self, what: str, situation: str, calls: Sequence[Call]) -> Violation:
        """Return the violation for a lack of progress, with the replies that each node gave instead."""
        lines = [f"no {what} was acknowledged for {self.network.timeout:g} s {situation}"]
        for node in self.network.nodes:
            replies = Counter(call.error or "ok" for call in calls if call.node == node)
            if replies:
                lines.append(f"  {node}: " + ", ".join(f"{n} x {text}" for text, n in replies.most_common(3)))
        return Violation("progress", "\n".join(lines))
