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
                place = previous, leader[previous - 1]
                yield leader, follower, AppendEntries(2, 1, terms[-1] + 1, *place, entries[previous:last], 1)


def judge_previous(log: Log, index: int, term: int) -> tuple[str, bool]:
    """Return the property that decides the consistency check, and its result."""
    if index > len(log):
        return "refuses_a_gap", False
    return ("takes_new_entries", True) if term_at(log, index) == term else ("compares_terms", False)


def judge_merge(log: Log, entries: Sequence[Entry], seen: Seen) -> None:
    """Require that only a conflict deletes entries, and that the log has all of ``entries`` afterwards."""
    sent = (*log[: entries[0].index - 1], *(entry.term for entry in entries)) if entries else ()
    same = common_prefix(log, sent)
    if same == len(sent):
        seen.expect("late_message_keeps_newer", "the log", log)
    elif same < len(log):
        seen.expect("later_term_goes_too" if log[same] > sent[same] else "conflict_goes", "the log", sent)
    else:
        seen.expect("half_known" if entries[0].index <= same else "takes_new_entries", "the log", sent)


def judge_commit(state: State, stored: Mapping[int, int], got: int) -> tuple[str, int]:
    """Return the property that ``got`` is closest to violating, and the leader's right commitIndex.

    ``stored`` is the last index on each voter's disk.
    """
    held = [
        index
        for index in range(1, len(state.log) + 1)
        if judge_majority(state, (voter for voter in stored if stored[voter] >= index))
    ]
    right = max([state.commit, *(index for index in held if state.log[index - 1] == state.term)])
    if got < state.commit:
        return "commit_grows", right
    if got > right:
        return "commit_own_term" if got in held else "committed_is_on_majority", right
    if got > state.commit:
        return "as_far_as_possible", right
    if state.log[state.commit : right][:1] not in ((), (state.term,)):
        return "earlier_come_along", right
    return "newer_ones_may_wait" if right < len(state.log) else "majority_commits", right
