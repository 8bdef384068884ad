"""The purposes of the sequences' steps, as reports name them. The sections are those of the Raft paper."""

from collections.abc import Awaitable, Callable
from enum import Enum


class Purpose(Enum):
    """The ``title`` of a step, and what it ``tests``."""

    SWAP_LEADERS = "two leaders in a row", "that a longer log of an older term loses (§5.3, §5.4.1)"
    LEAVE_BEHIND = "missed write", "that a node without a committed entry cannot lead (§5.4.1)"
    HIDE_COMMIT = "unannounced commit", "that a commit which only its leader knows of survives (§5.4)"
    IDLE_LEADER = "idle leader", "that a deposed leader does not answer from its own state (§8)"
    STALE_CANDIDATE = "stale candidate", "that voters refuse a less up-to-date log (§5.4.1)"
    RESTART_VOTERS = "restart after a write", "that the log is saved before a reply (Figure 2)"
    FALL_BEHIND = "long absence", "that a node which is far behind catches up (§5.3, §7)"
    REPEAT_MESSAGES = "repeated messages", "that a message which arrives twice does no harm (§5.5, §8)"
    STALL_NEW_LEADER = (
        "stalled new leader",
        "that old votes do not count (§5.1), and that a new leader commits before it answers (§8)",
    )
    FIGURE_8 = "Figure 8", "when a leader may commit an entry of an earlier term (§5.4.2)"
    RIVALS = "rival candidates", "that a node votes once in a term (§5.2)"
    RIVALS_AND_RESTART = "restart between two candidates", "that a vote is saved before the reply (Figure 2)"
    CHANGE_SIDES = "restart between two majorities", "that a node remembers what it has acknowledged"
    LATE_ANSWERS = "restart with late answers", "that a restarted node keeps what its answers promised"
    LATE_MESSAGES = "restart with late messages", "that older messages do not mislead a restarted node"
    OUTDATED_ANSWERS = "restart with outdated answers", "that an old answer does not count for a new request"
    RESTART_ALL = "restart of all nodes", "that a write is saved before it is acknowledged"

    def __init__(self, title: str, tests: str) -> None:
        self.title, self.tests = title, tests


Step = tuple[Purpose, Callable[[], Awaitable[None]]]
"""A step. It raises ``NotApplicable`` if its faults were not chosen."""
