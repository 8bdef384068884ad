"""Groups of check names, by the property that they protect. Each mutant lists the groups that may catch it.

Invariants are checked after every step, so they often fail before the property itself does. For example, a
vote sent before it is durable is reported long before it produces two leaders.
"""


def _rules(*names: str) -> tuple[str, ...]:
    return tuple(f"rule {name}" for name in names)


ANY: tuple[str, ...] = ()
"""For a mutant that was written without a check in mind."""

ELECTION_SAFETY = _rules(
    "one_leader_a_term",
    "leader_has_majority",
    "one_vote_a_term",
    "vote_stays",
    "vote_for_up_to_date_log",
    "pre_vote_changes_nothing",
    "term_grows",
)
SENT_IS_DURABLE = (
    *_rules(
        "sent_term_is_durable",
        "sent_vote_is_durable",
        "acknowledged_is_durable",
        "durable_claims_hold",
        "restart_recovers",
    ),
    "sent before durable",
    "reported before durable",
    "recovered log",
)
LOG_MATCHING = _rules(
    "match_is_durable",
    "log_matching",
    "log_is_ordered",
    "leader_appends_only",
    "leader_uses_own_term",
)
LEADER_COMPLETENESS = _rules("leader_completeness", "vote_for_up_to_date_log")
QUORUM_DURABLE = _rules(
    "committed_is_on_majority",
    "match_is_durable",
    "match_begins_at_zero",
    "match_grows",
    "commit_own_term",
    "applied_is_durable",
)
STATE_MACHINE_SAFETY = (
    *_rules(
        "committed_is_the_same",
        "committed_stays",
        "commit_grows",
        "applied_in_order",
    ),
    "apply ",
    "restored state",
    "AssertionError in Raft.truncate_from",
    "AssertionError in Raft.applied",
    "AssertionError in Machine.apply_command",
    "equal content",
)
MEMBERSHIP = _rules(
    "configuration_follows_log",
    "one_change_at_a_time",
    "changes_one_member",
    "change_waits_for_own_term",
    "notice_is_true",
    "removed_leader_leaves",
    "moving_leader_appends_nothing",
)
SNAPSHOT = (
    *_rules("snapshot_is_committed_prefix", "snapshot_covers_the_gap"),
    "snapshot content",
    "restored state",
    "apply result",
    "equal content",
)
FRESH_READS = (
    *_rules("read_is_fresh"),
    "read state",
    "read round",
    "linearizability",
)
LOST_WRITE = (
    "durability",
    "exactly once",
    "wrong answer",
    "linearizability",
    "apply ",
    "recovered log",
    "needed file",
    "damaged copy",
    "model ",
    *_rules("restart_recovers"),
)
WRONG_STATE = ("linearizability", "model ", "apply result", "restored state", "equal content")
REFUSED_START = ("refused start", "liveness", "needed file")
LIVENESS = ("liveness", "progress", "disruption")
WATCH_ANOMALIES = (
    "reliable",
    "resumable",
    "bookmarkable",
    "converged",
    "unique",
    "ordered",
    "atomic",
    "future",
    "compacted",
    "watch events",
    "watch progress",
    "model watch",
)
"""The anomalies that the watch checker reports, and the simulator's own checks of watches."""

LEASES = ("early", "eternal", "grows", "lost", "revived", "revoke", "split", "stale", "undead", "lease ")
"""The anomalies that the lease checker reports, and the prefix of the step checks of leases."""
