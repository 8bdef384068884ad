"""The specifications of the AppendEntries receiver and of the commit rule, which several exercises share."""

from collections.abc import Iterator, Mapping, Sequence

from raftkv.classroom.spec import Seen, State
from raftkv.classroom.spec.elections import judge_majority
from raftkv.classroom.spec.states import Log, common_prefix, entries_of, log_pairs, term_at
from raftkv.raft import Entry
from raftkv.raft.messages import AppendEntries


def append_requests(length: int, terms: Sequence[int]) -> Iterator[tuple[Log, Log, AppendEntries]]:
    """Yield the log of leader n2, the log of follower n1, and each AppendEntries between them."""
    for leader, follower in log_pairs(length, terms):
        entries = entries_of(leader)
        for previous in range(1, len(leader) + 1):
            for last in range(previous, len(leader) + 1):
                request = AppendEntries(
                    source=2,
                    target=1,
                    term=terms[-1] + 1,
                    prev_index=previous,
                    prev_term=leader[previous - 1],
                    entries=entries[previous:last],
                    commit=1,
                )
                yield leader, follower, request


def judge_previous(log: Log, index: int, term: int) -> tuple[str, bool]:
    """Return the property that decides the consistency check, and its result."""
    if index > len(log):
        return "refuses_a_gap", False
    return ("takes_new_entries", True) if term_at(log, index) == term else ("compares_terms", False)


def possibly_shared(log: Log, prev_index: int, prev_term: int) -> int:
    """Return how many entries before prevLogIndex the leader may have too, judging by their terms."""
    return sum(term <= prev_term for term in log[: max(0, prev_index - 1)])


def judge_rejection(log: Log, prev_index: int, prev_term: int, seen: Seen) -> None:
    """Allow a rejection to delete the entries that the leader cannot have, and no others."""
    lengths = range(len(log), possibly_shared(log, prev_index, prev_term) - 1, -1)
    seen.expect("refusal_keeps_earlier", "the log", *(log[:length] for length in lengths))


def judge_merge(log: Log, entries: Sequence[Entry], seen: Seen) -> None:
    """Require that only a conflict deletes entries, and that the log has all of ``entries`` afterwards.

    ``log`` has the follower's terms before the call. Each case names the property to report if it fails.
    """
    # The terms of the leader's log, up to the last entry that it sent.
    leader_log = (*log[: entries[0].index - 1], *(entry.term for entry in entries)) if entries else ()
    shared = common_prefix(log, leader_log)
    if shared == len(leader_log):  # the follower has them all
        seen.expect("late_message_keeps_newer", "the log", log)
    elif shared < len(log):  # its next entry conflicts
        claim = "later_term_goes_too" if log[shared] > leader_log[shared] else "conflict_goes"
        seen.expect(claim, "the log", leader_log)
    else:
        claim = "half_known" if entries[0].index <= shared else "takes_new_entries"
        seen.expect(claim, "the log", leader_log)


def judge_commit(state: State, stored: Mapping[int, int], got: int) -> tuple[str, int]:
    """Return (property to report if ``got`` is wrong, the leader's right commitIndex).

    ``got`` is the commitIndex that the answer computed, and ``stored`` the last index on each voter's disk.
    """
    on_majority = [
        index
        for index in range(1, len(state.log) + 1)
        if judge_majority(state, (voter for voter in stored if stored[voter] >= index))
    ]
    right = max([state.commit, *(index for index in on_majority if state.log[index - 1] == state.term)])
    if got < state.commit:
        return "commit_grows", right
    if got > right:
        return "commit_own_term" if got in on_majority else "committed_is_on_majority", right
    if got > state.commit:  # it has advanced, but perhaps not far enough
        return "as_far_as_possible", right
    # It has not advanced. Name the case that it may have overlooked.
    newly_committed_terms = state.log[state.commit : right]
    if newly_committed_terms and newly_committed_terms[0] != state.term:
        return "earlier_come_along", right
    return "newer_ones_may_wait" if right < len(state.log) else "majority_commits", right
