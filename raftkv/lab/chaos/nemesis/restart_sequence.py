"""The sequence for a system that elects no leader: restarts just after a node has answered.

Whatever the protocol, an answer is a promise, which the node must keep after a restart. A broken promise
shows only if the other nodes cannot make up for it. So each step makes one node the only connection between
two sides, each of which has a majority together with that node.

The steps know nothing of the messages, so they cannot arrange one particular request. Instead they run under
a busy load, which has requests in every stage at the moment of the kill, and they are short and many. No wait
is long, and none stalls a step, because some designs serve nothing while a node is missing.
"""

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from itertools import product
from random import Random

from raftkv.lab import partitions
from raftkv.lab.chaos.clients.traffic import Traffic, Work
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import BETWEEN_SIDES, HELD_MESSAGES, System
from raftkv.lab.chaos.nemesis.catalogue import ELECTION_SECONDS
from raftkv.lab.chaos.nemesis.load import Load
from raftkv.lab.chaos.nemesis.sequence import DELIVERY_SECONDS, REQUEST_SECONDS, FaultSequence
from raftkv.lab.chaos.nemesis.steps import Purpose, Step

REQUESTS, WORK_SECONDS = 40, 0.4
"""A part of a step lasts for this many successes, which reach most keys, or this long after the first."""

ROUND_TRIP_SECONDS = 0.04
"""About one round trip between two nodes in a busy spell."""

SECOND_RESTART_SHARE = 0.3
"""The share of restarts that another follows at once, which tests what the first recovery has left behind."""


