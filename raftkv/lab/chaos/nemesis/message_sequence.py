"""The further steps of a sequence for Maelstrom's nodes, which show their messages in place of their roles.

The messages are not understood. A follower that speaks while it is cut off is taken to campaign, and a node
that sends the same type of message as the last leader is taken to have won.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from raftkv.lab import partitions
from raftkv.lab.chaos.clients.traffic import IDLE_SECONDS, Work
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import BETWEEN_SIDES, Effect
from raftkv.lab.chaos.nemesis.sequence import REQUEST_SECONDS, FaultSequence, Stalled
from raftkv.lab.chaos.nemesis.steps import Purpose, Step
from raftkv.lab.chaos.systems.maelstrom.network import MAX_COPY_BYTES, MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Message, printable
from raftkv.lab.workloads.port import READ

MAX_RECENT_COPIES = 200
"""Number of the latest messages that can be delivered again."""

BEHIND_SECONDS = 2.5
"""Seconds of work that a node misses. Nothing shows from outside when it needs a snapshot."""

REPEATED_REQUESTS = 40
"""Number of usual requests among which some key is probably written twice."""

MAX_OLD_COPIES = 20
"""Number of older messages that are kept for each node: the last of each sender and type."""

MAX_LISTED_TYPES = 5
"""The description of repeated messages names this many of their types, the commonest."""


class _Trigger(NamedTuple):
    """An action that runs before the first matching message is delivered. It gets the sender."""

    event: str
    matches: Callable[[Message], bool]
    action: Callable[[str], None]


def _nothing(sender: str) -> None:
    """Do nothing, for a trigger that is only waited for."""


class MessageSequence(FaultSequence):
    """A ``FaultSequence`` that also acts on single messages."""

    share = 1 / 3
    _system: MessageNetwork
    _election_seconds = 0.0  # the longest wait for a leader so far
    _has_one_type = False  # whether a leader and its followers were last seen to send the same type

    async def run(self, until: float, deadline: float) -> None:
        self._triggers = deque[_Trigger]()
        self._last_types: dict[str, str] = {}  # by sender
        self._heartbeat_type = ""
        self._usual_types: set[str] = set()  # what the leader and its followers send each other
        self._recent = deque[Message](maxlen=MAX_RECENT_COPIES)  # since just before the last commit
        self._old: dict[str, dict[tuple[str, str], Message]] = defaultdict(dict)  # by receiver
        self._system.tap = self._see
        try:
            await super().run(until, deadline)
        finally:
            self._system.tap = None

    def _decks(self) -> list[list[Step]]:
        probes = self._traffic.probes
        idle: list[Step] = [(Purpose.IDLE_LEADER, partial(self._probe_idle_leader, one)) for one in probes]
        swap_leaders = Purpose.SWAP_LEADERS, self._swap_leaders
        repeat_messages = Purpose.REPEAT_MESSAGES, self._repeat_messages
        rivals = Purpose.RIVALS_AND_RESTART if "kill" in self._groups else Purpose.RIVALS
        elections: list[Step] = [
            (Purpose.FIGURE_8, self._figure_8),
            (Purpose.STALL_NEW_LEADER, self._stall_new_leader),
            (Purpose.RESTART_VOTERS, self._restart_voters),
            (rivals, partial(self._rival_candidates, restarts_voters=True)),
        ]
        return [
            [*idle, swap_leaders],
            [*elections, (Purpose.HIDE_COMMIT, self._hide_commit), repeat_messages],
            [repeat_messages],
            [
                swap_leaders,
                (Purpose.LEAVE_BEHIND, self._leave_behind),
                (Purpose.RIVALS, self._rival_candidates),
                (Purpose.FALL_BEHIND, self._fall_behind),
            ],
            [*elections, (Purpose.STALE_CANDIDATE, self._favour_stale_log)],
        ]

    # ---------------------------------------------------------------- steps

    async def _probe_idle_leader(self, probe: str) -> None:
        """Cut off an idle leader, and ask it about a key that its successor has changed."""
        await self._commit()
        await self._sleep(IDLE_SECONDS / 2)
        self._cut_off_leader("partition-idle-leader")
        stale, self._traffic.probe = self._leader, probe
        await self._find_leader()
        await self._overwrite_probed_key()
        await self._send(stale, Work.PROBE, 2)
        await self._strand_writes(1)
        await self._elect()

    async def _fall_behind(self) -> None:
        """Keep a deposed leader cut off while the others work, so that it has much to catch up on."""
        await self._strand_leader()
        self._traffic.direct(dict.fromkeys(self._minority, Work.READ), others=Work.USUAL)
        await self._sleep(BEHIND_SECONDS)

    async def _repeat_messages(self) -> None:
        """Deliver the messages of some requests again, after later requests have changed the same keys."""
        if "links" not in self._groups:
            raise NotApplicable("faults of links were not chosen")
        await self._settle()
        count = min(REPEATED_REQUESTS, self._traffic.rate)
        await self._serve(self._majority, Work.USUAL, count)
        self._deliver_again(list(reversed(self._recent)))
        await self._serve(self._majority, Work.USUAL, count / 2)

    async def _stall_new_leader(self) -> None:
        """Probe a new leader before it has reached a follower, and so before it knows the commits."""
        await self._cut_off_followers()
        await self._commit()
        await self._await_campaign(self._minority[0])
        self._deliver_again(list(self._old[self._minority[0]].values()))  # such as votes of earlier terms
        self._traffic.probe = READ
        await self._overwrite_probed_key()
        self._cut_off_leader()
        minority = self._minority

        def stall(winner: str) -> None:
            self._note_leader(winner)
            self._separate([winner], minority)

        await self._on(self._victory(self._majority, stall))
        for probe in self._traffic.probes:
            self._traffic.probe = probe
            await self._send(self._leader, Work.PROBE, 1)
        self._cut_off(minority)
        await self._elect()

    async def _figure_8(self) -> None:
        """Give two leaders in turn a write while they are cut off. Let the first lead again, then the second.

        In between, the first spreads its entry, but must not acknowledge it (the Raft paper, Figure 8).
        """

        def cut_off(winner: str) -> None:
            self._note_leader(winner)
            self._cut_off_leader()

        await self._settle()
        self._cut_off_leader()
        self._traffic.direct({self._leader: Work.WRITE}, limit=1)
        await self._on(self._victory(self._majority, cut_off))
        await self._send(self._leader, Work.WRITE, 1)
        writes = self._traffic.writes
        await self._on(self._campaign(self._majority), self._victory(self._majority, self._note_leader))
        await self._until(lambda: self._traffic.writes > writes, self._election_seconds / 3)
        self._cut_off_leader()
        await self._elect()

    async def _rival_candidates(self, *, restarts_voters: bool = False) -> None:
        """Let two followers ask the same voters in one term, and then use both as if they had won."""
        await self._settle()
        rivals = self._random.sample(self._followers, 2)
        voters = [node for node in self._system.nodes if node not in rivals]
        waiting = list(rivals)

        def separate_rivals(_: str = "") -> None:
            self._separate(rivals[:1], rivals[1:])

        def admit_first(candidate: str) -> None:
            waiting.remove(candidate)
            self._separate(waiting)

        def admit_both(_: str = "") -> None:
            detail = f"{BETWEEN_SIDES.join(rivals)}, and both reach the others"
            self._cut(partitions.between(rivals[:1], rivals[1:]), rivals, detail)

        kills = restarts_voters and "kill" in self._groups
        if kills:  # that takes time, so the leader keeps one rival from campaigning for now
            self._separate(rivals[:1])
        else:
            separate_rivals()
        # The winner's first entry would make the voters refuse the second rival, so it is mostly held back.
        on_victory = separate_rivals if restarts_voters or self._random.random() < 0.5 else _nothing
        await self._on(self._campaign(rivals, admit_first), self._victory(rivals, on_victory))
        self._triggers.append(self._campaign(waiting, lambda _: self._cut_off(())))
        self._triggers.append(self._victory(rivals, admit_both))
        if kills:
            await self._restart(voters)
        await self._on()
        self._log.reached["elections with rival candidates"] += 1
        await self._let_deliver()
        for work, count in ((Work.WRITE, 1), (Work.READ, 2)):
            for rival in rivals:
                await self._send(rival, work, count)
            await self._let_deliver()
        await self._reunite()

    # ---------------------------------------------------------------- parts of steps

    async def _settle(self) -> None:
        """Give all nodes the same log."""
        if self._minority:
            await self._reunite()
        await self._commit()
        await self._let_deliver()

    async def _overwrite_probed_key(self) -> None:
        """Let the leader change a key, which the probes ask about from then on."""
        self._traffic.direct({self._leader: Work.WRITE, self._minority[0]: Work.PROBE}, limit=1)
        await self._await_requests(lambda: self._traffic.served[self._leader] > 0, 2)

    async def _commit(self) -> None:
        self._recent.clear()
        await super()._commit()
        self._heartbeat_type = self._last_types.get(self._leader, "")
        self._has_one_type = len(set(self._last_types.values())) == 1
        self._usual_types = {_type(one) for one in self._recent if one.src in self._majority}

    async def _strand_leader(self) -> None:
        """Half of the time, also repeat the messages of two writes, newest first, after the cut."""
        if "links" not in self._groups or self._random.random() < 0.5:
            await super()._strand_leader()
            return
        await self._commit()
        await super()._commit()
        copies = [one for one in reversed(self._recent) if not {one.src, one.dest} & {*self._minority}]
        self._cut_off_leader()
        await self._send(self._leader, Work.WRITE, 1)
        self._deliver_again(copies)
        await self._elect()

    async def _depose_again(self) -> None:
        await self._strand_leader()  # these clients are too few to spend writes on an election

    async def _find_leader(self, other_work: Mapping[str, Work] = {}) -> None:
        begun = self._clock()
        await super()._find_leader(other_work)
        self._election_seconds = max(self._election_seconds, self._clock() - begun)

    async def _await_campaign(self, node: str) -> None:
        await self._on(self._campaign([node]))

    async def _restart(self, nodes: Sequence[str], while_down: Callable[[], None] = lambda: None) -> None:
        self._old.clear()  # a restarted node may use its msg_ids again
        await super()._restart(nodes, while_down)

    def _separate(self, *sides: Sequence[str]) -> None:
        """Cut each of the sides off from all other nodes."""
        links = [
            link
            for side in sides
            for link in partitions.between(side, [node for node in self._system.nodes if node not in side])
        ]
        detail = BETWEEN_SIDES.join([*map(", ".join, sides), "the others"])
        self._cut(links, [node for side in sides for node in side], detail)

    def _deliver_again(self, messages: Sequence[Message]) -> None:
        if "links" in self._groups:
            deliver_again(self._system, self._log, [(one.src, one) for one in messages])

    # ---------------------------------------------------------------- events

    def _campaign(self, nodes: Sequence[str], action: Callable[[str], None] = _nothing) -> _Trigger:
        """Return a trigger for a request for votes: a message that is neither a leader's nor a follower's."""
        event = "a request for votes"
        if self._has_one_type:
            event += ', which shows only if each kind of message has its own "type"'
        return _Trigger(event, lambda one: one.src in nodes and _type(one) not in self._usual_types, action)

    def _victory(self, nodes: Sequence[str], action: Callable[[str], None]) -> _Trigger:
        """Return a trigger for the first message of a new leader."""
        event = "the first message of a new leader"
        return _Trigger(event, lambda one: one.src in nodes and _type(one) == self._heartbeat_type, action)

    async def _on(self, *triggers: _Trigger) -> None:
        """Add triggers, and wait until all have fired in their order. Raises ``Stalled``."""
        self._triggers.extend(triggers)
        try:
            if not await self._until(
                lambda: not self._triggers, REQUEST_SECONDS + 2 * self._election_seconds
            ):
                raise Stalled(self._triggers[0].event)
        finally:
            self._triggers.clear()

    def _see(self, sender: str, message: Message) -> bool:
        """Observe a message between nodes. Return True, which lets the network go on with it."""
        if message.src != sender or message.dest == sender:
            return True  # a client's request that is passed on, or a timer
        self._last_types[sender] = _type(message)
        if len(message.line) <= MAX_COPY_BYTES:
            self._recent.append(message)
            # A node need not expect a client's request again, many terms after it was passed on.
            has_request = b"key" in message.line or b"txn" in message.line
            if not has_request and len(old := self._old[message.dest]) < MAX_OLD_COPIES:
                old[sender, _type(message)] = message
        if self._triggers and self._triggers[0].matches(message):
            self._triggers.popleft().action(sender)
        return True


def deliver_again(network: MessageNetwork, log: FaultLog, copies: Sequence[tuple[str, Message]]) -> None:
    """Deliver copies of old messages, each with its sender, and record that as a fault."""
    if not copies:
        return
    messages = [message for _sender, message in copies]
    receivers = sorted({one.dest for one in messages})
    types = Counter(printable(_type(one).encode(errors="replace")) or "untyped" for one in messages)
    listed = ", ".join(f"{count} {name:.40}" for name, count in types.most_common(MAX_LISTED_TYPES))
    detail = f"old messages are delivered again to {', '.join(receivers)} ({listed})"
    entry = log.begin("links-step", "links", receivers, detail)
    network.duplicate(copies)
    log.end(entry, lambda: [Effect("messages duplicated", len(messages))])


def _type(message: Message) -> str:
    kind = message.body.get("type")
    return kind if isinstance(kind, str) else ""
