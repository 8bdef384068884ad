"""The specification of a leader's matchIndex and nextIndex."""

from collections.abc import Iterator
from functools import partial
from itertools import product
from typing import Any

from raftkv.classroom.spec import RESULT, Seen, Spec, State
from raftkv.classroom.spec.methods import MATCH_INDEX, call_method
from raftkv.classroom.spec.pasts import and_pasts
from raftkv.classroom.spec.states import LONG_RUN, Log, common_prefix, entries_of, log_pairs
from raftkv.raft import Role
from raftkv.raft.log import RaftLog
from raftkv.raft.messages import AppendEntriesReply

NEXT_INDEX, FOLLOWER_LOG = "nextIndex of n2", "terms of n2's log"


def successes() -> Iterator[State]:
    """Yield every successful reply, in or out of order, with or without further entries in flight."""
    for log in ((1, 2), (1, 2, 2), (1, 2, 2, 2), (1, 2, 2, 2, 2), (1, 2, 2, 3)):
        length, term = len(log), log[-1]
        for match, index in product(range(length + 1), range(1, length + 1)):
            for next_index in range(match + 1, length + 2):
                reply = AppendEntriesReply(source=2, target=1, term=term, success=True, index=index)
                facts = {MATCH_INDEX: {2: match}, NEXT_INDEX: next_index}
                arguments = {"match_index": match, "message": reply}
                yield State(log, term, Role.LEADER, vote=1, facts=facts, arguments=arguments)


def judge_match(state: State, seen: Seen) -> None:
    """Require the highest index that the follower has acknowledged.

    ``claim`` names the property to report if the result is wrong: too high, decreased, or not raised enough.
    """
    match, reply = state.arguments.values()
    right, got = max(match, reply.index), seen[RESULT]
    if got > right:
        claim = "match_is_durable"
    elif got < match:
        claim = "match_grows"
    else:
        claim = "answers_count"
    seen.returns(claim, right)


def _rejection(log: Log, follower: Log, previous: int) -> AppendEntriesReply:
    """Return n2's refusal of the prevLogIndex ``previous``, with the hint that raftkv's core would give."""
    theirs = RaftLog(entries_of(follower))
    hint = theirs.last_index_not_above(previous, log[previous - 1])
    return AppendEntriesReply(
        2, 1, log[-1], success=False, index=previous, hint_index=hint, hint_term=theirs.term(hint) or 0
    )


def earlier_rejection(earlier: State, state: State) -> State | None:
    """Return ``earlier`` with a rejection of the same prevLogIndex as in ``state``, or None if impossible.

    The student's object gets this call first, which shows if it wrongly remembers the result. The follower
    then has only its entries from before ``earlier.term``, and must lack the leader's entry at that index.
    """
    previous = state.arguments["message"].index
    follower = tuple(term for term in state.facts[FOLLOWER_LOG] if term < earlier.term)
    if not common_prefix(earlier.log, follower) < previous < len(earlier.log):
        return None
    return earlier._replace(arguments={"message": _rejection(earlier.log, follower, previous)})


def earlier_success(earlier: State, state: State) -> State | None:
    """Return ``earlier`` with a successful reply, or None if there is nothing to acknowledge.

    The student's object gets this call before that of ``state``, which shows if it wrongly remembers the
    result. The reply acknowledges the whole log. Within one term matchIndex never decreases, so there it
    acknowledges at most the matchIndex of ``state``.
    """
    index = len(earlier.log)
    if earlier.term >= state.term:
        index = min(index, state.arguments["match_index"])
    if index == 0:
        return None
    reply = AppendEntriesReply(source=2, target=1, term=earlier.term, success=True, index=index)
    return earlier._replace(arguments={"match_index": 0, "message": reply})


def rejections() -> Iterator[State]:
    """Yield every rejection that a follower with a small log can send, and some after a long conflict.

    Of the followers that can send a rejection, its state has the one that shares most with the leader.
    """
    term = 6
    empty_followers = [((1,), ()), ((1, 2), ())]
    long_conflict = (1,) + (3,) * LONG_RUN, (1,) + (2,) * LONG_RUN
    senders: dict[tuple[Log, AppendEntriesReply], list[Log]] = {}
    for inherited, follower in (*log_pairs(5, (2, 3, 4, 5)), *empty_followers, long_conflict):
        log = (*inherited, term)
        rejected_indexes = range(common_prefix(log, follower) + 1, len(log))
        for previous in rejected_indexes[-5:]:  # of the long conflict, the last few are enough
            senders.setdefault((log, _rejection(log, follower, previous)), []).append(follower)
    for (log, reply), followers in senders.items():
        facts = {NEXT_INDEX: reply.index + 1, FOLLOWER_LOG: max(followers, key=partial(common_prefix, log))}
        yield State(log, term, Role.LEADER, vote=1, facts=facts, arguments={"message": reply})


def judge_backup(state: State, seen: Seen) -> None:
    """Allow any nextIndex that skips what follows the hint and the rejected term, and resends nothing."""
    reply = state.arguments["message"]
    lowest = common_prefix(state.log, state.facts[FOLLOWER_LOG]) + 1
    highest, claim = reply.hint_index + 1, "skips_what_is_missing"
    rejected_term = state.log[reply.index - 1]
    first_of_term = state.log.index(rejected_term) + 1
    if rejected_term > reply.hint_term and first_of_term < highest:  # the follower has none of that term
        highest, claim = first_of_term, "one_question_a_term"
    if seen[RESULT] < lowest:
        claim = "sends_no_more_than_needed"
    seen.returns(claim, *range(lowest, highest + 1))


def _observer(method: str) -> Any:
    """Return an ``observe`` function that sets n2's nextIndex from the state, and then calls ``method``."""

    def observe(code: Any, state: State) -> dict[str, Any]:
        next_index = state.facts[NEXT_INDEX]
        return call_method(
            code, state, method, lambda core: setattr(core.progress[2], "next_index", next_index)
        )

    return observe


SPECS = (
    Spec("match_after", and_pasts(successes, earlier_success), judge_match, _observer("match_after")),
    Spec(
        "backup_next_index",
        and_pasts(rejections, earlier_rejection),
        judge_backup,
        _observer("backup_next_index"),
    ),
)
