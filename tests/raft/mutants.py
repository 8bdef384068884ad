"""Mutants of the core as subclasses of ``Raft``, for tests that run bare cores.

The ids are those of ``raftkv.lab.mutants``: E elections, L log and commitment, R reads, S snapshots and
M membership. Most classes are derived from that catalogue. The few that are written out here are variants for
a bare core, where the catalogue's mutant patches more than the class or combines several bugs.
``python -m tests.tools.matrix`` prints which test catches which mutant; none may survive.
"""

from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import Patch
from raftkv.raft import HardState
from raftkv.raft.core import Raft
from raftkv.raft.membership import ConfigurationHistory
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    HeartbeatReply,
    Message,
    PreVoteReply,
    RequestVoteReply,
)
from raftkv.raft.progress import Progress
from raftkv.raft.quorum import VoteResult, acknowledged_by_majority, vote_result
from raftkv.raft.ready import Write
from raftkv.raft.types import NO_NODE, Change, Role, Snapshot


class _Overrides(Patch):
    """Collects a mutant's replacements for methods of ``Raft``, without installing anything."""

    def __init__(self) -> None:
        super().__init__()
        self.methods: dict[str, object] = {}

    def set(self, owner: object, name: str, value: object) -> None:
        assert name in vars(owner), f"{owner} does not define {name}"
        if owner is Raft:  # a bare core has no node to patch
            self.methods[name] = value


def from_catalogue(mutant_id: str, name: str = "") -> type[Raft]:
    """Return a mutant of ``raftkv.lab.mutants`` as a subclass of ``Raft``."""
    mutant, overrides = mutant_named(mutant_id), _Overrides()
    mutant.apply(overrides)
    assert overrides.methods, f"{mutant_id} does not patch the core"
    doc = (
        f"{mutant.text[0].upper()}{mutant.text[1:]}."
        if mutant.text.split()[0].islower()
        else f"{mutant.text}."
    )
    return type(name or mutant_id, (Raft,), {**overrides.methods, "__doc__": doc, "__module__": __name__})


E1, E2, E6, E7, E11, E12 = map(from_catalogue, ("E1", "E2", "E6", "E7", "E11", "E12"))
L1, L2, L3, L4, L6, L7 = map(from_catalogue, ("L1", "L2", "L3", "L4", "L6", "L7"))
L10, L11, R1, R2, S1 = map(from_catalogue, ("L10", "L11", "R1", "R2", "S1"))
M1, M2, M3, M5 = map(from_catalogue, ("M1", "M2", "M3", "M5"))
NoCheckQuorum = from_catalogue("B2", "NoCheckQuorum")


class E3(Raft):
    """The term is not persisted, so a restarted member falls back to term 1."""

    def _next_write(self) -> Write | None:
        write = super()._next_write()
        if write is None or write.hard_state is None:
            return write
        return write._replace(hard_state=HardState(1, NO_NODE, write.hard_state.commit))


class E10(Raft):
    """Half of an even number of voters counts as a majority."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        self._votes.setdefault(voter, granted)
        voters = self.configuration.voters
        enough = 2 * sum(self._votes.values()) >= len(voters)
        if enough and self.role is Role.PRE_CANDIDATE:
            self.campaign()
        elif enough:
            self.become_leader()
        elif vote_result(voters, self._votes) is VoteResult.LOST:
            self.become_follower(self.current_term, NO_NODE)


class E9(Raft):
    """Learners count towards the commit index."""

    def advance_commit(self) -> None:
        index = acknowledged_by_majority(self.configuration.members, self._durable_at)
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index
            self._uncommitted_bytes = 0
            self.leave_when_removed()


class L9(Raft):
    """Entries are acknowledged before they are on disk. The reply still waits for its term."""

    def is_durable(self, message: Message) -> bool:
        if isinstance(message, AppendEntriesReply) and message.success:
            return self._durable.term == message.term
        return super().is_durable(message)


class R5(Raft):
    """A process pause does not shorten the leader lease."""

    def tick(self, intervals: int = 1) -> None:
        super().tick()


class R7(Raft):
    """A voter forgets that a leader lease may still be running, after a new term or a restart."""

    def step(self, message: Message) -> None:
        self._promised = False
        super().step(message)


class S4(Raft):
    """Installing a snapshot keeps the old configuration."""

    def install_snapshot(self, snapshot: Snapshot) -> None:
        before = self.configuration
        super().install_snapshot(snapshot)
        self.configurations = ConfigurationHistory(snapshot.index, before, ())


class M6(Raft):
    """A removed member is never notified, and requests votes forever."""

    def is_removed(self, member: int) -> bool:
        return False


class M8(Raft):
    """The target of a transfer campaigns before it has all entries."""

    def finish_transfer(self, peer: int) -> None:
        match_index = self.progress[peer].match_index if peer in self.progress else 0
        if peer == self.transferee and match_index < self.log.last_index:
            self.progress[peer].match_index = self.log.last_index
            super().finish_transfer(peer)
            self.progress[peer].match_index = match_index
        else:
            super().finish_transfer(peer)


class ProposalsWhileMoving(Raft):
    """A leader accepts proposals during a leadership transfer."""

    def propose(self, data: bytes) -> None:
        target, self.transferee = self.transferee, NO_NODE
        super().propose(data)
        self.transferee = target


class LearnerVotes(Raft):
    """The votes of learners count."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        self._votes.setdefault(voter, granted)
        if vote_result(self.configuration.members, self._votes) is VoteResult.WON:
            self._votes = dict.fromkeys(self.configuration.voters, True)
        super()._count_vote(voter, granted=granted)


