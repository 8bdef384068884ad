"""The network: starts the nodes, routes their messages under the current faults, and keeps a trace."""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from tempfile import mkdtemp
from typing import Any, NamedTuple

from raftkv.lab.chaos.errors import ChaosViolation, as_chaos_error
from raftkv.lab.chaos.interface import RUNNING, Capability, Effect, NodeState, System, Undo, cancel_all
from raftkv.lab.chaos.systems.maelstrom.journal import Journal, Traced
from raftkv.lab.chaos.systems.maelstrom.node import MAX_UNREAD_BYTES, Log, NodeProcess
from raftkv.lab.chaos.systems.maelstrom.protocol import (
    MAX_EXCERPT_BYTES,
    SERVICES,
    Body,
    Message,
    ProtocolError,
    check_reply,
    encode,
)
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.proxy.link import Impairment, LinkId

MAX_TRACED = 100_000
"""The trace keeps this many messages, the newest."""

MAX_IN_FLIGHT_BYTES = 64 << 20
"""Limit on one node's delayed messages. More than that ends the run."""

LATE_SECONDS = 0.3
"""A reordered message or a duplicate arrives up to this many seconds late."""

RECENT_MESSAGES = 40
"""Number of messages from which the leader is guessed."""

MAX_COPIES, MAX_COPY_BYTES = 1000, 16 << 10
"""``MessageNetwork.copying`` keeps this many messages, the newest, and skips larger ones."""

INIT_SECONDS = 1.0
"""Other nodes' messages wait this long for a node to answer ``init``, unless it sends one first."""

DISTRIBUTIONS: dict[str, Callable[[Random], float]] = {
    "constant": lambda random: 1.0,
    "uniform": lambda random: random.uniform(0, 2),
    "exponential": lambda random: random.expovariate(1),
}
"""The values of ``--latency-dist``, each with a mean of 1."""


Copies = deque[tuple[str, Message]]


class StateChange(NamedTuple):
    """The time at which a node became up, down or paused."""

    time: float
    node: str
    state: str


@dataclass(slots=True)
class Trace:
    """The record of messages, node states and cuts from which the diagram is drawn."""

    messages: deque[Traced] = field(default_factory=lambda: deque(maxlen=MAX_TRACED))
    states: list[StateChange] = field(default_factory=list)
    cuts: list[tuple[float, frozenset[LinkId]]] = field(default_factory=list)  # the cut links from a time on
    annotations: list[dict[str, Any]] = field(default_factory=list)  # extra steps
    failure: dict[str, Any] = field(default_factory=dict)  # extra fields for the failure


class _Backlog:
    """The lines that wait for a node until it has answered ``init``."""

    def __init__(self) -> None:
        self.lines: list[tuple[bool, bytes]] = []  # each with whether a peer sent it
        self.admits_peers = False  # whether the node gets its peers' messages even so
        self._bytes = 0

    def add(self, line: bytes, *, from_peer: bool) -> bool:
        """Keep a line. Return False if too much has arrived already."""
        self._bytes += len(line)
        if self._bytes > MAX_UNREAD_BYTES:
            return False
        self.lines.append((from_peer, line))
        return True

    def admit_peers(self) -> list[bytes]:
        """Stop holding the peers' lines, and return those that have waited."""
        self.admits_peers = True
        released = [line for from_peer, line in self.lines if from_peer]
        self.lines = [(from_peer, line) for from_peer, line in self.lines if not from_peer]
        return released


class Latency(NamedTuple):
    """The usual delay of a message between nodes: its mean in seconds, and one of ``DISTRIBUTIONS``."""

    seconds: float = 0.0
    distribution: str = "constant"


