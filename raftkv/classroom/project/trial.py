"""The actions from which the cluster stages are built. Each ends as soon as it has seen enough."""

import asyncio
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from functools import partial
from itertools import count, cycle, permutations
from random import Random
from typing import NamedTuple

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import BETWEEN_SIDES, Effect, Undo
from raftkv.lab.chaos.nemesis.message_sequence import deliver_again
from raftkv.lab.chaos.report.story import UNRELIABLE
from raftkv.lab.chaos.systems.maelstrom.clients import PAUSE_SECONDS, NodeClients
from raftkv.lab.chaos.systems.maelstrom.history import NodeCall
from raftkv.lab.chaos.systems.maelstrom.network import RECENT_MESSAGES
from raftkv.lab.chaos.systems.maelstrom.protocol import Body, Message
from raftkv.lab.chaos.systems.maelstrom.raft.observer import Moment, Observer
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.proxy.link import Impairment, LinkId

FIRST_KEY, FIRST_WORKER = 1000, 100
"""Scripted requests use keys and workers from these numbers up, apart from the random requests."""

WORKERS_PER_NODE = 2

CAMPAIGN_SECONDS = 5.0
"""Seconds to wait for a node to start an election. If it does not, the stage continues anyway."""

POLL_SECONDS = 0.005


class NotLinearizable(RaftKvError):
    """The history is already invalid, so the rest of the stage is pointless."""


class _Cut(NamedTuple):
    """The links that a partition cuts, the nodes on its first side, and its description."""

    links: Sequence[LinkId] = ()
    targets: Sequence[str] = ()
    detail: str = ""


