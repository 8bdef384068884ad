"""Runs a core on a sequence of inputs through the ``Consensus`` interface, with a disk that is instant.

It observes only messages, writes and status, so it works for a core of any design. An input is a message or
an ``Event``. The other servers are instances of the same class, and exist only once ``Replicate`` needs them.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftkv.classroom.claims import CLAIMS, PROGRESS, VALID_VALUES
from raftkv.classroom.script import Broken
from raftkv.classroom.spec.methods import ELECTION_TICKS, act, look
from raftkv.classroom.spec.states import CURRENT, EARLIER, LATER, State, entries_of
from raftkv.lab.rafttest.cluster import MAX_READY, LongestTimeouts, SimulatedDisk
from raftkv.raft import EntryKind, HardState, Message, Part, Role, Write
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.trace import discard

PEER_LOGS = "terms of the other logs"
"""The fact that sets the logs of other servers, by id. The default is a copy of this server's log."""

MAX_QUIET_TICKS = 4
"""Rounds without a new state after which ``Replicate`` ends, if the peers have all that can reach them."""

MAX_RESEND_TICKS = 12
"""The same while a peer is behind. The task of exercise 14 lets a leader wait ten ticks before it resends."""

MAX_ROUNDS = 200
"""Round trips after which ``Replicate`` ends in any case."""

MAX_IN_FLIGHT = 2000
"""Messages in flight above which the servers count as flooding each other."""

_RNG = LongestTimeouts()


class Event(NamedTuple):
    """An input that is not a message: ``action`` is a method of ``Host``, and ``words`` describe it."""

    words: str
    action: str
    arguments: tuple[Any, ...] = ()

    def __str__(self) -> str:
        """Return the description."""
        return self.words


TIMEOUT = Event("its election timeout elapses", "time_out")
ELECTED = Event("it wins an election", "win")
PROPOSAL = Event("a client proposes a command", "propose")
LOSS = Event("the messages that it has sent are lost", "lose_messages")
RESTART = Event("it crashes and restarts", "restart")


def ticks(count: int) -> Event:
    """Return the input that lets ticks pass."""
    return Event(f"{count} ticks pass", "tick", (count,))


def replicate(limits: Mapping[int, int]) -> Event:
    """Return the input that exchanges messages. No entry beyond its limit reaches a peer."""
    reach = ", ".join(f"n{peer} up to index {index}" for peer, index in limits.items())
    return Event(f"it replicates its log to {reach}", "replicate", (limits,))


def duplicate(number: int) -> Event:
    """Return the input that delivers an earlier AppendEntries reply again, counted from 1."""
    return Event(f"a duplicate of AppendEntries reply number {number} arrives", "duplicate", (number,))


