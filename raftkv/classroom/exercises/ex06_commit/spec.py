"""The specification of the leader's commit rule."""

from collections.abc import Iterator
from itertools import combinations_with_replacement, product

from raftkv.classroom.spec import RESULT, Seen, Spec, State
from raftkv.classroom.spec.methods import DURABLE_INDEX, MATCH_INDEX
from raftkv.classroom.spec.pasts import and_pasts
from raftkv.classroom.spec.replication import judge_commit
from raftkv.classroom.spec.states import (
    LONG_RUN,
    Log,
    cluster,
    common_prefix,
    leader_states,
    leaders_of_changing_clusters,
)
from raftkv.raft import Role


def replicas() -> Iterator[State]:
    """Yield every small leader with every matchIndex of its voters.

    Any commitIndex may meet any matchIndex, because a new voter joins with an empty log.

    A log is the tuple of its entries' terms. ``durable`` is the last index on the leader's disk, and
    ``matches`` has the matchIndex of n2, n3 and so on.
    """
    sized_leaders = [  # the larger the cluster, the shorter the logs
        *product((3, 1, 2), leader_states(length=4, term=4)),
        *product((4, 5), leader_states(length=3, term=3)),
        *product((6, 7), leader_states(length=2, term=2)),
    ]
    nothing_committed = [(size, state) for size, state in sized_leaders if state.commit == 1]
    something_committed = [(size, state) for size, state in sized_leaders if state.commit > 1]
    for number, (size, state) in enumerate(nothing_committed + something_committed):
        last = len(state.log)
        lowest_durable = max(state.log.index(state.term), last - 2)  # up to two own entries await an fsync
        rotation = number % size  # so that the list is not always sorted
        for durable in range(last, lowest_durable - 1, -1):
            for ascending in combinations_with_replacement(range(last + 1), size - 1):
                matches = ascending[rotation:] + ascending[:rotation]
                facts = {DURABLE_INDEX: durable, MATCH_INDEX: dict(enumerate(matches, start=2))}
                arguments = {"match_indexes": [durable, *matches]}
                yield state._replace(configurations=cluster(size), facts=facts, arguments=arguments)
    for node, stored in product((2, 3), product((1, 2), repeat=3)):  # the leader is not always the first
        peers = {peer: index for peer, index in enumerate(stored, start=1) if peer != node}
        facts = {DURABLE_INDEX: stored[node - 1], MATCH_INDEX: peers}
        leader = State(log=(1, 2), term=2, role=Role.LEADER, vote=node, node=node)
        yield leader._replace(facts=facts, arguments={"match_indexes": list(stored)})


def leaders() -> Iterator[State]:
    """Yield the states of ``replicas``, then leaders of a changed cluster or a long log.

    A log is the tuple of its entries' terms. ``earlier`` is a state in which the same object was called
    before, which shows if it wrongly remembers something.
    """
    yield from replicas()
    for state in leaders_of_changing_clusters():
        for count in range(len(state.voters) + 1):  # so many voters have the last entry; the others lack it
            stored = dict.fromkeys(state.voters[:count], len(state.log))
            stored |= dict.fromkeys(state.voters[count:], len(state.log) - 1)
            peers = {voter: index for voter, index in stored.items() if voter != state.node}
            facts = {DURABLE_INDEX: stored.get(state.node, len(state.log)), MATCH_INDEX: peers}
            commit = min(state.commit, len(state.log) - 1)
            yield state._replace(commit=commit, facts=facts, arguments={"match_indexes": [*stored.values()]})
    # Figure 8: in an earlier call, a majority stored entry 3, of term 2. Since then it was overwritten, and
    # index 3 now has an entry of the leader's term. An answer that remembers the old term fails.
    earlier = State(
        log=(1, 2, 2, 4), term=4, role=Role.LEADER, vote=1, arguments={"match_indexes": [4, 3, 0]}
    )
    for log in ((1, 3, 6), (1, 3, 6, 6)):  # the second is as long as the log was
        yield _leader_with_one_follower(log, match_index=3)._replace(earlier=earlier)
    for long_log in ((1, *[2] * LONG_RUN, 3), (1, *[3] * LONG_RUN)):
        for match_index in (2, len(long_log) // 2, len(long_log)):
            yield _leader_with_one_follower(long_log, match_index)


def _leader_with_one_follower(log: Log, match_index: int) -> State:
    """Return n1 as the leader of its last entry's term. n2 has acknowledged ``match_index``, n3 nothing."""
    facts = {MATCH_INDEX: {2: match_index, 3: 0}}
    arguments = {"match_indexes": [len(log), match_index, 0]}
    return State(log, term=log[-1], role=Role.LEADER, vote=1, facts=facts, arguments=arguments)


def all_store_the_committed(earlier: State, state: State) -> State:
    """Let every voter store what is committed in the later state."""
    stored = min(state.commit, common_prefix(earlier.log, state.log))
    return earlier._replace(commit=1, arguments={"match_indexes": [stored] * len(earlier.voters)})


def judge_replicas(state: State, seen: Seen) -> None:
    """Require the last rule for leaders in Figure 2, with the highest N."""
    stored = dict(zip(state.voters, state.arguments["match_indexes"], strict=True))
    seen.returns(*judge_commit(state, stored, seen[RESULT]))


SPECS = (Spec("committed_up_to", and_pasts(leaders, all_store_the_committed), judge_replicas),)
