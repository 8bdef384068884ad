"""Adapters that run a core which implements only Figure 2 of the paper.

``TracedCore`` derives the trace events from a core's messages, writes and status. ``AdaptedCore`` adds what a
real member needs and the core's ``parts`` do not list: forwarding of proposals and linearizable reads.
docs/course/core-contract.md states what the core itself must do.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable, Collection, Sequence
from typing import Any

from raftkv.errors import BadTransferee, ChangeRefused, ConfigError, NoLeader, ProposalDropped
from raftkv.lab.cores.wrapper import CoreWrapper
from raftkv.raft.contract import Consensus
from raftkv.raft.forwarding import ForwardQueue
from raftkv.raft.messages import (
    AppendEntries,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    RequestPreVote,
    RequestVoteReply,
)
from raftkv.raft.quorum import acknowledged_by_majority
from raftkv.raft.reads import ReadQueue
from raftkv.raft.ready import ReadState, Ready
from raftkv.raft.types import NO_NODE, Entry, HardState, Part, Role, Status
from raftkv.trace import Emit, LeaderChanged, LogTruncated, RoleChanged, VoteCast, discard

NODE_PARTS = frozenset({Part.FORWARDING, Part.READ_INDEX, Part.TRANSFER, Part.MEMBERSHIP, Part.SNAPSHOTS})
"""The parts that a node calls. A core that has them all runs without an adapter."""

METHODS = ("tick", "step", "propose", "ready", "persisted", "applied", "status")
"""The methods that every core must have."""

PART_OF_METHOD = {
    "read_index": Part.READ_INDEX,
    "transfer_leadership": Part.TRANSFER,
    "propose_change": Part.MEMBERSHIP,
    "compacted": Part.SNAPSHOTS,
}
"""The methods that a core must have only if it lists the part."""

REFUSALS: dict[str, tuple[type[Exception], str]] = {
    "read_index": (NoLeader, "this core does not serve reads"),
    "transfer_leadership": (BadTransferee, "this core does not transfer leadership"),
    "propose_change": (ChangeRefused, "this core has a fixed configuration"),
}
"""The errors of calls that need a part which the core lacks."""

NEEDS_PARTS = "needs a class attribute `parts`, a frozenset of Part (empty for plain Raft)"

CONTRACT_PAGE = "see raftkv.raft.Consensus"


def missing_methods(core_class: type, parts: Collection[Part]) -> str:
    """Return "has no method ..." for a class that lacks methods of the contract or of its parts, else ""."""
    needed = (*METHODS, *(method for method, part in PART_OF_METHOD.items() if part in parts))
    absent = [method for method in needed if not callable(getattr(core_class, method, None))]
    return f"has no method {', '.join(absent)}" if absent else ""


def accepted_options(function: Callable[..., Any], **options: Any) -> dict[str, Any]:
    """Return the keyword arguments that a core's constructor takes, and leave out the others."""
    parameters = inspect.signature(function, annotation_format=Format.FORWARDREF).parameters
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()):
        return options
    return {name: value for name, value in options.items() if name in parameters}


class TracedCore(CoreWrapper):
    """Wrapper that emits a core's trace events for it, and refuses what its ``parts`` do not list."""

    def __init__(self, core: Consensus, emit: Emit) -> None:
        self._core, self._emit = core, emit
        self._core_parts = frozenset(core.parts)
        self.parts = self._core_parts  # type: ignore[misc]  # those of the core inside
        self._role, self._leader = Role.FOLLOWER, NO_NODE

    def _call(self, method: str, *arguments: Any) -> None:
        """Pass a call on to the core. One that needs a part which the core lacks is refused or ignored."""
        lacks_part = method in PART_OF_METHOD and PART_OF_METHOD[method] not in self._core_parts
        if lacks_part:
            if method in REFUSALS:
                error, text = REFUSALS[method]
                raise error(text)
            return
        if method == "report" and not hasattr(self._core, method):
            return  # hints are optional, and so is the method
        getattr(self._core, method)(*arguments)

    def status(self) -> Status:
        return self._core.status()

    def ready(self) -> Ready | None:
        """Return the core's effects, and emit the trace events since the previous call."""
        ready, status = self._core.ready(), self._core.status()
        if status.role is not self._role:
            self._emit(RoleChanged(status.role.value, status.term))
        if status.leader != self._leader:
            self._emit(LeaderChanged(status.leader, status.term))
        self._role, self._leader = status.role, status.leader
        if ready is None:
            return None
        if ready.write is not None and ready.write.truncate_from:
            self._emit(LogTruncated(ready.write.truncate_from, status.term))
        sent_after_write = ready.write.after if ready.write is not None else ()
        for message in (*ready.messages, *sent_after_write):
            if isinstance(message, RequestVoteReply | PreVoteReply):
                pre_vote = isinstance(message, PreVoteReply)
                self._emit(VoteCast(message.target, message.term, message.granted, pre_vote))
        return ready


