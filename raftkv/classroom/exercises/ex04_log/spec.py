"""The specification of the consistency check and of merging entries."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import product
from typing import Any

from raftkv.classroom.spec import Seen, Spec, State
from raftkv.classroom.spec.methods import call_method
from raftkv.classroom.spec.pasts import and_pasts, pasts
from raftkv.classroom.spec.replication import (
    append_requests,
    judge_merge,
    judge_previous,
    judge_rejection,
    possibly_shared,
)
from raftkv.classroom.spec.states import LONG_LOGS, Log, common_prefix, entries_of, logs, term_at
from raftkv.raft import Entry
from raftkv.raft.messages import AppendEntries


def positions() -> Iterator[State]:
    """Yield every small log with every prevLogIndex and prevLogTerm.

    A log is the tuple of its entries' terms. Each state comes with the lowest and the highest commitIndex
    that it can have.
    """
    for log in (*logs(4, (1, 2, 3)), (), *LONG_LOGS):
        indexes = sorted({1, 2, 3, len(log) or 1, len(log) + 1, len(log) + 2})
        terms = sorted({1, 2, 3, 4, *log})
        current_term = max((3, *log)) + 1  # an entry of the leader's own term could not conflict
        for index, term in ((0, 0), *product(indexes, terms)):
            if index == 1 and term != 1:
                continue  # the first entry has term 1 in every log
            if term in log[index:] and term != log[index - 1]:
                continue  # logs with entries of one term agree up to the first of them
            lowest_commit = min(1, len(log))
            highest_commit = possibly_shared(log, index, term)  # the leader has every committed entry
            for commit in sorted({lowest_commit, highest_commit}):
                arguments = {"prev_index": index, "prev_term": term}
                yield State(log, current_term, commit=commit, arguments=arguments)


def judge_position(state: State, seen: Seen) -> None:
    """Require the receiver's rule 2 of Figure 2, and that no entry is deleted which may be the leader's."""
    prev_index, prev_term = state.arguments.values()
    claim, matches = judge_previous(state.log, prev_index, prev_term)
    seen.returns(claim, matches)
    if matches:
        seen.expect("late_message_keeps_newer", "the log", state.log)
    else:
        judge_rejection(state.log, prev_index, prev_term, seen)


def _passing_requests(length: int) -> Iterator[tuple[Log, AppendEntries, int]]:
    """Yield a follower's log, a request that matches it, and how many entries it shares with the leader."""
    for leader_log, log, request in append_requests(length, (2, 3, 4)):
        shared = common_prefix(leader_log, log)
        is_small = len(leader_log) + len(log) < 9  # this limits the number of states
        if request.prev_index <= shared and is_small:
            yield log, request, shared


def merges() -> list[State]:
    """Return the states for ``merge_entries``.

    Those in which a later term must go come last, so that only an answer which handles all other conflicts is
    blamed for that rule.
    """
    return sorted(_merges(), key=_replaces_later_term)


def _replaces_later_term(state: State) -> bool:
    held = [
        (state.log[one.index - 1], one.term)
        for one in state.arguments["entries"]
        if one.index <= len(state.log)
    ]
    return next((own > leaders for own, leaders in held if own != leaders), False)


def _merges() -> Iterator[State]:
    """Yield every request that passes the consistency check, with the lowest and highest commitIndex.

    A log is the tuple of its entries' terms. ``shared`` is how many entries the follower shares with the
    leader, and so the highest commitIndex that it can have.
    """
    for log, request, shared in _passing_requests(length=5):
        if shared > 0:
            yield State(log, request.term, commit=1, arguments={"entries": request.entries})
    for log, request, shared in _passing_requests(length=4):
        if shared > 1:
            yield State(log, request.term, commit=shared, arguments={"entries": request.entries})
    # The entries start at index 1, and nothing is committed.
    for log in ((), (1,), (1, 2)):
        yield State(log, term=3, commit=0, arguments={"entries": entries_of((1, 3))})
    prefix = (1,) + (2,) * 63
    batch = entries_of((*prefix, 4))[1:]  # 64 entries
    for log in ((1,), (*prefix, 3, 3)):  # a long batch that is all new, or conflicts only at its end
        yield State(log, term=4, arguments={"entries": batch})


def own_entries(earlier: State, _: State) -> State:
    """Send a follower the entries that it has."""
    return earlier._replace(arguments={"entries": entries_of(earlier.log)[1:]})


def same_index(earlier: State, state: State) -> State:
    """Ask for the same index, with a term that no entry conflicts with, so that none is deleted."""
    index = state.arguments["prev_index"]
    term = term_at(earlier.log, index) if index <= len(earlier.log) else earlier.term
    return earlier._replace(arguments={"prev_index": index, "prev_term": term})


@lru_cache(maxsize=1)
def _checking_first(code: Any) -> type:
    """Return a subclass in which the consistency check precedes every merge, as it does in a cluster."""

    def check_and_merge(core: Any, entries: Sequence[Entry]) -> None:
        prev_index = entries[0].index - 1 if entries else core.commit_index
        with suppress(NotImplementedError):  # the methods may be written in any order
            core.check_previous(prev_index, core.log.term(prev_index))
        code.merge_entries(core, entries)

    return type(code.__name__, (code,), {"merge_entries": check_and_merge})


def _observer(method: str) -> Any:
    """Return an ``observe`` function that calls ``method``."""
    return lambda code, state: call_method(_checking_first(code), state, method)


def judge_entries(state: State, seen: Seen) -> None:
    """Require the receiver's rules 3 and 4 of Figure 2."""
    judge_merge(state.log, state.arguments["entries"], seen)


SPECS = (
    Spec("check_previous", positions, judge_position, meaning=("rejected", "accepted")),
    Spec("merge_entries", and_pasts(merges, own_entries), judge_entries, _observer("merge_entries")),
    # These come last, because it is ``merge_entries`` that changes the log.
    Spec(
        "check_previous",
        lambda: pasts(positions(), same_index),
        judge_position,
        _observer("check_previous"),
        meaning=("rejected", "accepted"),
    ),
)
