"""Exercise 11: members come and go while the cluster runs."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.errors import ChangeRefused
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE
from raftkv.raft.core import Raft
from raftkv.raft.membership import check_caught_up
from raftkv.raft.messages import TimeoutNow
from raftkv.raft.types import Change, ChangeKind


class RaftWithoutMembers(Raft):
    """raftkv's own core, but for the three rules about changes of the members."""

    def may_change(self) -> bool:
        """Say whether we, the leader, may append a change of the members now."""
        raise NotWritten("may_change")

    def must_leave(self) -> bool:
        """Say whether we, the leader, have to stop leading because we were removed."""
        raise NotWritten("must_leave")

    def may_stand(self) -> bool:
        """Say whether we may stand for election, as far as we know who votes."""
        raise NotWritten("may_stand")

    def may_campaign(self) -> bool:
        """Ask ``may_stand`` when no leader is heard any more, or one wants us to take over."""
        return self.may_stand()

    def check_change(self, change: Change) -> None:
        """Ask ``may_change``. Raises ChangeRefused."""
        if not self.may_change():
            super().check_change(change)  # says why, where it is right to refuse
            raise ChangeRefused("may_change says no")
        if change.kind is ChangeKind.PROMOTE and change.member in self.progress:
            match_index = self.progress[change.member].match_index
            check_caught_up(change.member, match_index, self.log.last_index)

    def leave_when_removed(self) -> None:
        """Ask ``must_leave`` whenever something was committed; then let the best of the others lead."""
        if self.must_leave():
            best = max(self._other_voters(), key=lambda voter: self.progress[voter].match_index)
            self._send(TimeoutNow(self.node_id, best, self.current_term))
            self.become_follower(self.current_term, NO_NODE)


CHECK = CoreRules(
    RaftWithoutMembers,
    ("may_change", "must_leave", "may_stand"),
    Path(__file__).with_name("cases.txt"),
    kinds=schedules.BRISK + schedules.weighted({schedules.change: 16, schedules.start: 6}),
)

EXERCISE = Exercise(
    "Change members",
    seam="three rules of the core",
    minutes=90,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