class MessageNetwork(System):
    """The nodes and the links between them. Clients always reach every running node.

    ``nodes`` is their names, or their number for n1, n2, ... Faults set ``cut`` and ``conditions``.
    ``counts`` has the number of messages by what happened to them. ``timeout`` is the number of seconds that
    a node gets to answer ``init``. ``tap`` sees each message between nodes with its real sender, and drops it
    by returning False. Without a ``watchdog``, the network starts its own.
    """

    capabilities = frozenset({Capability.PROCESSES, Capability.LINKS, Capability.MESSAGES})
    on_request = frozenset({"kill"})  # a node written for Maelstrom keeps nothing on disk
    has_no_status = True

    def __init__(
        self,
        command: Sequence[str],
        nodes: int | Sequence[str],
        out: Path,
        watchdog: Watchdog | None = None,
        *,
        seed: int,
        timeout: float,
    ) -> None:
        super().__init__()
        self._names = [f"n{number}" for number in range(1, nodes + 1)] if isinstance(nodes, int) else [*nodes]
        self.name = " ".join(Path(word).name or word for word in command)
        self.clock.begin()
        self.timeout = timeout
        self.latency = Latency()
        self.cut: frozenset[LinkId] = frozenset()
        self.conditions = Impairment()
        self.counts = Counter[str]()  # messages, by what happened to them
        self.trace = Trace()
        self.tap: Callable[[str, Message], bool] | None = None  # sees each peer message; False drops it
        self.on_message: Callable[[str, Message], None] = lambda sender, message: None  # before ``tap``
        self.on_start: Callable[[str], None] = lambda name: None
        self.journal: Journal | None = None
        self.startup_seconds = 0.0  # the ``uptime`` at which the clock was set to 0
        self.running: dict[str, NodeProcess] = {}
        self.stopped = 0.0  # the time of the teardown
        self._command = command
        self._out = out
        self._watchdog, self._owns_watchdog = watchdog, watchdog is None
        self._random = Random(f"{seed}:network")  # noqa: S311
        self._logs: dict[str, Log] = {}
        self._paused: set[str] = set()
        self._degraded: Sequence[LinkId] | None = None  # the links that have ``conditions``; None: all
        self._mean_jitter: defaultdict[LinkId, float] | None = None
        self._held: dict[LinkId, list[tuple[Message, Traced]]] = {}
        self._backlogs: dict[str, _Backlog] = {}  # of the nodes that have not answered init
        self._in_flight_bytes = Counter[str]()
        self._recent = deque[LinkId](maxlen=RECENT_MESSAGES)  # for ``likely_leader``
        self._last_sent = Counter[LinkId]()  # the number of each link's last message, for ``leader_among``
        self._copies: Copies | None = None
        self._last_ids: dict[str, int] = {}  # each client's last msg_id
        # The unanswered requests by (client, msg_id), each with the callback for its reply.
        self._waiting: dict[tuple[str, int], tuple[Body, Callable[[Body], None]]] = {}
        self._violation: asyncio.Future[ChaosViolation] = asyncio.get_running_loop().create_future()

    @property
    def nodes(self) -> list[str]:
        return self._names

    def uptime(self) -> float:
        """Return the seconds since the network was created, which ``restart_clock`` does not change."""
        return self.startup_seconds + self.clock()

    # ---------------------------------------------------------------- processes

    async def setup(self) -> None:
        with as_chaos_error():
            self._watchdog = self._watchdog or Watchdog("raftkv-nodes-")
        self._data = Path(mkdtemp(dir=self._watchdog.directory))
        for name in self.nodes:
            self._logs[name] = Log(self._out / "logs" / f"{name}.log", partial(self._keep_stderr, name))
        await self.start(self.nodes)

    async def teardown(self) -> None:
        self.stopped = self.stopped or self.clock()
        await self.cancel_tasks()
        await self.kill(list(self.running))
        while self._logs:
            _name, log = self._logs.popitem()
            log.close()
        if self._owns_watchdog and self._watchdog is not None:
            await asyncio.to_thread(self._watchdog.close)  # noqa: TID251 - the harness is not simulated

    async def guard(self, work: Coroutine[Any, Any, None]) -> None:
        """Run ``work``. Raises ``ChaosViolation`` as soon as a node misbehaves."""
        task = asyncio.create_task(work)
        try:
            await asyncio.wait((task, self._violation), return_when=asyncio.FIRST_COMPLETED)
            if self._violation.done():
                raise self._violation.result()
            task.result()
        finally:
            await cancel_all([task])

    async def run(self, work: Coroutine[Any, Any, None]) -> None:
        """Start the nodes, run ``work``, and kill them. Raises ``ChaosViolation`` once a node misbehaves."""
        try:
            await self.guard(self.setup())
            await self.guard(work)
        finally:
            work.close()
            await self.teardown()

    async def poll(self) -> Sequence[NodeState]:
        up = self.running.keys() - self._paused
        return [
            NodeState(name, name in up, RUNNING if name in up else "", paused=name in self._paused)
            for name in self.nodes
        ]

    async def leader(self) -> str:
        return self.likely_leader()

    async def leader_among(self, nodes: Sequence[str]) -> str:
        """Return the node that has most recently sent to all others. A follower answers only its leader."""

        def last_broadcast(node: str) -> int:
            return min(self._last_sent[node, other] for other in self.nodes if other != node)

        return max(nodes, key=last_broadcast)

    async def start(self, names: Sequence[str]) -> None:
        """Start nodes and wait until they have answered ``init``."""
        assert self._watchdog is not None
        self._backlogs |= {name: _Backlog() for name in names}
        for name in names:
            self.on_start(name)
            directory = self._data / name
            directory.mkdir(parents=True, exist_ok=True)
            node = self.running[name] = NodeProcess(
                name, self._logs[name], partial(self._route, name), self._fail
            )
            await node.start(self._command, directory, self._watchdog)
        await asyncio.gather(*map(self._initialize, names))

    async def _initialize(self, name: str) -> None:
        """Send ``init``, wait for the reply, and then give the node the messages that waited for it."""
        node, ready = self.running[name], asyncio.Event()

        def on_reply(reply: Body) -> None:
            """Mark the node as up, and give it the messages that waited until it answered ``init``."""
            if reply["type"] == "error":
                raise ProtocolError("answered init with an error")
            self.trace.states.append(StateChange(self.clock(), name, "up"))
            for _, line in self._backlogs.pop(name).lines:
                node.write(line)
            ready.set()

        init = {"type": "init", "node_id": name, "node_ids": self.nodes}
        request = self._expect("c0", name, init, on_reply)
        self._keep(request.src, request)
        node.write(self._numbered(request))
        timer = asyncio.get_running_loop().call_later(INIT_SECONDS, self._admit_peers, name)
        try:
            async with asyncio.timeout(self.timeout):
                await ready.wait()
        except TimeoutError:
            advice = "end each message with a newline, and flush stdout"
            node.fail(f"did not answer init within {self.timeout:g} s; {advice}")
            violation = await asyncio.shield(self._violation)  # ``fail`` has set it
            raise violation from None
        finally:
            timer.cancel()

    def _admit_peers(self, name: str) -> None:
        """Deliver other nodes' messages to a node that may need them to answer ``init``."""
        if (backlog := self._backlogs.get(name)) and not backlog.admits_peers:
            for line in backlog.admit_peers():
                self.running[name].write(line)

    async def kill(self, names: Sequence[str], *, gently: bool = False) -> int:
        """Kill nodes at the same instant. Their directories remain."""
        nodes = [self.running[name] for name in names]
        self.trace.states += [StateChange(self.clock(), name, "down") for name in names]
        await asyncio.gather(*(node.kill(self._watchdog) for node in nodes if self._watchdog))
        for name in names:
            del self.running[name]
            if self.journal:
                self.journal.end_line(name)
        self._paused -= {*names}
        return len(nodes)

    def pause(self, names: Sequence[str], *, paused: bool) -> None:
        """Stop or continue nodes. Messages to a stopped node wait in its stdin."""
        for name in names:
            self.running[name].pause(paused=paused)
            if paused:
                self._paused.add(name)
            else:
                self._paused.discard(name)
            self.trace.states.append(StateChange(self.clock(), name, "paused" if paused else "up"))

    def is_paused(self, name: str) -> bool:
        return name in self.running and self.running[name].is_paused()

    def output(self, name: str) -> int:
        return self.running[name].lines if name in self.running else 0

    def peer_messages(self) -> int:
        return self.counts["node"]

    def restart_clock(self) -> None:
        """Set the clock to 0 and forget the messages so far. All nodes must be up."""
        self.startup_seconds = self.uptime()
        self.clock.begin()
        for annotation in self.trace.annotations:
            annotation["t"] = 0.0
        self.counts["node"] = self.counts["client"] = 0
        self._last_sent.clear()
        self.trace.messages.clear()
        self.trace.states = [StateChange(0.0, name, "up") for name in self.nodes]

    def likely_leader(self) -> str:
        """Return the node that sent or received the most of the recent messages, as a leader does.

        The sent ones alone would mislead: followers that forward many requests can send more than the leader.
        """
        senders = Counter(sender for sender, _ in self._recent)
        receivers = Counter(receiver for _, receiver in self._recent)
        return max(self.nodes, key=lambda name: (senders[name] + receivers[name], senders[name]))

    def _keep_stderr(self, name: str, data: bytes) -> None:
        if self.journal:
            self.journal.add_stderr(self.uptime(), name, data)

    def _keep(self, sender: str, message: Message) -> Traced:
        """Return the record of a message that is sent now, and add it to the journal."""
        kind = message.body.get("type")
        kind = kind[:40] if isinstance(kind, str) else "message"
        traced = Traced(sender, message.dest, kind, message.line[: MAX_EXCERPT_BYTES + 1], self.clock())
        if self.journal:
            self.journal.add_message(self.startup_seconds + traced.sent, traced, message.line)
        return traced

    def _fail(self, text: str) -> None:
        if not self._violation.done():
            self._violation.set_result(ChaosViolation("protocol", text))

    # ---------------------------------------------------------------- faults of links

    def block(self, links: Sequence[LinkId], *, reset: bool = False) -> Undo:
        self.cut = cut = frozenset(links)
        before = self.counts["cut off"]
        self.trace.cuts.append((self.clock(), self.cut))

        def undo() -> Sequence[Effect]:
            if self.cut is cut:  # and not a later one, which has replaced it
                self.cut = frozenset()
                self.trace.cuts.append((self.clock(), self.cut))
            return [Effect("messages dropped", self.counts["cut off"] - before)]

        return undo

    def degrade(self, links: Sequence[LinkId], impairment: Impairment) -> Undo:
        self.conditions, self._degraded, before = impairment, links, self.counts.copy()

        def undo() -> Sequence[Effect]:
            self.conditions, self._degraded = Impairment(), None
            counts = self.counts - before
            whats = ("delayed", "lost", "duplicated", "reordered")
            return [Effect(f"messages {what}", counts[what]) for what in whats if counts[what]]

        return undo

    def hold(self, links: Sequence[LinkId]) -> Undo:
        held: list[tuple[Message, Traced]] = []
        self._held |= dict.fromkeys(links, held)

        def undo() -> Sequence[Effect]:
            for link in links:
                del self._held[link]
            for message, traced in held:
                self._deliver(message, traced)
            return [Effect("messages held", len(held))]

        return undo

    def jitter(self, draw_mean: Callable[[], float]) -> Undo:
        self._mean_jitter, before = defaultdict(draw_mean), self.counts["jittered"]

        def undo() -> Sequence[Effect]:
            self._mean_jitter = None
            return [Effect("messages delayed", self.counts["jittered"] - before)]

        return undo

    # ---------------------------------------------------------------- clients

    def request(self, client: str, node: str, body: Body, on_reply: Callable[[Body], None]) -> bool:
        """Send a client's request; ``on_reply`` gets the first reply. Return False if it was not sent."""
        self.counts["client"] += 1
        request = self._expect(client, node, body, on_reply)
        traced = self._keep(client, request)
        if not self._write(request):
            traced.lost = f"{node} is down or does not read its stdin"
        return not traced.lost

    def _expect(self, client: str, node: str, body: Body, on_reply: Callable[[Body], None]) -> Message:
        number = self._last_ids[client] = self._last_ids.get(client, 0) + 1
        self._waiting[client, number] = (body, on_reply)
        return encode(client, node, {**body, "msg_id": number})

    def _reply(self, message: Message) -> None:
        """Pass a node's reply to the client that waits for it. A repeated reply is ignored."""
        number = message.body.get("in_reply_to")
        if type(number) is not int:
            raise ProtocolError('sent a client a message without an integer "in_reply_to"')
        self.counts["client"] += 1
        if waiting := self._waiting.pop((message.dest, number), None):
            request, on_reply = waiting
            check_reply(request, message.body)
            on_reply(message.body)

    # ---------------------------------------------------------------- routing

    def _route(self, sender: str, message: Message) -> None:
        """Handle a message that a node printed. Raises ``ProtocolError``."""
        if message.dest in SERVICES:
            raise ProtocolError(
                f"called Maelstrom's {message.dest} service, but raftkv has no built-in services; "
                "the nodes must store the data themselves"
            )
        self._check_address("src", message.src)
        self._check_address("dest", message.dest)
        if message.dest not in self.nodes:
            self._keep(sender, message)
            self._reply(message)
            return
        self.counts["node"] += 1
        self._admit_peers(sender)  # it may wait for an answer before it replies to init
        self.on_message(sender, message)
        if self.tap is not None and not self.tap(sender, message):
            self._send(sender, message, delay=0.0, lose=True)
            return
        if message.src in self.nodes:  # and not a client's request that is passed on
            self._last_sent[sender, message.dest] = self.counts["node"]
            is_dest_up = message.dest in self.running and message.dest not in self._paused
            if is_dest_up and (sender, message.dest) not in self.cut:
                self._recent.append((sender, message.dest))  # for ``likely_leader``
            if self._copies is not None and len(message.line) <= MAX_COPY_BYTES:
                self._copies.append((sender, message))
        self._transmit(sender, message)

    def _transmit(self, sender: str, message: Message) -> None:
        """Send a message between nodes with the delay, loss and duplication of its link."""
        # The fault ``conditions`` apply to the links in ``_degraded``, or to all if that is None.
        is_degraded = self._degraded is None or (sender, message.dest) in self._degraded
        conditions = self.conditions if is_degraded and sender != message.dest else Impairment()
        delay = conditions.delay
        if delay > 0:
            self.counts["delayed"] += 1
        if self.latency.seconds:
            delay += self.latency.seconds * DISTRIBUTIONS[self.latency.distribution](self._random)
        if self._mean_jitter is not None and sender != message.dest:
            self.counts["jittered"] += 1
            delay += self._random.expovariate(1 / self._mean_jitter[sender, message.dest])
        if self._happens("reordered", conditions.reordering):
            delay += self._random.uniform(0, LATE_SECONDS)
        self._send(sender, message, delay, lose=self._happens("lost", conditions.loss))
        # Maelstrom's own Raft nodes forward a request with the client as "src", and expect it at most once.
        if message.src in self.nodes and self._happens("duplicated", conditions.duplication):
            self._send(sender, message, delay + self._random.uniform(0, LATE_SECONDS), is_repeat=True)

    def _check_address(self, field: str, address: str) -> None:
        if address not in self.nodes and address not in self._last_ids:
            hint = "; for Maelstrom's names, give --nodes n0,n1,n2" if address == "n0" else ""
            raise ProtocolError(
                f'printed a message whose "{field}" is neither a node nor a client; '
                f"the nodes are {', '.join(self.nodes)}{hint}"
            )

    @contextmanager
    def copying(self) -> Iterator[Copies]:
        """Collect the messages that nodes send each other during the block, for ``duplicate``."""
        self._copies = deque(maxlen=MAX_COPIES)
        try:
            yield self._copies
        finally:
            self._copies = None

    def duplicate(self, copies: Iterable[tuple[str, Message]]) -> None:
        """Deliver old messages again now, also over links that are cut."""
        cut, self.cut = self.cut, frozenset()
        for sender, message in copies:
            self._send(sender, message, delay=0.0, is_repeat=True)
        self.cut = cut

    def _happens(self, what: str, probability: float) -> bool:
        happens = self._random.random() < probability
        if happens:
            self.counts[what] += 1
        return happens

    def _send(
        self, sender: str, message: Message, delay: float, *, lose: bool = False, is_repeat: bool = False
    ) -> None:
        """Trace a message, and then lose it or deliver it after ``delay``. Raises ``ProtocolError``."""
        traced = self._keep(sender, message)
        traced.is_repeat = is_repeat
        self.trace.messages.append(traced)
        if lose:
            traced.ended, traced.lost = traced.sent, "packet loss"
            return
        self._in_flight_bytes[sender] += len(message.line)
        if self._in_flight_bytes[sender] > MAX_IN_FLIGHT_BYTES:
            raise ProtocolError(f"floods the network: over {MAX_IN_FLIGHT_BYTES >> 20} MiB are in flight")
        if delay and (sender, message.dest) not in self.cut:
            asyncio.get_running_loop().call_later(delay, self._deliver, message, traced)
        else:
            self._deliver(message, traced)

    def _deliver(self, message: Message, traced: Traced) -> None:
        if (held := self._held.get((traced.sender, message.dest))) is not None:
            held.append((message, traced))
            return
        self._in_flight_bytes[traced.sender] -= len(message.line)
        traced.ended = self.clock()
        if (traced.sender, message.dest) in self.cut:
            self.counts["cut off"] += 1
            traced.lost = "the link is cut"
        elif not self._write(message):
            traced.lost = f"{message.dest} is down or does not read its stdin"

    def _write(self, message: Message) -> bool:
        """Write a message to its node's stdin, or hold it until the node has answered ``init``.

        Return False if it is lost: the node is down, or too much is already waiting for it.
        """
        name, line = message.dest, self._numbered(message)
        from_peer = message.src in self.nodes
        backlog = self._backlogs.get(name)
        if backlog is None or (from_peer and backlog.admits_peers):
            return name in self.running and self.running[name].write(line)
        return backlog.add(line, from_peer=from_peer)

    def _numbered(self, message: Message) -> bytes:
        """Return the line with the ``id`` that Maelstrom adds. A forwarded message keeps its own."""
        self.counts["written"] += 1
        if message.has_id:
            return message.line
        return b'{"id": %d, %s' % (self.counts["written"], message.line.removeprefix(b"{"))
