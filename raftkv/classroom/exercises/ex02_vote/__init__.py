"""Exercise 2: the RequestVote receiver."""

from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex02_vote.spec import SPECS
from raftkv.classroom.nobody import AcceptsNone
from raftkv.raft.core import Raft
from raftkv.raft.messages import RequestVote


class RaftWithoutVote(AcceptsNone, Raft):
    """raftkv's core without the two methods that decide whether to grant a vote."""

    def grant_vote(self, message: RequestVote) -> bool:
        """Return whether to vote for the candidate in the current term."""
        raise NotWritten("grant_vote")

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        """Return whether a log with this last entry is at least as up-to-date as this server's."""
        raise NotWritten("log_is_up_to_date")


CHECK = CoreRules(
    RaftWithoutVote, ("grant_vote", "log_is_up_to_date"), Path(__file__).with_name("cases.txt"), specs=SPECS
)

EXERCISE = Exercise(
    "Granting votes",
    seam="two methods of the core",
    minutes=40,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
