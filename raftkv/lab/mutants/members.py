"""Mutants of membership changes (thesis §4) and leadership transfer (§3.10)."""

from raftkv.errors import ChangeRefused
from raftkv.lab.mutants.families import (
    ELECTION_SAFETY,
    LEADER_COMPLETENESS,
    LIVENESS,
    LOST_WRITE,
    MEMBERSHIP,
)
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.messages import Message, TimeoutNow
from raftkv.raft.types import NO_NODE, Change, Configuration
from raftkv.server.node.loop import ReadyLoop


def m1_two_changes_at_once(patch: Patch) -> None:
    """Accept a membership change while the previous one is uncommitted."""

    def check(self: Raft, _change: Change) -> None:
        if not self.may_read():
            raise ChangeRefused("the leader has not committed an entry of its term yet")

    patch.set(Raft, "check_change", check)


def m2_change_before_own_commit(patch: Patch) -> None:
    """Accept a membership change before an entry of the leader's term is committed."""

    def check(self: Raft, _change: Change) -> None:
        if self.configurations.latest_index > self.commit_index:
            raise ChangeRefused("another membership change is not committed yet")

    patch.set(Raft, "check_change", check)


def m3_in_force_when_committed(patch: Patch) -> None:
    """Use a configuration only once it is committed, not as soon as it is appended."""

    def committed(self: Raft) -> Configuration:
        return self.configurations.at(self.commit_index)

    patch.set(Raft, "configuration", property(committed))


def m5_removed_leader_stays(patch: Patch) -> None:
    """Keep a removed leader leading, and keep its node running."""
    patch.set(Raft, "leave_when_removed", lambda _: None)
    patch.set(ReadyLoop, "_stop_if_removed", lambda _: None)


def m6_removed_member_disturbs(patch: Patch) -> None:
    """Disable pre-vote and leader stickiness, and accept messages from removed members."""

    def listen(self: Raft, message: Message) -> None:
        if message.term > self.current_term and not self.on_higher_term(message):
            return
        if message.term < self.current_term and not self.on_lower_term(message):
            return
        self._handlers[type(message)](message)

    patch.set(Raft, "step", listen)
    patch.set(Raft, "hears_leader", lambda _: False)
    patch.set(Raft, "pre_vote", lambda self: self.campaign())
    patch.set(Raft, "on_removed_notice", lambda *_: None)


def m8_proposals_during_transfer(patch: Patch) -> None:
    """Send TimeoutNow before the target has caught up, and accept proposals during the transfer."""
    propose = Raft.propose

    def accept(self: Raft, data: bytes) -> None:
        target, self.transferee = self.transferee, NO_NODE
        try:
            propose(self, data)
        finally:
            self.transferee = target

    def at_once(self: Raft, peer: int) -> None:
        if peer == self.transferee:
            self._send(TimeoutNow(self.node_id, peer, self.current_term))

    patch.set(Raft, "propose", accept)
    patch.set(Raft, "finish_transfer", at_once)


MUTANTS = (
    Mutant(
        "M1",
        "second change before the first commits",
        m1_two_changes_at_once,
        # Two changes reduce three voters to one, which commits alone while the other two elect a leader.
        (*ELECTION_SAFETY, *LEADER_COMPLETENESS, *MEMBERSHIP),
    ),
    Mutant(
        "M2",
        "change before a commit in the leader's term",
        m2_change_before_own_commit,
        (*ELECTION_SAFETY, *LOST_WRITE, *MEMBERSHIP),
    ),
    Mutant(
        "M3",
        "configuration takes effect only when committed",
        m3_in_force_when_committed,
        (*ELECTION_SAFETY, *MEMBERSHIP),
    ),
    Mutant(
        "M5",
        "removed leader does not step down",
        m5_removed_leader_stays,
        (*LIVENESS, "rule removed_leader_leaves"),
    ),
    Mutant("M6", "removed member keeps disrupting the cluster", m6_removed_member_disturbs, LIVENESS),
    Mutant(
        "M8",
        "transfer before the target has caught up, with proposals still accepted",
        m8_proposals_during_transfer,
        (*LOST_WRITE, *LIVENESS, *LEADER_COMPLETENESS, *MEMBERSHIP),
    ),
)
