"""Majority arithmetic for elections and commitment (paper §5.2 and §5.3, thesis §3.4 and §3.5).

Any two majorities of the same voters have a member in common. All of Raft's safety rests on that.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import Enum


class VoteResult(Enum):
    """The state of an election."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


def majority(voters: Sequence[int]) -> int:
    """Return the size of the smallest majority of ``voters``."""
    return len(voters) // 2 + 1


def acknowledged_by_majority(voters: Sequence[int], acknowledged: Callable[[int], int]) -> int:
    """Return the largest N such that ``acknowledged(voter) >= N`` for a majority of ``voters``.

    Applied to matchIndex, this gives the candidate for commitIndex (paper Figure 2). Applied to heartbeat
    rounds, it gives the latest round that a majority has confirmed (thesis §6.4).
    """
    values = sorted(map(acknowledged, voters), reverse=True)
    return values[majority(voters) - 1]


def vote_result(voters: Sequence[int], votes: Mapping[int, bool]) -> VoteResult:
    """Return the state of an election, given the votes received so far."""
    granted = sum(1 for voter in voters if votes.get(voter) is True)
    refused = sum(1 for voter in voters if votes.get(voter) is False)
    if granted >= majority(voters):
        return VoteResult.WON
    if len(voters) - refused < majority(voters):
        return VoteResult.LOST
    return VoteResult.PENDING


def is_majority(voters: Sequence[int], members: Iterable[int]) -> bool:
    """Return whether ``members`` include a majority of ``voters``."""
    present = frozenset(members)
    return sum(1 for voter in voters if voter in present) >= majority(voters)
