"""The rule for which data directory may vote, and count toward a quorum, for a member id.

Raft's safety rests on every member keeping its vote and its log (thesis §3.8). A member that returns with an
empty directory has kept neither, so a voter is not a member id but a member id with its storage id:

    A member counts a vote or an acknowledgement, its own included, only from the directory that its own log
    names for that voter. If its log names none yet, the seat is *open*, and only the *sponsor* counts it: the
    last leader that committed an entry of its own term. Only the sponsor names a directory for an open seat.

Like a configuration, a name takes effect when it is appended. A reply that does not count is dropped, which
to the core is a lost message. docs/guide/voting.md has the argument for safety.

Two simpler rules fail. Counting every directory that the log does not contradict lets a member that missed a
name count a wiped newcomer. Adding every member as a hidden learner keeps a cluster of two from taking in a
replacement while one of them is down.
"""

from collections.abc import Iterator, Sequence

from raftkv.errors import ChangeRefused, LearnerNotReady
from raftkv.raft import Consensus, EntryKind, Message
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    HeartbeatReply,
    InstallSnapshot,
    PreVoteReply,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.quorum import is_majority
from raftkv.server.state.cluster_version import WITH_NAMED_VOTERS
from raftkv.server.state.commands import RaiseLevel, RecordStorage, cluster_record_in
from raftkv.server.state.machine import Machine

_FOR_A_QUORUM = frozenset({PreVoteReply, RequestVoteReply, AppendEntriesReply, HeartbeatReply, TimeoutNow})
"""The messages that a member counts toward its quorum, and the one that makes it count its own vote."""


class VotingRule:
    """Applies the rule for the member whose directory has ``storage_id``."""

    def __init__(self, storage_id: int, core: Consensus, machine: Machine) -> None:
        self._member_id, self._storage_id = core.status().node_id, storage_id
        self._core = core
        self._machine = machine
        self._is_sponsor = False  # not stored: a restart only gives up a right

    def named(self, member: int) -> int:
        """Return the storage id that this member's log names for ``member``; 0 if it names none."""
        applied = self._machine.storage_ids.of(member)
        if applied is not None:
            return applied
        if member != self._member_id and member not in self._core.status().configuration.members:
            return 0
        records = (one for one in self._not_applied() if isinstance(one, RecordStorage))
        return next((record.storage_id for record in records if record.member == member), 0)

    def final_name(self, member: int) -> int:
        """Like ``named``, without a name that another leader could still replace."""
        is_final = len(self._core.status().configuration.voters) <= 2  # every leader needs this log's vote
        return self.named(member) if is_final else self._machine.storage_ids.of(member) or 0

    def contradicts(self, member: int, storage_id: int) -> bool:
        """Return whether a committed entry names another directory for ``member``."""
        return self._machine.storage_ids.of(member) not in (None, storage_id)

    def admits(self, message: Message, storage_id: int) -> bool:
        """Return whether the core may get a message that came from the directory with ``storage_id``."""
        kind = type(message)
        if kind in _FOR_A_QUORUM:
            return self.counts(message.source, storage_id) and self.counts(self._member_id, self._storage_id)
        if kind in (AppendEntries, InstallSnapshot) and message.term >= self._core.current_term:
            self._is_sponsor = False
        return True

    def counts(self, member: int, storage_id: int) -> bool:
        """Return whether the directory with ``storage_id`` counts toward a quorum as ``member``."""
        if named := self.named(member):
            return named == storage_id
        # Every quorum of two voters has both, so the named one remembers whatever the other forgets.
        return self.may_name() or len(self._core.status().configuration.voters) <= 2

    def is_own_seat_open(self) -> bool:
        """Return whether this member is a voter whose vote may not count once the sponsor is gone."""
        if self._machine.storage_ids.of(self._member_id) is not None:
            return False
        voters = self._core.status().configuration.voters
        return self._member_id in voters and len(voters) > 2 and self._is_in_force()

    def applied(self, term: int) -> None:
        """Report that an entry of ``term`` was applied."""
        if self._core.leader == self._member_id and term == self._core.current_term:
            self._is_sponsor = True

    def may_name(self) -> bool:
        """Return whether this member, as the leader, may name a directory for an open seat."""
        return self._is_sponsor or not self._is_in_force()

    def check_voters(self, voters: Sequence[int], learners: Sequence[int]) -> None:
        """Refuse a new set of voters that could elect nobody if the sponsor restarted.

        Raises ChangeRefused, or LearnerNotReady for the promotion of one of ``learners`` that is not named.
        """
        if not self._is_in_force():
            return
        for voter in voters:
            if voter in learners and not self.named(voter):
                raise LearnerNotReady(f"learner {voter:x} has not caught up")
        named = [voter for voter in voters if self._machine.storage_ids.of(voter) is not None]
        if len(voters) != 2 and not is_majority(voters, named):
            raise ChangeRefused(f"only {len(named)} of the {len(voters)} voters would have caught up")

    def _is_in_force(self) -> bool:
        """Return whether the log has reached the level before which every founder is named."""
        return self._machine.level.number >= WITH_NAMED_VOTERS or any(
            isinstance(record, RaiseLevel) and record.level >= WITH_NAMED_VOTERS
            for record in self._not_applied()
        )

    def _not_applied(self) -> Iterator[RaiseLevel | RecordStorage]:
        """Yield the records in the rest of the log. After a restart there may be no leader to commit them."""
        status = self._core.status()
        first = max(status.applied_index + 1, status.log.first_index)
        if first <= status.log.last_index:
            for entry in status.log.slice(first, status.log.last_index):
                if entry.kind == EntryKind.COMMAND and (record := cluster_record_in(entry.data)):
                    yield record