class RestartSequence(FaultSequence):
    """A sequence of aimed restarts. It needs the fault groups ``partition`` and ``kill``."""

    def __init__(
        self,
        system: System,
        traffic: Traffic,
        log: FaultLog,
        groups: Collection[str],
        random: Random,
        *,
        load: Load,
    ) -> None:
        super().__init__(system, traffic, log, groups, random)
        self._load = load

    async def run(self, until: float, deadline: float) -> None:
        await super().run(min(until, deadline - ELECTION_SECONDS), deadline)  # the last restart needs time

    def _decks(self) -> list[list[Step]]:
        steps: list[Step] = [
            (Purpose.CHANGE_SIDES, self._change_sides),
            (Purpose.LATE_ANSWERS, self._delay_answers),
            (Purpose.LATE_MESSAGES, self._delay_one_side),
            (Purpose.OUTDATED_ANSWERS, self._outdate_answers),
        ]
        return [steps, [*steps, (Purpose.RESTART_ALL, self._restart_all)]]

    # ---------------------------------------------------------------- steps

    async def _change_sides(self) -> None:
        """Let a node work with one side, restart it, and let it work with the side that has missed that."""
        node, first, second = self._draw_sides()
        self._cut_off(second)
        await self._work(self._majority, Work.USUAL)
        await self._await_write()
        self._traffic.direct({})
        await self._restart([node], lambda: self._cut_off(first))
        if self._random.random() < 0.5:  # a write would hide a loss, and a read may repair stale state
            await self._work(self._majority, Work.READ)
        await self._work(self._majority, Work.USUAL)

    async def _delay_answers(self) -> None:
        """Let a node answer both sides, but deliver its answers only after its restart.

        The requests of both sides then have all had one answer, and go on to their next round together.
        """
        node, first, second = await self._bridge()
        async with self._holding([node], [*first, *second]):
            await self._await_requests_to([*first, *second], REQUESTS / 2)
            await self._await_answer(node)
            await self._restart_once_or_twice([node])

    async def _delay_one_side(self) -> None:
        """Hold one side's messages to a node while it answers the other, and deliver them after a restart."""
        node, _first, second = await self._bridge()
        async with self._holding(second, [node]):
            await self._sleep(self._random.uniform(0, ROUND_TRIP_SECONDS))
            await self._await_answer(node)
            await self._restart_once_or_twice([node])

    async def _outdate_answers(self) -> None:
        """Hold a node's answers to one side while it works on with the other, which makes them outdated."""
        node, _first, second = await self._bridge()
        async with self._holding([node], second):
            await self._work(self._system.nodes, Work.USUAL)
            await self._restart([node])

    async def _restart_all(self) -> None:
        """Restart all nodes amid their work, and read what they have acknowledged."""
        nodes = self._system.nodes
        await self._await_write()
        await self._restart_once_or_twice(nodes)
        await self._work(nodes, Work.READ)

    # ---------------------------------------------------------------- parts of steps

    async def _reunite(self) -> None:
        """Heal the network, and work until the run can afford the writes that the next kill cuts off."""
        self._cut_off(())
        self._load.begin_spell(is_busy=True)
        await self._work(self._system.nodes, Work.USUAL)
        traffic = self._traffic
        await self._until(
            lambda: traffic.served.total() and traffic.indeterminate_budget > 0, REQUEST_SECONDS
        )

    def _draw_sides(self) -> tuple[str, list[str], list[str]]:
        """Return a node, and two halves of the others."""
        node, *others = self._random.sample(self._system.nodes, len(self._system.nodes))
        return node, others[: self._largest_minority], others[-self._largest_minority :]

    async def _work(self, nodes: Sequence[str], work: Work, count: float = REQUESTS) -> None:
        self._traffic.forget_read_backs()
        self._traffic.direct(dict.fromkeys(nodes, work))
        served = self._traffic.served
        if await self._until(served.total, REQUEST_SECONDS):
            await self._until(lambda: served.total() >= count, WORK_SECONDS)

    async def _await_write(self) -> None:
        before = self._traffic.writes
        await self._until(lambda: self._traffic.writes > before, WORK_SECONDS)

    async def _await_answer(self, node: str) -> None:
        before = self._system.output(node)
        await self._until(lambda: self._system.output(node) > before, DELIVERY_SECONDS)

    async def _await_requests_to(self, nodes: Sequence[str], count: float) -> None:
        sent = self._traffic.sent
        wanted = sum(sent[node] for node in nodes) + count
        await self._until(lambda: sum(sent[node] for node in nodes) >= wanted, DELIVERY_SECONDS)

    async def _restart_once_or_twice(self, nodes: Sequence[str]) -> None:
        """Restart nodes, and give them new requests, which answers to their older ones may seem to fit."""
        for _ in range(2 if self._random.random() < SECOND_RESTART_SHARE else 1):
            self._traffic.direct({})
            await self._restart(nodes)
            self._traffic.direct(dict.fromkeys(nodes, Work.USUAL))
            await self._await_requests_to(nodes, REQUESTS / 8)

    async def _bridge(self) -> tuple[str, list[str], list[str]]:
        """Leave one node as the only connection between two sides. Return it and the sides."""
        if "links" not in self._groups:
            raise NotApplicable("faults of links were not chosen")
        node, first, second = self._draw_sides()
        detail = f"{', '.join(first)}{BETWEEN_SIDES}{', '.join(second)}, and {node} reaches both"
        self._cut(partitions.between(first, second), first, detail)
        await self._work(self._system.nodes, Work.USUAL, REQUESTS / 2)
        return node, first, second

    @asynccontextmanager
    async def _holding(self, senders: Sequence[str], receivers: Sequence[str]) -> AsyncIterator[None]:
        """Hold back some messages during a block. Then deliver them, and read what they have caused."""
        detail = (
            f"messages from {', '.join(senders)} to {', '.join(receivers)} are held until after a restart"
        )
        entry = self._log.begin(HELD_MESSAGES, "links", receivers, detail)
        undo = self._system.hold(list(product(senders, receivers)))
        try:
            yield
        finally:
            self._log.end(entry, undo)
        self._traffic.direct({})  # a new request might cancel an old one
        await self._sleep(2 * ROUND_TRIP_SECONDS)
        await self._work(self._system.nodes, Work.READ)
