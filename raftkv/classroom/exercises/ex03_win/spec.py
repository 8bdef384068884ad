"""The specification of vote counting."""

from collections.abc import Iterator
from itertools import chain, product
from typing import Any

from raftkv.classroom.spec import RESULT, Seen, Spec, State
from raftkv.classroom.spec.elections import elections, judge_election, judge_majority
from raftkv.classroom.spec.host import TIMEOUT, Host, run_inputs
from raftkv.classroom.spec.methods import act
from raftkv.classroom.spec.states import CURRENT, cluster
from raftkv.raft import Role
from raftkv.raft.messages import RequestVoteReply


def tallies() -> Iterator[State]:
    """Yield candidates with each number of votes, among one to seven voters and with or without learners."""
    for size, learners in product((3, 1, 2, 4, 5, 6, 7), (0, 2)):
        votes = [RequestVoteReply(voter, 1, CURRENT, granted=True) for voter in range(size, 1, -1)]
        for count in range(size // 2 + 1):
            yield State(term=1, configurations=cluster(size, learners), inputs=(TIMEOUT, *votes[:count]))


def ask(code: Any, state: State) -> dict[str, Any]:
    """Call ``has_won`` after the state's votes have arrived."""
    host = Host(code, state)
    for item in state.inputs:
        host.feed(item)
    return {RESULT: act(host.core.has_won), "votes": len(host.core.votes), "role": host.core.role}


def judge_tally(state: State, seen: Seen) -> None:
    """Require a majority, if ``self.votes`` has the votes. An answer may keep a tally of its own instead."""
    won = judge_majority(state, (state.node, *(reply.source for reply in state.inputs[1:])))
    if seen["votes"] == len(state.inputs) and not (won and seen["role"] is Role.LEADER):
        enough = "only_voter_wins" if len(state.voters) == 1 else "majority_is_enough"
        seen.returns(enough if won else "leader_has_majority", won)


def all_elections() -> Iterator[State]:
    """Yield every short election."""
    return chain(elections(rival=False), elections(rival=True), tallies())


SPECS = (
    Spec("has_won", tallies, judge_tally, ask, ("no majority yet", "a majority")),
    Spec("on_vote_reply", all_elections, judge_election, run_inputs),
)
