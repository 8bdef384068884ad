"""Test cluster for a whole core, whose legal choices the cases must not depend on.

A core chooses its batch size, when it sends, how it backs up after a refusal and whether it emits trace
events. So the commands here wait for outcomes, and everything is derived from messages, writes and status.
They add to those of ``raftkv.lab.rafttest.script``:

``stand n1``
    n1 starts an election: time passes there until it does.
``sync n1 [up to 3]``
    n1 ticks and all messages arrive, until nothing changes. With ``up to 3`` no entry after index 3 arrives.
``shorten n1->n2``
    The oldest AppendEntries with entries on that link loses its last entry, as if the batch were smaller.
``inject n1->n2 AppendEntries term 3, after 2:2 [3 3], commit 1``
    n2 receives a message that the case wrote; the brackets hold the terms of the entries. Also
    ``RequestVote term 3, last 2:2``, ``RequestVoteReply term 3, refused``, ``AppendEntriesReply term 3,
    refused 2`` and ``AppendEntriesReply term 3, holds up to 2``.
``set n1 1 2*70``
    ``2*70`` stands for 70 entries of term 2.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from raftkv.classroom.claims import PROGRESS
from raftkv.classroom.core_stage import SETTLE, CoreStage, as_claims
from raftkv.classroom.script import Broken
from raftkv.errors import ProposalDropped
from raftkv.lab.core_adapter import TracedCore
from raftkv.lab.invariants.rules import Observer
from raftkv.lab.rafttest.cluster import ELECTION_TICKS, Impossible, parts_of
from raftkv.lab.rafttest.describe import describe_message, name
from raftkv.lab.rafttest.schedules import Schedule
from raftkv.lab.rafttest.script import link, member
from raftkv.raft import Consensus, Entry, EntryKind, Message, Part, Role
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
)
from raftkv.trace import Emit, discard

MAX_TICKS = 300
"""Ticks after which a cluster that has not reached an outcome counts as stuck."""

MAX_SYNC_TICKS = 1000
"""Ticks after which ``sync`` ends although the members still change."""

MAX_ROUNDS = 400
"""Rounds of delivery without a tick after which the members count as replying to each other forever."""

MAX_IN_FLIGHT = 2000
"""Messages in flight above which the members count as flooding each other."""

ROUNDS_PER_TICK = 4
"""Rounds of delivery after each tick of ``sync``."""

STABLE_TICKS = ELECTION_TICKS // 2
"""Ticks for which all members must agree before ``settle`` proposes anything."""


class TracedCores:
    """Factory of cores whose own trace events are ignored and derived instead."""

    def __init__(self, make: Any) -> None:
        self._make = make
        self.parts = frozenset(parts_of(make))

    def __call__(self, *disk: Any, emit: Emit, **options: Any) -> Consensus:
        """See ``CoreMaker``."""
        return TracedCore(self._make(*disk, emit=discard, **options), emit)


class WholeCoreStage(CoreStage):
    """A ``CoreStage`` with the commands above."""

    def __init__(
        self, make: Any, begin: str, *, silent: bool = False, observer: Callable[[], Observer] = Observer
    ) -> None:
        super().__init__(TracedCores(make), begin, silent=silent, observer=observer)
        self._group = self.schedule.group

    def do(self, command: str) -> None:
        """See ``Stage``."""
        self.lines.clear()
        with as_claims():
            match command.split():
                case ["stand", node]:
                    self._stand(member(node))
                case ["sync", node, *limit]:
                    self._sync(member(node), int(limit[-1]) if limit else None)
                case ["shorten", way]:
                    self._shorten(*link(way))
                case ["inject", way, kind, *words]:
                    self._inject(parse_message(*link(way), kind, " ".join(words)))
                case ["read", _] if Part.READ_INDEX not in self.schedule.parts:
                    raise Impossible("this core does not serve reads")
                case [verb] if verb == SETTLE:
                    self._settle()
                case _:
                    super().do(re.sub(r" (\d+)\*(\d+)", lambda run: f" {run[1]}" * int(run[2]), command))

    def status(self) -> list[str]:
        """See ``Stage``. Adds what each member has applied, and whether it is asking for votes."""
        lines = super().status()
        for node in self._group.running():
            one = self._group.members[node]
            lines.append(f"{name(node)} has applied up to {len(one.applied)},")
            if one.status.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
                lines.append(f"{name(node)} is asking for votes")
        return lines

    def _stand(self, node: int) -> None:
        """Start an election. Give up if the core never starts one, as with the witness twist."""
        group, one = self._group, self._group.members[node]
        term = one.status.term
        if Part.TRANSFER in self.schedule.parts:
            group.stand(node)
        for _ in range(4 * ELECTION_TICKS):
            if one.status.role is Role.LEADER or one.status.term > term:
                return
            group.tick(node)
            self._grant_pre_votes(node)

    def _grant_pre_votes(self, node: int) -> None:
        """Grant a member's pre-vote requests on behalf of its peers. A pre-vote changes no state."""
        for peer in self._group.voters:
            queue = self._group.links.get((node, peer))
            if queue and isinstance(asked := queue[-1], RequestPreVote):
                self._group.drop(node, peer, len(queue) - 1)
                self._inject(PreVoteReply(peer, node, asked.term, granted=True))

    def _inject(self, message: Message) -> None:
        self._group.links[message.source, message.target].appendleft(message)
        self._group.tracer.sent(message)
        self._group.deliver(message.source, message.target)

    def _shorten(self, source: int, target: int) -> None:
        for position, message in enumerate(self._group.links[source, target]):
            if isinstance(message, AppendEntries) and message.entries:
                shorter = self._replace_entries(position, message, len(message.entries) - 1)
                self.lines.append(f"now in flight: {describe_message(shorter)}")
                return
        raise Impossible("no entries are in flight on this link")

    def _replace_entries(self, position: int, message: AppendEntries, count: int) -> AppendEntries:
        """Replace a message in flight by one with its first ``count`` entries."""
        shorter = message._replace(entries=message.entries[:count])
        self._group.tracer.lost(message, "shortened")
        self._group.tracer.sent(shorter)
        self._group.links[message.source, message.target][position] = shorter
        return shorter

    def _sync(self, leader: int, last_index: int | None) -> None:
        """Tick and deliver until no new state appears for an election timeout. Idle ticks are not shown."""
        seen, idle = set[tuple[object, ...]](), 0
        for _ in range(MAX_SYNC_TICKS):
            shown = len(self.lines)
            self._group.tick(leader)
            for _ in range(ROUNDS_PER_TICK):
                if last_index is not None:
                    self._withhold_entries_after(last_index)
                self._deliver_round()
            state = tuple(map(self._state_of, self._group.running()))
            idle = idle + 1 if state in seen else 0
            seen.add(state)
            if idle:
                del self.lines[shown:]
            if idle == ELECTION_TICKS:
                return

    def _state_of(self, node: int) -> tuple[object, ...]:
        status = self._group.members[node].status
        last = status.log.last_index
        peers = tuple(peer[:2] for peer in status.peers.values())
        return status.role, status.term, status.commit_index, last, status.log.term(last), peers

    def _withhold_entries_after(self, last_index: int) -> None:
        for queue in self._group.links.values():
            for position, message in enumerate(list(queue)):
                if isinstance(message, AppendEntries):
                    count = max(0, last_index - message.prev_index)
                    if count < len(message.entries):
                        self._replace_entries(position, message, count)

    def _deliver_round(self) -> bool:
        """Finish all writes and deliver all messages in flight. Return whether there were any messages."""
        for node in self._group.running():
            while self._group.members[node].writes:
                self._group.persist(node)
        in_flight = sum(map(len, self._group.links.values()))
        if in_flight > MAX_IN_FLIGHT:
            raise Broken(PROGRESS, "the members flood each other with messages")
        self._group.deliver_round()
        return in_flight > 0

    def _settle(self) -> None:
        """End all faults. The members must agree on a leader, and then commit a proposal and serve a read."""
        group = self._group
        try:
            group.heal()
            for node in self.schedule.down():
                group.restart(node)
            self._wait(self._all_agree, "the members do not agree on a leader and its log", STABLE_TICKS)
            for node in group.voters if Part.FORWARDING in self.schedule.parts else group.leaders():
                self._use(node)
        finally:
            self.lines[:] = super().status()

    def _use(self, node: int) -> None:
        """Propose and read at a member."""
        group, data = self._group, b"last%d" % node
        members = group.members
        with suppress(ProposalDropped):  # reported below
            group.propose(node, data)
        self._wait(
            lambda: all(one.applied and one.applied[-1].data == data for one in members.values()),
            f"a command proposed at {name(node)} is not applied by all members",
        )
        if Part.READ_INDEX in self.schedule.parts:
            context = group.read(node)
            self._wait(
                lambda: any(read.context == context for read in members[node].reads),
                f"a read at {name(node)} is not answered",
            )

    def _all_agree(self) -> bool:
        leaders = self._group.leaders()
        if len(leaders) != 1:
            return False
        leader = self._group.members[leaders[0]].status
        wanted = leader.term, leader.node_id, leader.log.last_index
        members = self._group.members.values()
        return all((one.status.term, one.status.leader, len(one.applied)) == wanted for one in members)

    def _wait(self, outcome: Callable[[], bool], otherwise: str, ticks: int = 0) -> None:
        """Tick all members until ``outcome`` has held for ``ticks`` ticks. Raises Broken on a timeout."""
        held = 0
        for _ in range(MAX_TICKS):
            if all(self._deliver_round() for _ in range(MAX_ROUNDS)):
                raise Broken(PROGRESS, "the members reply to each other forever, without a tick")
            held = held + 1 if outcome() else 0
            if held > ticks:
                return
            for node in self._group.running():
                self._group.tick(node)
        raise Broken(PROGRESS, f"{MAX_TICKS} ticks after the last fault {otherwise}")