class AdaptedCore(TracedCore):
    """Wrapper that adds forwarding (thesis §6.2) and ReadIndex (thesis §6.4) to a core without them.

    Its own messages carry the term that is on disk, so they can be sent immediately.
    """

    def __init__(self, core: Consensus, emit: Emit) -> None:
        super().__init__(core, emit)
        self.parts = self._core_parts | {Part.FORWARDING, Part.READ_INDEX}  # type: ignore[misc]
        self._forwarded = ForwardQueue()
        self._messages: list[Message] = []
        self._read_states: list[ReadState] = []
        self._reads, self._reads_term = ReadQueue(), 0
        self._confirmed: dict[int, int] = {}  # by peer: the latest round that it answered
        self._round_in_flight = False

    def tick(self, intervals: int = 1) -> None:
        """Tick the core, and repeat a round of heartbeats that reads still wait for."""
        super().tick(intervals)
        if self._leads(status := self.status()) and self._round_in_flight:
            self._send_round(status)

    def step(self, message: Message) -> None:
        """Handle the messages of the parts that the core lacks."""
        match message:
            case ForwardProposals() if Part.FORWARDING not in self._core_parts:
                self._on_forwarded(message)
            case ReadIndex() | ReadIndexReply() | Heartbeat() | HeartbeatReply() if (
                Part.READ_INDEX not in self._core_parts
            ):
                self._on_read_message(message)
            case RequestPreVote() if Part.PRE_VOTE not in self._core_parts:
                self._on_pre_vote(message)
            case _:
                super().step(message)

    def propose(self, data: bytes) -> None:
        """Propose a command, or queue it for the leader if the core cannot forward it."""
        if Part.FORWARDING in self._core_parts or (status := self.status()).role is Role.LEADER:
            super().propose(data)
        elif status.leader != NO_NODE:
            self._forwarded.commands.append(data)
        else:
            raise NoLeader("no leader is known")

    def read_index(self, context: int) -> None:
        """Request a read index. If the core has no ReadIndex, queue the read here or for the leader."""
        if Part.READ_INDEX in self._core_parts:
            super().read_index(context)
        elif self._leads(status := self.status()):
            self._reads.add((context,))
        elif status.leader != NO_NODE:
            self._forwarded.reads.append(context)
        else:
            raise NoLeader("no leader is known")

    def ready(self) -> Ready | None:
        """Return the core's effects, together with the adapter's own messages and confirmed reads."""
        ready, status = super().ready(), self.status()
        if self._leads(status):
            self._serve_reads(status)
        messages = (
            *self._messages,
            *self._forwarded.take(status.node_id, status.leader, status.durable_term),
        )
        reads, self._messages, self._read_states = self._read_states, [], []
        if not messages and not reads:
            return ready
        ready = ready or Ready(messages=(), write=None, committed=(), reads=(), configuration=None)
        return ready._replace(messages=(*ready.messages, *messages), reads=(*ready.reads, *reads))

    def _on_forwarded(self, message: ForwardProposals) -> None:
        """Propose the commands that a follower has forwarded, if this member leads."""
        try:
            if self.status().role is Role.LEADER:
                for data in message.commands:
                    self._core.propose(data)
        except ProposalDropped:
            return  # like a lost message: the sender proposes again

    def _on_pre_vote(self, message: RequestPreVote) -> None:
        """Answer a member that runs raftkv's own core, which cannot campaign without pre-votes."""
        status = self.status()
        own_log_end = (status.log.term(status.log.last_index) or 0, status.log.last_index)
        is_up_to_date = (message.last_log_term, message.last_log_index) >= own_log_end
        granted = message.term > status.term and is_up_to_date
        # A grant repeats the proposed term. A refusal has our own, which must be on disk before it is sent.
        term = message.term if granted else status.durable_term
        self._messages.append(PreVoteReply(status.node_id, message.source, term, granted))

    def _on_read_message(self, message: ReadIndex | ReadIndexReply | Heartbeat | HeartbeatReply) -> None:
        """Handle a message of the ReadIndex protocol for a core that does not know it."""
        status = self.status()
        match message:
            case ReadIndex() if self._leads(status):
                self._reads.add(message.contexts, message.source)
            case ReadIndexReply():
                self._read_states += [ReadState(context, message.index) for context in message.contexts]
            case HeartbeatReply() if self._leads(status) and message.term == status.term:
                self._confirmed[message.source] = max(self._confirmed.get(message.source, 0), message.round)
            case Heartbeat():
                # Figure 2 knows a heartbeat only as an AppendEntries. This one matches every log.
                empty_append = AppendEntries(
                    message.source,
                    message.target,
                    message.term,
                    prev_index=0,
                    prev_term=0,
                    entries=(),
                    commit=0,
                )
                self._core.step(empty_append)
                # Confirm only the leader of this member's term, and only once that term is on disk.
                if message.term == status.term == status.durable_term:
                    reply = HeartbeatReply(status.node_id, message.source, status.term, message.round)
                    self._messages.append(reply)

    def _leads(self, status: Status) -> bool:
        """Return whether this member is the leader. Reads from an earlier term are dropped; clients retry."""
        if status.term != self._reads_term:
            self._reads, self._reads_term = ReadQueue(), status.term
            self._confirmed, self._round_in_flight = {}, False
        return status.role is Role.LEADER

    def _serve_reads(self, status: Status) -> None:
        """Release the reads that a majority confirmed, and send new heartbeats for those that wait."""
        self._release_reads(status)
        # A leader's commit index is a valid read index only once it has committed an entry of its term.
        if self._reads.may_start and status.log.term(status.commit_index) == status.term:
            self._reads.start(status.commit_index)
            self._send_round(status)
            self._release_reads(status)  # a single voter needs no reply

    def _send_round(self, status: Status) -> None:
        """Send the other voters a new round of heartbeats, whose replies confirm this leadership."""
        self._reads.round += 1
        self._confirmed[status.node_id], self._round_in_flight = self._reads.round, True
        self._messages += [
            Heartbeat(status.node_id, peer, status.term, commit=0, round=self._reads.round)
            for peer in status.configuration.voters
            if peer != status.node_id
        ]

    def _release_reads(self, status: Status) -> None:
        """Give the read index to the reads whose round of heartbeats a majority has answered."""
        if not self._round_in_flight:
            return
        voters, index = status.configuration.voters, self._reads.index
        confirmed = acknowledged_by_majority(voters, lambda voter: self._confirmed.get(voter, 0))
        for source, contexts in self._reads.confirm(confirmed):
            self._round_in_flight = False
            if source == NO_NODE:  # this member's own reads
                self._read_states += [ReadState(context, index) for context in contexts]
            else:
                self._messages.append(ReadIndexReply(status.node_id, source, status.term, contexts, index))


