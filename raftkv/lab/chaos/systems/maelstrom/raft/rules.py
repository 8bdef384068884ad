"""The rules of Raft that a node can be seen to break, and the exception for a broken one."""

from collections.abc import Sequence
from enum import Enum
from typing import Any

from raftkv.errors import RaftKvError
from raftkv.lab.invariants import rules as invariants


class Rule(Enum):
    """A rule: its place in the paper, and its statement. The invariants are worded as in the exercises."""

    STALE_TERM = "§5.1", "A request whose term is lower than currentTerm is refused."
    HIGHER_TERM = (
        "§5.1",
        "On any request or reply with a higher term, set currentTerm to it and become a follower.",
    )
    REPLY_TERM = "§5.1", "A reply carries the node's currentTerm, which only a message or an election raises."
    ONE_VOTE = "§5.2", invariants.one_vote_a_term.text
    GRANT_VOTE = (
        "§5.2",
        "Grant the vote if votedFor is null in the candidate's term and its log is at least as up-to-date.",
    )
    UP_TO_DATE = (
        "§5.4.1",
        "Refuse a candidate whose log is less up-to-date: compare the last terms, and only then the lengths.",
    )
    PREVIOUS_ENTRY = (
        "§5.3",
        "AppendEntries succeeds exactly if the log has an entry at prevLogIndex whose term is prevLogTerm.",
    )
    LAST_ENTRY = (
        "§5.3, §5.4.1",
        "Append the entries that are not yet in the log. RequestVote names the log's last entry.",
    )
    CONFLICT = "§5.3", "If an entry conflicts with a new one, delete it and all that follow it."
    KEEP_ENTRIES = "§5.3", "Only a conflict deletes entries. A late or repeated AppendEntries does not."
    FOLLOWER_COMMIT = (
        "§5.3",
        "When AppendEntries succeeds, advance commitIndex to min(leaderCommit, index of last new entry).",
    )
    APPLY = "§5.3", "Every node applies the committed entries, and only those, in the order of the log."
    ELECTION_TIMEOUT = (
        "§5.2",
        "After an election timeout, increment currentTerm and send RequestVote to all other nodes.",
    )
    ELECTION_TIMER = (
        "§5.2",
        "AppendEntries from the current leader and a granted vote reset the election timer; "
        "other requests do not.",
    )
    RANDOM_TIMEOUT = "§5.2", "Election timeouts are chosen at random."
    WIN_ELECTION = "§5.2", "A candidate with votes from a majority, its own included, becomes leader."
    MAJORITY_VOTES = "§5.2", invariants.leader_has_majority.text
    CANDIDATE_YIELDS = "§5.2", "A candidate that gets AppendEntries in its own term becomes a follower."
    HEARTBEATS = (
        "§5.2",
        "A leader stays in office, and sends every follower a heartbeat before it can time out.",
    )
    REPLICATE = "§5.3, §5.5", "A leader sends its entries to every follower until that follower has them."
    BACK_UP = "§5.3", "After a refused AppendEntries, the leader lowers nextIndex and tries again."
    COMMIT = (
        "§5.3",
        "When a majority has an entry of the leader's term, the leader commits it, answers the client, and "
        "tells the followers.",
    )
    COMMIT_MAJORITY = (
        "§5.3",
        "A leader commits an entry only when a majority has acknowledged it in this term.",
    )
    MATCH_INDEX = (
        "§5.3",
        "matchIndex starts at 0 in each term. A success of that term raises it to prevLogIndex plus the "
        "number of entries of the request that it answers.",
    )
    COMMIT_OWN_TERM = "§5.4.2", invariants.commit_own_term.text
    CLIENT_REPLY = (
        "§5.3, §8",
        "A write is acknowledged only if its entry is committed, and refused only if it never will be.",
    )
    FRESH_READ = (
        "§8",
        (
            "A leader answers from its state only after it has committed an entry of its own term, and "
            "while a majority still follows it. That holds for a read, and for a cas that it refuses."
        ),
    )
    PERSIST_TERM = "Figure 2", "currentTerm is on stable storage before the node replies, or acts as leader."
    PERSIST_VOTE = "Figure 2", "votedFor is on stable storage before the node replies, or acts as leader."
    PERSIST_LOG = "Figure 2", "The log is on stable storage before the node replies."
    ELECTION_SAFETY = "§5.2", invariants.one_leader_a_term.text
    LEADER_APPEND_ONLY = "§5.3", invariants.leader_appends_only.text
    LOG_MATCHING = "§5.3", invariants.log_matching.text
    LEADER_COMPLETENESS = "§5.4", invariants.leader_completeness.text

    def __init__(self, section: str, text: str) -> None:
        self.section, self.text = section, text

    @property
    def title(self) -> str:
        """The rule's short name, such as ``one vote``."""
        return self.name.lower().replace("_", " ")

    def __str__(self) -> str:
        return f"{self.text} (paper {self.section})"


class Broken(RaftKvError):
    """A node broke ``rule``. ``evidence`` has the messages that show it, if they are not simply the last.

    ``check`` is safety, or progress if something failed to happen. ``index`` is the entry concerned, if any.
    ``is_assumed`` means that a safe variation of Raft could have sent the same messages.
    """

    def __init__(
        self,
        rule: Rule,
        text: str,
        evidence: Sequence[Any] = (),
        check: str = "safety",
        *,
        index: int = 0,
        is_assumed: bool = False,
    ) -> None:
        super().__init__(text)
        self.rule, self.evidence, self.check, self.index = rule, evidence, check, index
        self.is_assumed = is_assumed
