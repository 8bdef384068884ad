"""Exercise 11: single-server membership changes."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex11_members.spec import SPECS
from raftkv.errors import ChangeRefused
from raftkv.lab.rafttest import schedules
from raftkv.raft import NO_NODE
from raftkv.raft.core import Raft
from raftkv.raft.membership import check_caught_up
from raftkv.raft.messages import TimeoutNow
from raftkv.raft.types import Change, ChangeKind


class RaftWithoutMembers(Raft):
    """raftkv's core without three rules for membership changes."""

    def may_change(self) -> bool:
        """Return whether this leader may append a configuration change now."""
        raise NotWritten("may_change")

    def must_leave(self) -> bool:
        """Return whether this leader must step down because it was removed."""
        raise NotWritten("must_leave")

    def may_stand(self) -> bool:
        """Return whether the configuration allows this server to start an election."""
        raise NotWritten("may_stand")

    def may_campaign(self) -> bool:
        """Call ``may_stand`` on an election timeout or a leadership transfer."""
        return self.may_stand()

    def check_change(self, change: Change) -> None:
        """Raise ChangeRefused if ``may_change`` returns False or a promoted learner has not caught up."""
        if not self.may_change():
            super().check_change(change)  # raises with the reason if refusing is correct
            raise ChangeRefused("may_change returned False")
        if change.kind is ChangeKind.PROMOTE and change.member in self.progress:
            match_index = self.progress[change.member].match_index
            check_caught_up(change.member, match_index, self.log.last_index)

    def leave_when_removed(self) -> None:
        """Call ``must_leave`` after each commit. If true, hand over to the most up-to-date voter."""
        if self.must_leave():
            best = max(self._other_voters(), key=lambda voter: self.progress[voter].match_index)
            self._send(TimeoutNow(self.node_id, best, self.current_term))
            self.become_follower(self.current_term, NO_NODE)


CHECK = CoreRules(
    RaftWithoutMembers,
    ("may_change", "must_leave", "may_stand"),
    Path(__file__).with_name("cases.txt"),
    specs=SPECS,
    kinds=schedules.BRISK + schedules.weighted({schedules.change: 16, schedules.start: 6}),
)

EXERCISE = Exercise(
    "Membership changes",
    seam="three methods of the core",
    minutes=90,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