class AdaptedMaker:
    """Factory that builds a class's cores inside an ``AdaptedCore``; called like ``make_core``.

    ``twist`` names the variant of Raft that a student's core implements.
    """

    def __init__(self, core_class: Any, twist: str = "") -> None:
        self.twist = twist
        self._class = core_class
        self.parts = frozenset(core_class.parts) | {Part.FORWARDING, Part.READ_INDEX}

    def __call__(
        self, node_id: int, entries: Sequence[Entry], hard_state: HardState, **options: Any
    ) -> Consensus:
        """Return the core of one member. Raises ConfigError for a snapshot that it cannot start from."""
        if options.get("snapshot") is not None and Part.SNAPSHOTS not in self.parts:
            raise ConfigError(
                "the data directory holds a snapshot, and this core does not list Part.SNAPSHOTS in `parts`. "
                "To keep the data, run raftkv's core; in a local cluster: `raftkv up --core ''`, with its "
                "--data if it has one. To keep this core, start all members with empty data directories; in "
                "a local cluster: `raftkv clean --data DIR`, then `raftkv up --core FILE:CLASS --data DIR`"
            )
        given = {"snapshot": None, "lease_reads": False, **options, "emit": discard}
        core = self._class(node_id, entries, hard_state, **accepted_options(self._class, **given))
        return AdaptedCore(core, options.get("emit", discard))