class Host:
    """One core and its disk. ``sent`` collects the messages that it sends."""

    def __init__(self, code: Any, state: State) -> None:
        self._code, self._state = code, state
        self._election_ticks: int = state.facts.get(ELECTION_TICKS, 10)
        entries = entries_of(state.log, state.configurations)
        self.disk = SimulatedDisk(HardState(state.term, state.vote, commit=1), entries)
        self._peers: dict[int, Host] = {}  # created when a message is first delivered to them
        self._delivered = 0  # the number of sent messages that ``replicate`` has handled
        self._earlier_term = state.term - 1  # what an input with the term EARLIER gets
        self.sent: list[Message] = []
        self.replies: list[AppendEntriesReply] = []
        """The replies that ``replicate`` has delivered to this core."""
        self.commit_indexes: list[tuple[int, int]] = []
        """The core's commitIndex before and after each of those replies that reports success."""
        self.restart()

    def feed(self, item: Any) -> None:
        """Process one input: a message for the core, or an ``Event``, which names a method of this class."""
        if isinstance(item, Event):
            getattr(self, item.action)(*item.arguments)
            return
        if item.term < 0:  # CURRENT, EARLIER or LATER: a placeholder, relative to the core's term
            term = self.core.status().term
            absolute = {CURRENT: term, EARLIER: self._earlier_term, LATER: term + 1}
            item = item._replace(term=absolute[item.term])
        self.core.step(item)
        self._drain()

    def restart(self) -> None:
        """Start the core from its disk."""
        disk = self._state.node, tuple(self.disk.entries), self.disk.hard_state
        self.core = self._code(*disk, rng=_RNG, election_ticks=self._election_ticks, emit=discard)
        self._drain()

    def tick(self, count: int = 1) -> None:
        """Let ticks pass."""
        for _ in range(count):
            self.core.tick()
            self._drain()

    def time_out(self) -> None:
        """Let the core start an election, and grant its pre-votes if it asks for any."""
        before, node = self.core.status(), self._state.node
        self._earlier_term = before.term
        # A core with leadership transfer campaigns at once on TimeoutNow. Any other needs ticks.
        if Part.TRANSFER in self.core.parts:
            self.feed(TimeoutNow(node, node, before.term))
        for _ in range(4 * self._election_ticks):  # twice the longest election timeout
            now, sent_before = self.core.status(), len(self.sent)
            if now.term > before.term or now.role is Role.LEADER:
                return
            self.tick()
            for message in self.sent[sent_before:]:
                if isinstance(message, RequestPreVote):
                    self.feed(PreVoteReply(message.target, node, message.term, granted=True))

    def win(self) -> None:
        """Let the core start an election, and grant it votes until it is leader."""
        self.time_out()
        for voter in reversed(self._state.voters):
            if voter != self._state.node and self.core.status().role is Role.CANDIDATE:
                self.feed(RequestVoteReply(voter, self._state.node, CURRENT, granted=True))

    def propose(self) -> None:
        """Propose a command, if the core is leader."""
        if self.core.status().role is Role.LEADER:
            self.core.propose(b"x")
            self._drain()

    def replicate(self, limits: Mapping[int, int]) -> None:
        """Deliver the messages between the core and its peers, and tick it, until nothing new happens.

        ``limits`` has the reachable peers, each with the last index that may reach it. A round is quiet if it
        ends in a state that was seen before. Then a tick follows, so that a heartbeat or a retry can go out.
        """
        quiet_rounds, seen_states = 0, set[object]()
        for _ in range(MAX_ROUNDS):
            in_flight, self._delivered = self.sent[self._delivered :], len(self.sent)
            if len(in_flight) > MAX_IN_FLIGHT:
                raise Broken(PROGRESS, "the servers flood each other with messages")
            for message in in_flight:
                if message.target in limits and not isinstance(message, RequestVote | RequestPreVote):
                    self._exchange(message, limits[message.target])
            indexes = [(peer.match_index, peer.next_index) for peer in self.core.status().peers.values()]
            cluster_state = (*indexes, *self.peer_states().values())
            quiet_rounds = quiet_rounds + 1 if cluster_state in seen_states else 0
            seen_states.add(cluster_state)
            if quiet_rounds >= MAX_QUIET_TICKS and not self._has_peer_behind(limits):
                return
            if quiet_rounds == MAX_RESEND_TICKS:
                return
            if quiet_rounds:
                self.tick()

    def _has_peer_behind(self, limits: Mapping[int, int]) -> bool:
        """Return whether a reachable peer has yet to acknowledge an entry, or to commit it."""
        status, states = self.core.status(), self.peer_states()
        for node in limits.keys() & status.peers.keys():
            due = min(limits[node], status.log.last_index)
            _log, commit = states.get(node, ((), 0))
            if status.peers[node].match_index < due or commit < min(due, status.commit_index):
                return True
        return False

    def lose_messages(self) -> None:
        """Drop the messages that are in flight."""
        self._delivered = len(self.sent)

    def duplicate(self, number: int) -> None:
        """Deliver an earlier reply again, if there were that many."""
        for reply in self.replies[number - 1 : number]:
            self.feed(reply)

    def peer_states(self) -> dict[int, tuple[tuple[int, ...], int]]:
        """Return the terms on each peer's disk, and its commitIndex."""
        return {node: peer._state_on_disk() for node, peer in self._peers.items()}  # noqa: SLF001

    def _state_on_disk(self) -> tuple[tuple[int, ...], int]:
        return tuple(entry.term for entry in self.disk.entries), self.core.status().commit_index

    def _exchange(self, message: Message, limit: int) -> None:
        """Deliver a message to a peer, without entries beyond ``limit``, and feed back its replies."""
        node = message.target
        if node not in self._peers:
            log = self._state.facts.get(PEER_LOGS, {}).get(node, self._state.log)
            self._peers[node] = Host(self._code, self._state._replace(node=node, log=log))
        if isinstance(message, AppendEntries):
            message = message._replace(entries=message.entries[: max(0, limit - message.prev_index)])
        peer = self._peers[node]
        peer.sent.clear()
        peer.feed(message)
        for reply in peer.sent:
            commit_before = self.core.status().commit_index
            self.feed(reply)
            if isinstance(reply, AppendEntriesReply):
                self.replies.append(reply)
                if reply.success:
                    self.commit_indexes.append((commit_before, self.core.status().commit_index))

    def _drain(self) -> None:
        """Do all that the core has ready: collect its messages, store its writes, apply its entries.

        As in a real member, ``ready`` is called again before the entries are applied.
        """
        to_apply = 0  # the index of the last committed entry that is not applied yet
        for _ in range(MAX_READY):
            if (ready := self.core.ready()) is None:
                if not to_apply:
                    return
                self._apply(to_apply)
                to_apply = 0
                continue
            self.sent += ready.messages
            if ready.committed:
                if (first := ready.committed[0].index) <= to_apply:
                    detail = f"ready() returns entry {first} twice if applied() is not called in between"
                    raise Broken(CLAIMS["applied_in_order"], detail)
                to_apply = ready.committed[-1].index
            if ready.write is not None:
                self._store(ready.write)
        raise Broken(VALID_VALUES, "ready() never returns None")

    def _apply(self, index: int) -> None:
        self.core.applied(index)
        if (reported := self.core.status().applied_index) < index:
            raise Broken(VALID_VALUES, f"status().applied_index is {reported} after applied({index})")

    def _store(self, write: Write) -> None:
        for entry in write.entries:
            if not entry.data and (entry.kind, entry.data) != (EntryKind.NOOP, b""):
                raise Broken(VALID_VALUES, 'a no-op entry must have the kind EntryKind.NOOP and the data b""')
        self.disk.store(write)
        self.core.persisted(write.number)
        self.sent += write.after


