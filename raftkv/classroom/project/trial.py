"""The actions from which the stages are built. Each ends as soon as it has seen enough."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from itertools import count, cycle
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.interface import Fault, FaultRecord
from raftkv.lab.chaos.systems.maelstrom.clients import PAUSE_SECONDS, POLL_SECONDS, Clients
from raftkv.lab.chaos.systems.maelstrom.history import Call
from raftkv.lab.chaos.systems.maelstrom.protocol import Body
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Validity

FIRST_KEY, FIRST_WORKER = 1000, 100
"""Scripted requests use keys and workers from these numbers up, apart from the random requests."""

WORKERS_PER_NODE = 2

CAMPAIGN_SECONDS = 5.0
"""Seconds to wait for a node to start an election. If it does not, the stage continues anyway."""


class NotLinearizable(RaftKvError):
    """The history is already invalid, so the rest of the stage is pointless."""


class Trial:
    """One stage's run against a cluster. ``situation`` describes the present faults, for messages."""

    def __init__(self, clients: Clients, faults: list[FaultRecord], seed: int) -> None:
        self.clients = clients
        self.network = clients.network
        self.nodes = clients.network.nodes
        self.situation = "without any fault"
        self._faults = faults
        self._random = Random(f"{seed}:stage")
        self._keys = count(FIRST_KEY)

    def without(self, *names: str) -> list[str]:
        """Return the other nodes."""
        return [node for node in self.nodes if node not in names]

    def new_key(self) -> int:
        """Return a key that has never been used."""
        return next(self._keys)

    def write(self, key: int) -> Body:
        """Return a request that writes a new value."""
        return {"type": "write", "key": key, "value": self.clients.new_number()}

    def check(self) -> None:
        """Raise ``NotLinearizable`` if the history so far is invalid."""
        if self.clients.check().verdict.validity is Validity.INVALID:
            raise NotLinearizable

    async def insist(self, request: Body, nodes: Sequence[str], worker: int = FIRST_WORKER) -> Call:
        """Send a request to the nodes in turn until it is acknowledged. Raises ``Violation`` on timeout."""
        deadline, turns = self.network.clock() + self.network.timeout, cycle(nodes)
        attempts: list[Call] = []
        while self.network.clock() < deadline or not attempts:
            attempts.append(await self.clients.call(worker, next(turns), request))
            if attempts[-1].outcome is not Outcome.OK:
                await asyncio.sleep(PAUSE_SECONDS)
            if done := [call for call in attempts if call.outcome is Outcome.OK]:
                return done[0]
        raise self.clients.stalled(request["type"], self.situation, attempts)

    async def probe(self, requests: Sequence[tuple[str, Body]]) -> list[Call]:
        """Send requests to nodes that must not serve them, and give them half a second to do so anyway."""
        calls = (self.clients.call(FIRST_WORKER + n, *request, 0.5) for n, request in enumerate(requests))
        return await asyncio.gather(*calls)

    async def await_message_from(self, name: str) -> None:
        """Wait until a node that hears nothing sends a message, as it does when it starts an election."""
        node, deadline = self.network.running[name], self.network.clock() + CAMPAIGN_SECONDS
        before = node.lines
        while node.lines == before and self.network.clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    async def serve(self, nodes: Sequence[str], needed: int = 10) -> None:
        """Run concurrent clients until ``needed`` reads and as many writes have been acknowledged."""
        async with self.clients.working(max(4, WORKERS_PER_NODE * len(nodes)), nodes):
            await self.clients.progress(needed, ("read", "write"), self.situation)
        self.check()

    async def read_back(self, nodes: Sequence[str]) -> None:
        """Read every key that has been written, which reveals any lost write."""
        keys = {call.request["key"] for call in self.clients.calls if call.request["type"] == "write"}
        for key in sorted(keys):
            call = await self.insist({"type": "read", "key": key}, nodes)
            nodes = [call.node, *(node for node in nodes if node != call.node)]
        self.check()

    @asynccontextmanager
    async def under(self, fault: Fault, kind: str = "") -> AsyncIterator[None]:
        """Inject a fault for the duration of the block. ``kind`` is its name, by default its class's."""
        clock, group = self.network.clock, type(fault).__name__.lower()
        kind = kind or group
        begun = clock()
        targets, detail = await fault.begin(self.network, self._random)
        record = FaultRecord(kind, group, targets, detail, begun, begun)
        self.situation = f"during the fault {kind} ({detail})"
        try:
            yield
            record = record._replace(effects=tuple(await fault.end()))
            self.situation = f"after the end of the fault {kind} ({detail})"
        finally:
            self._faults.append(record._replace(ended=clock()))