class NoFallBack(Raft):
    """A truncated configuration stays in effect."""

    def truncate_from(self, index: int) -> None:
        configurations, changed = self.configurations, self._configuration_changed
        self.configurations = ConfigurationHistory(0, self.configuration, ())
        super().truncate_from(index)
        self.configurations, self._configuration_changed = configurations, changed


class TellsTooEarly(Raft):
    """A member is notified of its removal before that is committed."""

    def is_removed(self, member: int) -> bool:
        return member in self.configuration.removed


class OnlyMembersStand(Raft):
    """A member with an uncommitted removal does not campaign, although its log may be needed."""

    def may_campaign(self) -> bool:
        return self.node_id in self.configuration.voters


class PromotesAnyone(Raft):
    """A learner is promoted however far behind it is."""

    def check_change(self, change: Change) -> None:
        if change.member in self.progress:
            progress = self.progress[change.member]
            match_index, progress.match_index = progress.match_index, self.log.last_index
            try:
                super().check_change(change)
            finally:
                progress.match_index = match_index
        else:
            super().check_change(change)


class LateSnapshot(Raft):
    """A local snapshot that finishes late replaces a newer one."""

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        super().compacted(snapshot, first_index)
        self.snapshot = snapshot


class NoStickiness(Raft):
    """A member grants votes although it hears from a leader."""

    def hears_leader(self) -> bool:
        return False


class TermFreesVoter(Raft):
    """A pre-vote reply releases a voter from the promise that protects its leader's lease."""

    def on_pre_vote_reply(self, message: PreVoteReply) -> None:
        self._promised = False
        super().on_pre_vote_reply(message)


class TermOfOldAnswers(Raft):
    """Replies from an older term are processed."""

    def on_lower_term(self, message: Message) -> bool:
        super().on_lower_term(message)
        return isinstance(message, AppendEntriesReply | HeartbeatReply | RequestVoteReply)


class SameRound(Raft):
    """A read joins the ReadIndex round that is already in flight."""

    def read_index(self, context: int) -> None:
        super().read_index(context)
        if self.role is Role.LEADER and self.reads._in_flight:
            self.reads._in_flight += self.reads.waiting
            self.reads.waiting = []


class ForgetsProbe(Raft):
    """A lost probe is never resent."""

    def on_heartbeat_reply(self, message: HeartbeatReply) -> None:
        progress = self.progress.get(message.source)
        sent = progress is not None and progress.probe_sent
        super().on_heartbeat_reply(message)
        if progress is not None:
            progress.probe_sent = sent


class NoRepairByHeartbeat(Raft):
    """Heartbeat replies never trigger the resending of lost pipelined entries."""

    def on_heartbeat_reply(self, message: HeartbeatReply) -> None:
        progress: Progress | None = self.progress.get(message.source)
        if progress is not None:
            progress.confirmed_round = max(progress.confirmed_round, message.round)
            progress.probe_sent = False
            self.release_reads()


class SlowBackup(Raft):
    """After a rejection, the leader decrements nextIndex by only one."""

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        return message.index


class AnyLeader(Raft):
    """A candidate does not step down for the leader of its term."""

    def on_append_entries(self, message: AppendEntries) -> None:
        if self.role is Role.FOLLOWER:
            super().on_append_entries(message)

    def follow(self, leader: int) -> None:
        if self.role is Role.FOLLOWER:
            super().follow(leader)


CATALOGUE: dict[str, type[Raft]] = {
    mutant.__name__: mutant
    for mutant in (
        *(E1, E2, E3, E6, E7, E9, E10, E11, E12),
        *(L1, L2, L3, L4, L6, L7, L9, L10, L11),
        *(R1, R2, R5, R7, S1, S4),
        *(M1, M2, M3, M5, M6, M8),
    )
}
"""The catalogue mutants that a bare core can have, by id."""

FURTHER: dict[str, type[Raft]] = {
    mutant.__name__: mutant
    for mutant in (
        ProposalsWhileMoving,
        LearnerVotes,
        NoFallBack,
        TellsTooEarly,
        OnlyMembersStand,
        PromotesAnyone,
        LateSnapshot,
        NoStickiness,
        TermFreesVoter,
        TermOfOldAnswers,
        SameRound,
        NoCheckQuorum,
        ForgetsProbe,
        NoRepairByHeartbeat,
        SlowBackup,
        AnyLeader,
    )
}
"""Further model-written mutants, which only the tests of the core use."""