def host_in(code: Any, state: State) -> Host:
    """Return a ``Host`` that runs the class ``code`` in ``state``.

    If ``state.earlier`` is set, the core starts there and gets that state's inputs. An AppendEntries from
    another voter then brings it to ``state``.
    """
    if (earlier := state.earlier) is None:
        return Host(code, state)
    host = Host(code, earlier)
    for item in earlier.inputs:
        host.feed(item)
    entries = entries_of(state.log, state.configurations)[len(earlier.log) :]
    leader = next(voter for voter in earlier.voters if voter != state.node)
    prev_term, prev_index = earlier.last
    host.feed(AppendEntries(leader, state.node, state.term, prev_index, prev_term, entries, state.commit))
    return host


def _check_log(log: Any) -> None:
    """Raise Broken if a core's own log breaks its contract, on which the checks and a real host rely."""
    if len(log.slice(1, log.last_index)) != log.last_index:
        raise Broken(VALID_VALUES, "status().log.slice(low, high) must include the entries at both ends")
    if (log.term(0), log.term(log.last_index + 1)) != (0, None):
        raise Broken(VALID_VALUES, "status().log.term must return 0 for index 0, and None beyond the end")


def run_inputs(code: Any, state: State) -> dict[str, Any]:
    """Feed a core its inputs, and return its final state together with the messages that it has sent.

    The key "before" has its state before the last input, and "sent" the messages since then.
    """
    host = host_in(code, state)
    _check_log(host.core.status().log)
    *earlier, last = state.inputs
    for item in earlier:
        host.feed(item)
    before, sent_before = look(host.core.status()), len(host.sent)
    act(host.feed, last)
    after = look(host.core.status())
    if None in (after["votedFor"], after["leader"]):
        raise Broken(VALID_VALUES, "status() has None as its vote or its leader; report NO_NODE for nobody")
    return after | {
        "before": before,
        "sent": tuple(host.sent[sent_before:]),
        "asked for votes": any(isinstance(message, RequestVote | RequestPreVote) for message in host.sent),
        "acknowledged": tuple((message.source, message.index) for message in host.replies if message.success),
        "commitIndex around each acknowledgement": tuple(host.commit_indexes),
        "the last reply is a rejection": bool(host.replies) and not host.replies[-1].success,
        "rejections": tuple(message for message in host.replies if not message.success),
        "peers": host.peer_states(),
        "the last index on disk": len(host.disk.entries),
        "durable_index": host.core.status().durable_index,
    }