class Trial:
    """One stage's run against a cluster. ``observer`` is None unless the nodes use the documented messages.

    ``situation`` describes the present faults, for messages. ``sent`` counts the messages on each link.
    """

    def __init__(self, clients: NodeClients, seed: int, observer: Observer | None = None) -> None:
        self.clients = clients
        self.network = clients.network
        self.nodes = clients.network.nodes
        self.observer = observer
        self.situation = "without any fault"  # the present faults in words, for error messages
        self.random = Random(f"{seed}:stage")
        self.sent = Counter[LinkId]()  # the number of messages, by sender and receiver
        self.faults = FaultLog(self.network)
        self._cut = _Cut()
        self._end_cut: Callable[[], None] = lambda: None
        self._keys = count(FIRST_KEY)
        self._recent = deque[str](maxlen=RECENT_MESSAGES)  # the senders of the last messages
        self.network.tap = self._tap

    def _tap(self, sender: str, message: Message) -> bool:
        """Count and observe a message between two nodes. Return True, which lets the network deliver it."""
        if message.src == sender and message.dest != sender:
            self.sent[sender, message.dest] += 1
            self._recent.append(sender)
            if self.observer:
                self.observer.see(sender, message)
        return True

    def without(self, *names: str) -> list[str]:
        """Return the other nodes."""
        return [node for node in self.nodes if node not in names]

    def leader(self, among: Sequence[str] = ()) -> str:
        """Return the latest leader, or else the node that sent the most of the recent messages."""
        among = among or self.nodes
        if self.observer and (leader := self.observer.leader(among)):
            return leader
        return max(among, key=self._recent.count)

    # ---------------------------------------------------------------- requests

    def new_key(self) -> int:
        """Return a key that has never been used."""
        return next(self._keys)

    def write(self, key: int | None = None) -> Body:
        """Return a request that writes a new value, by default to a new key."""
        return {"type": "write", "key": key or self.new_key(), "value": self.clients.new_number()}

    def check(self) -> None:
        """Raise ``NotLinearizable`` if the history so far is invalid."""
        if self.clients.check().verdict.validity is Validity.INVALID:
            raise NotLinearizable

    async def insist(self, request: Body, nodes: Sequence[str], worker: int = FIRST_WORKER) -> NodeCall:
        """Try the nodes in turn until one acknowledges a request. Raises ``ChaosViolation`` on timeout."""
        deadline, turns = self.network.clock() + self.network.timeout, cycle(nodes)
        attempts: list[NodeCall] = []
        while self.network.clock() < deadline or not attempts:
            attempts.append(await self.clients.call(worker, next(turns), request))
            if attempts[-1].outcome is not Outcome.OK:
                await asyncio.sleep(PAUSE_SECONDS)
            # An earlier attempt may have been answered meanwhile.
            if done := [call for call in attempts if call.outcome is Outcome.OK]:
                return done[0]
        raise self.clients.stalled(request["type"], self.situation, attempts)

    async def probe(self, requests: Sequence[tuple[str, Body]], seconds: float = 0.5) -> list[NodeCall]:
        """Send requests to nodes that need not serve them, and give them a moment to do so anyway."""
        calls = [
            self.clients.call(worker, node, request, seconds)
            for worker, (node, request) in enumerate(requests, start=FIRST_WORKER + 1)
        ]
        return await asyncio.gather(*calls)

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
            nodes = [call.node, *(node for node in nodes if node != call.node)]  # ask the same node first
        self.check()

    async def settled_leader(self) -> str:
        """Commit a write, wait for a few rounds of messages after it, and return the leader."""
        await self.insist(self.write(), self.nodes)  # retries until a node acknowledges it
        enough_messages = self.sent.total() + 4 * len(self.nodes)
        await self.until(lambda: self.sent.total() >= enough_messages)
        return self.leader()

    # ---------------------------------------------------------------- waiting

    async def until(self, done: Callable[[], object], seconds: float = CAMPAIGN_SECONDS) -> None:
        """Wait until ``done()`` is true, or the time is up."""
        deadline = self.network.clock() + seconds
        while not done() and self.network.clock() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    async def await_message(self, src: str, dest: str, seconds: float = CAMPAIGN_SECONDS) -> None:
        """Wait until a node sends another a message, as one that hears nothing does in an election."""
        before = self.sent[src, dest]
        await self.until(lambda: self.sent[src, dest] > before, seconds)

    async def aim(self, moment: Moment, among: Sequence[str]) -> str:
        """Wait for a moment, such as a leader's election, and return the node that it concerns.

        If there is no observer, or the moment does not come, wait a random time and return the likely leader.
        """
        if self.observer and (node := await self.observer.await_moment(moment, CAMPAIGN_SECONDS)):
            return node
        await asyncio.sleep(self.random.uniform(0, 0.2))
        return self.leader(among)

    async def favour(self, candidate: str, voter: str) -> None:
        """Let a node campaign before the only other node that it reaches, and in a higher term."""
        await self.await_message(voter, candidate, seconds=0.2)  # if it still leads, this reply deposes it
        # While the voter is paused, only the candidate's timer runs. Wait for two of its requests.
        with self.paused(voter):
            for _ in range(2):
                await asyncio.sleep(PAUSE_SECONDS)
                await self.await_message(candidate, voter)

    # ---------------------------------------------------------------- faults

    @contextmanager
    def _during(self, kind: str, detail: str) -> Iterator[None]:
        """Describe a fault that lasts as long as the block in ``situation``.

        If the block fails, the stage is over, and its faults are not undone.
        """
        self.situation = f"during the fault {kind} ({detail})"
        yield
        self.situation = f"after the end of the fault {kind} ({detail})"

    @contextmanager
    def _fault(
        self, kind: str, group: str, targets: Sequence[str], detail: str, undo: Undo
    ) -> Iterator[None]:
        """Record a fault that has just begun, and undo it after the block."""
        entry = self.faults.begin(kind, group, targets, detail)
        with self._during(kind, detail):
            yield
        self.faults.end(entry, undo)

    @contextmanager
    def split(self, *sides: Sequence[str], keeping: Iterable[LinkId] = ()) -> Iterator[None]:
        """Partition the nodes into ``sides`` and the rest. The one-way links ``keeping`` still work."""
        named = [node for side in sides for node in side]
        if rest := self.without(*named):
            sides = (*sides, rest)
        kept = sorted(keeping)
        inside = {link for side in sides for link in permutations(side, 2)}
        links = [link for link in permutations(self.nodes, 2) if link not in inside and link not in kept]
        detail = BETWEEN_SIDES.join(", ".join(side) for side in sides)
        detail += "".join(f"; {src} reaches {dest}" for src, dest in kept)
        before = self._cut
        self._replace_cut(_Cut(links, sides[0], detail))
        with self._during("partition", detail):
            yield
        self._replace_cut(before)

    def _replace_cut(self, cut: _Cut) -> None:
        """Begin a cut, which may have no links, and then end the previous one."""
        self._cut, end_previous, self._end_cut = cut, self._end_cut, lambda: None
        if cut.links:
            entry = self.faults.begin("partition", "partition", cut.targets, cut.detail)
            self._end_cut = partial(self.faults.end, entry, self.network.block(cut.links))
        end_previous()

    def paused(self, name: str) -> AbstractContextManager[None]:
        """Stop a node's process during the block."""
        self.network.pause([name], paused=True)
        begun = self.network.clock()

        def resume() -> Sequence[Effect]:
            self.network.pause([name], paused=False)
            return [Effect("seconds stopped", self.network.clock() - begun)]

        return self._fault("pause", "pause", [name], f"{name} paused", resume)

    def unreliable(self, conditions: Impairment) -> AbstractContextManager[None]:
        """Lose, delay, duplicate and reorder messages during the block."""
        undo = self.network.degrade(list(permutations(self.nodes, 2)), conditions)
        return self._fault(UNRELIABLE, "links", self.nodes, "loss, delay, duplicates and reordering", undo)

    @asynccontextmanager
    async def killed(self, *names: str) -> AsyncIterator[None]:
        """Kill nodes, and start them again after the block."""
        effects = [Effect("processes killed", len(names))]
        with self._fault("crash", "kill", names, f"{', '.join(names)} killed", lambda: effects):
            await self.network.kill(names)
            if self.observer:
                for name in names:
                    self.observer.wire.restarted(name)
            yield
            await self.network.start(names)

    async def restart(self, *names: str) -> None:
        """Kill nodes and start them again."""
        async with self.killed(*names):
            pass

    def deliver(self, copies: Iterable[tuple[str, Message]]) -> None:
        """Deliver copies of earlier messages now, also over links that are cut."""
        deliver_again(self.network, self.faults, list(copies))
