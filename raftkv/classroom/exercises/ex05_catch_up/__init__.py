"""Exercise 5: maintaining nextIndex and matchIndex."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex05_catch_up.spec import SPECS
from raftkv.lab.rafttest import schedules
from raftkv.raft import Role
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntriesReply


class RaftWithoutAnswers(Raft):
    """raftkv's core without the leader's updates of matchIndex and nextIndex."""

    def match_after(self, match_index: int, message: AppendEntriesReply) -> int:
        """Return the follower's new matchIndex after a successful reply."""
        raise NotWritten("match_after")

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        """Return the follower's new nextIndex after a rejection."""
        raise NotWritten("backup_next_index")

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        """Take matchIndex from ``match_after`` on success, even if that value is wrong.

        The task promises a term for every index, so a leader that has compacted its log handles a rejection
        without the student's ``backup_next_index``.
        """
        progress = self.progress.get(message.source)
        if progress is not None and not message.success and self.log.first_index > 1:
            previous = self.log.last_index_not_above(message.hint_index, message.hint_term)
            progress.recently_active = True
            progress.refused(message.index, previous + 1)
            return
        if self.role is not Role.LEADER or progress is None or not message.success:
            super().on_append_reply(message)
            return
        advanced = message.index > progress.match_index
        index = self.match_after(progress.match_index, message)
        # The core does its usual bookkeeping. Then the student's value overrides its matchIndex.
        super().on_append_reply(message._replace(index=index) if advanced else message)
        progress.match_index = index


STABLE_LEADERS = schedules.weighted(
    {
        schedules.deliver: 36,
        schedules.deliver_round: 4,
        schedules.deliver_later_one: 12,
        schedules.duplicate: 8,
        schedules.drop: 4,
        schedules.persist: 14,
        schedules.propose: 24,
        schedules.stand: 3,
        schedules.tick: 2,
        schedules.crash_or_restart: 2,
        schedules.restart_at_once: 3,
        schedules.partition_or_heal: 2,
    }
)
"""Weights for random schedules with long-lived leaders and many reordered replies."""

CHECK = CoreRules(
    RaftWithoutAnswers,
    ("match_after", "backup_next_index"),
    Path(__file__).with_name("cases.txt"),
    specs=SPECS,
    kinds=STABLE_LEADERS,
)

EXERCISE = Exercise(
    "nextIndex and matchIndex",
    seam="two methods of the core",
    minutes=60,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
