"""The specification of the three steps of ReadIndex."""

# ruff: noqa: FBT003 (allowed results and the fields of messages are positional)

from collections.abc import Iterator
from contextlib import suppress
from itertools import product
from typing import Any

from raftkv.classroom.exercises.ex08_reads.rounds import Round
from raftkv.classroom.spec import RESULT, Mismatch, Seen, Spec, State
from raftkv.classroom.spec.methods import DURABLE_INDEX, act, arrive
from raftkv.classroom.spec.pasts import and_pasts
from raftkv.classroom.spec.states import cluster, followers, leader_states, leaders_of_changing_clusters

ANSWERED, ROUND = "latest round that each peer has answered", "latest round that was sent"

AWAITED_ROUND = 2
"""The round that ``is_confirmed`` is asked about."""


def leaders() -> Iterator[State]:
    """Yield every small leader, whose own disk may be behind its commitIndex, and then sole voters."""
    for state in leader_states(5, 4):
        yield state
        yield state._replace(facts={DURABLE_INDEX: state.log.index(state.term)})
    for state in leader_states(4, 4):
        # A sole voter commits an entry of its term as soon as that is on its disk.
        durable = max(state.commit, state.log.index(state.term))
        yield state._replace(configurations=cluster(1), facts={DURABLE_INDEX: durable})


def judge_may_read(state: State, seen: Seen) -> None:
    """Require reads once an entry of the leader's term is committed, and none while they could be stale.

    In between, commitIndex covers exactly the entries of earlier terms, and either result passes.
    """
    inherited = state.log.index(state.term)
    if state.commit > inherited:
        seen.returns("serves_reads", True)
    elif state.commit < inherited:
        seen.returns("own_term_first", False)


def readers() -> Iterator[State]:
    """Yield the leaders that may read, at their first round of reads and at later ones."""
    for state, earlier_calls in product(leader_states(4, 3), range(3)):
        if state.commit > state.log.index(state.term):
            yield state._replace(facts={"earlier calls": earlier_calls})


def if_it_may_read(earlier: State, _: State) -> State | None:
    """Begin a round only where the leader has committed an entry of its term."""
    return earlier if earlier.commit > earlier.log.index(earlier.term) else None


def _ask_may_read(core: Any) -> None:
    """Call ``may_read``, as the core does before it begins a round."""
    with suppress(NotImplementedError):  # the methods may be written in any order
        core.may_read()


def _start_round(core: Any) -> Any:
    """Begin a round with the student's methods, which may keep notes for ``is_confirmed``."""
    _ask_may_read(core)
    with suppress(NotImplementedError):
        return core.begin_round()
    return Round(core.send_round(), core.commit_index)


def begin(code: Any, state: State) -> dict[str, Any]:
    """Call ``begin_round``, and note the heartbeat rounds that it sends."""
    core = arrive(code, state, "begin_round", _ask_may_read)
    for _ in range(state.facts["earlier calls"]):
        _start_round(core)
    _ask_may_read(core)
    before = core.reads.round
    number, index = act(core.begin_round)
    return {"number": number, "the read index": index, "before": before, "after": core.reads.round}


def judge_round(state: State, seen: Seen) -> None:
    """Require a round that is sent by this call, and commitIndex as the read index.

    ``before`` and ``after`` are the numbers of the core's latest heartbeat round around the call, and
    ``number`` is the one that the call returned.
    """
    if not seen["before"] < seen["number"] <= seen["after"]:
        sent = f"it sends round {seen['after']}" if seen["after"] > seen["before"] else "it sends no round"
        expected = "begin_round sends a new round of heartbeats and returns its number"
        raise Mismatch("fresh_round", RESULT, expected, f"{sent}, and returns {seen['number']}")
    if seen["the read index"] != state.commit:
        claim = "committed_is_enough" if seen["the read index"] > state.commit else "read_is_fresh"
        expected = f"the read index is commitIndex, {state.commit}"
        raise Mismatch(claim, RESULT, expected, f"the read index is {seen['the read index']}")


def answers() -> Iterator[State]:
    """Yield leaders of every small configuration, whose peers have answered older, equal or newer rounds."""
    for leader in leaders_of_changing_clusters():
        # A round begins only after an entry of the leader's term is committed.
        state = leader._replace(commit=max(leader.commit, leader.log.index(leader.term) + 1))
        peers = followers(state)
        older, newer = AWAITED_ROUND - 1, AWAITED_ROUND + 1
        # Large clusters leave out the newer round, which limits the number of states.
        choices = (older, AWAITED_ROUND, newer) if len(peers) < 4 else (older, AWAITED_ROUND)
        for rounds in product(choices, repeat=len(peers)):
            facts = {ROUND: max((AWAITED_ROUND, *rounds)), ANSWERED: dict(zip(peers, rounds, strict=True))}
            yield state._replace(facts=facts, arguments={"round_": Round(AWAITED_ROUND, state.commit)})


def first_round(earlier: State, state: State) -> State | None:
    """Ask about a round that no peer has answered yet."""
    return if_it_may_read(earlier._replace(arguments={"round_": Round(1, earlier.commit)}), state)


def confirm(code: Any, state: State) -> dict[str, Any]:
    """Begin the awaited round, and call ``is_confirmed`` after the state's replies."""
    core = arrive(code, state, "is_confirmed", _start_round)
    core.reads.round = AWAITED_ROUND - 1
    round_ = _start_round(core)
    extra = round_.number - AWAITED_ROUND  # an answer may send several rounds at once
    core.reads.round = max(core.reads.round, state.facts[ROUND] + extra)
    for peer, number in state.facts[ANSWERED].items():
        core.progress[peer].confirmed_round = number + extra
    return {RESULT: act(core.is_confirmed, round_)}


def judge_confirmed(state: State, seen: Seen) -> None:
    """Require a majority of the voters. With exactly half, either result passes where that is safe.

    A server confirms if it has answered the awaited heartbeat round or a later one. Half of the voters
    overlap every majority of them, but while a change is uncommitted, the previous voters can elect a leader
    too. ``claim`` names the property to report if the result is wrong.
    """
    rounds = {state.node: state.facts[ROUND], **state.facts[ANSWERED]}
    confirming = {member for member, number in rounds.items() if number >= AWAITED_ROUND}
    count, size = len(confirming.intersection(state.voters)), len(state.voters)
    if 2 * count > size:
        if max(rounds.values()) > AWAITED_ROUND:
            claim = "later_round_counts"
        elif count < size:
            claim = "leader_counts_itself"
        elif size == 1:
            claim = "lone_member"
        else:
            claim = "serves_reads"
        seen.returns(claim, True)
    elif 2 * count < size:
        if confirming.difference(state.voters):
            claim = "only_voters_confirm"
        elif count < 2:
            claim = "deposed_leader"
        else:
            claim = "majority_answers"
        seen.returns(claim, False)
    elif state.configurations[-1][0] > state.commit:
        previous_voters = set(state.configurations[-2][1].voters)
        if 2 * len(previous_voters - confirming) > len(previous_voters):
            seen.returns("deposed_leader", False)


SPECS = (
    Spec("may_read", and_pasts(leaders), judge_may_read, meaning=("reads wait", "reads may start")),
    Spec("begin_round", and_pasts(readers, if_it_may_read), judge_round, begin),
    Spec(
        "is_confirmed",
        and_pasts(answers, first_round),
        judge_confirmed,
        confirm,
        ("the reads wait", "the reads are served"),
    ),
)