def parse_message(source: int, target: int, kind: str, text: str) -> Message:
    """Return the message of an ``inject`` command."""
    term, *numbers = map(int, re.findall(r"\d+", text))
    match kind, numbers:
        case "RequestVote", [index, last_term]:
            return RequestVote(source, target, term, index, last_term, transfer=True)
        case "RequestVoteReply", []:
            return RequestVoteReply(source, target, term, "granted" in text)
        case "AppendEntriesReply", [index]:
            return AppendEntriesReply(source, target, term, "holds" in text, index, 0, 0)
        case "AppendEntries", [previous, previous_term, *terms, commit]:
            entries = tuple(  # the same entries as `set` makes
                Entry(one, index, EntryKind.COMMAND, b"%d.%d" % (index, one))
                for index, one in enumerate(terms, previous + 1)
            )
            return AppendEntries(source, target, term, previous, previous_term, entries, commit)
    raise ValueError(f"cannot inject {kind} {text}")


def shorten(schedule: Schedule, who: int, detail: int) -> str | None:
    """Choose a link on which an AppendEntries loses its last entry; a ``Kind`` of random schedules."""
    links = schedule.group.busy_links()
    if not links:
        return None
    source, target = links[who % len(links)]
    return f"shorten {name(source)}->{name(target)}"
