"""Who gets entries at once, who a moment later, and that nothing else happens to them."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing
from functools import wraps
from typing import ParamSpec

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.lab.sim.loop import SimLoop
from raftkv.raft import Entry, Message
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    ReadIndex,
    TimeoutNow,
)
from raftkv.server.node.thrift import MOST_BYTES, MOST_ENTRIES, RACE_SECONDS, WAIT_SECONDS, Thrift

P = ParamSpec("P")


def append(peer: int, first: int, count: int = 1, *, term: int = 1, size: int = 1) -> AppendEntries:
    entries = tuple(Entry(term, index, 0, bytes(size)) for index in range(first, first + count))
    return AppendEntries(1, peer, term, first - 1, term, entries, first - 1)


def has(peer: int, index: int, *, success: bool = True) -> AppendEntriesReply:
    return AppendEntriesReply(peer, 1, 1, success, index, 0, 0)


def beat(peer: int) -> Heartbeat:
    return Heartbeat(1, peer, 1, 0, 0)


class Leader:
    """Member 1, and what left it."""

    def __init__(self, voters: Sequence[int] = (1, 2, 3), learners: Sequence[int] = ()) -> None:
        self.sent: list[Message] = []
        self.voters = voters
        self.thrift = Thrift(self.sent.append, lambda: self.voters)
        self._peers = [peer for peer in (*voters, *learners) if peer != 1]
        self.last = 0

    def put(self) -> list[int]:
        """Send one more entry to all; return for whom something left."""
        self.last += 1
        self.sent.clear()
        for peer in self._peers:
            self.thrift.send(append(peer, self.last))
        return sorted({message.target for message in self.sent})

    async def race(self, *order: int) -> None:
        """After a pause let an entry go to all, and some acknowledge that."""
        self.thrift.flush()
        await asyncio.sleep(1.01 * RACE_SECONDS)
        assert self.put() == sorted(self._peers)
        for peer in order:
            self.thrift.heard(has(peer, self.last))


def in_simulated_time(test: Callable[P, Awaitable[None]]) -> Callable[P, None]:
    @wraps(test)
    def run(*given: P.args, **named: P.kwargs) -> None:
        with closing(SimLoop()) as loop:
            loop.run_until_complete(test(*given, **named))

    return run


@pytest.mark.parametrize(
    ("voters", "learners", "order", "at_once"),
    [
        ((1, 2, 3), (), (3, 2), [3]),
        ((1, 2, 3), (), (), [2, 3]),
        ((1, 2, 3), (4,), (4, 2, 3), [2]),
        ((1, 2), (), (2,), [2]),
        ((2, 3, 4), (), (4, 2, 3), [2, 4]),
        ((1, 2, 3, 4), (), (4, 2, 3), [2, 4]),
        ((1, 2, 3, 4, 5), (), (5, 5, 3, 2), [3, 5]),
        ((1, 2, 3, 4, 5), (), (5,), [2, 3, 4, 5]),
    ],
)
@in_simulated_time
async def test_the_first_that_make_a_majority_get_entries_at_once(
    voters: Sequence[int], learners: Sequence[int], order: Sequence[int], at_once: list[int]
) -> None:
    leader = Leader(voters, learners)
    await leader.race(*order)
    assert leader.put() == at_once


@in_simulated_time
async def test_a_spare_follower_gets_what_came_in_a_moment_as_one_batch() -> None:
    leader = Leader()
    await leader.race(2, 3)
    for _ in range(3):
        assert leader.put() == [2]
        leader.sent.clear()
        await asyncio.sleep(0.35 * WAIT_SECONDS)
    assert leader.sent == [append(3, 2, 3)._replace(commit=3)]
    assert leader.put() == [2]


@pytest.mark.parametrize(
    ("voters", "order", "at_once"),
    [((1, 2, 3), (3,), [3]), ((1, 2, 3, 4), (2, 4, 3), [2, 4])],
    ids=["the quick one fell silent", "a learner was promoted"],
)
@in_simulated_time
async def test_one_put_waits_where_the_quick_ones_are_not_enough(
    voters: Sequence[int], order: Sequence[int], at_once: list[int]
) -> None:
    leader = Leader(learners=(4,))
    await leader.race(2, 3)
    leader.voters = voters
    assert leader.put() == [2]
    await asyncio.sleep(1.01 * WAIT_SECONDS)
    assert leader.sent == [append(peer, 2) for peer in (2, 3, 4)]
    assert leader.put() == [2, 3, 4]
    for peer in order:
        leader.thrift.heard(has(peer, leader.last))
    assert leader.put() == at_once


@in_simulated_time
async def test_a_follower_that_catches_up_does_not_win_with_old_entries() -> None:
    leader = Leader()
    leader.last = 9
    leader.thrift.send(append(3, 4)._replace(commit=9))
    leader.thrift.heard(has(3, 4))
    assert leader.put() == [2, 3]


@in_simulated_time
async def test_neither_an_older_entry_nor_a_refusal_wins_a_race() -> None:
    leader = Leader()
    await leader.race(2, 3)
    await leader.race()
    leader.thrift.heard(has(2, leader.last - 1))
    leader.thrift.heard(has(2, leader.last, success=False))
    assert leader.put() == [2, 3]


@pytest.mark.parametrize("wish", [ForwardProposals(3, 1, 1, (b"x",)), ReadIndex(3, 1, 1, (7,))])
@in_simulated_time
async def test_a_follower_with_clients_does_not_wait_until_they_are_long_gone(wish: Message) -> None:
    leader = Leader()
    await leader.race(2, 3)
    assert leader.put() == [2]
    leader.thrift.heard(wish)
    assert leader.sent[-1] == append(3, 2)
    assert leader.put() == [2, 3]
    await leader.race(2, 3)
    assert leader.put() == [2, 3]
    await leader.race(2, 3)
    assert leader.put() == [2]


@pytest.mark.parametrize(
    "message",
    [
        beat(3),
        TimeoutNow(1, 3, 1),
        append(3, 3, 0),
        append(3, 3, MOST_ENTRIES),
        append(3, 3, size=MOST_BYTES),
    ],
    ids=["heartbeat", "transfer", "commit", "many", "large"],
)
@in_simulated_time
async def test_what_does_not_wait_takes_along_what_did(message: Message) -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.thrift.send(message)
    assert leader.sent == [append(2, 2), append(3, 2), message]


@in_simulated_time
async def test_a_batch_that_is_full_leaves() -> None:
    leader = Leader()
    await leader.race(2, 3)
    assert [leader.put() for _ in range(MOST_ENTRIES)] == [[2]] * (MOST_ENTRIES - 1) + [[2, 3]]


@pytest.mark.parametrize("other", [append(3, 3, term=2), append(3, 2), append(3, 4)])
@in_simulated_time
async def test_only_entries_of_one_term_that_follow_each_other_are_joined(other: AppendEntries) -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.thrift.send(other)
    leader.thrift.flush()
    assert leader.sent == [append(2, 2), append(3, 2), other]


def said(messages: Iterable[Message], peer: int) -> list[object]:
    """Return what ``peer`` is told, however entries are put into messages."""
    told: list[object] = []
    for message in messages:
        if message.target != peer:
            continue
        if isinstance(message, AppendEntries) and message.entries:
            assert [entry.index for entry in message.entries] == [
                message.prev_index + 1 + place for place in range(len(message.entries))
            ]
            told += [(message.term, entry) for entry in message.entries]
        else:
            told.append(message)
    return told


PEERS, INDEXES = st.integers(2, 4), st.integers(1, 4)
STEPS = st.one_of(
    st.builds(append, PEERS, INDEXES, st.integers(0, 2), term=st.integers(1, 2)),
    st.builds(beat, PEERS),
    st.builds(has, PEERS, INDEXES),
    st.builds(ReadIndex, PEERS, st.just(1), st.just(1), st.just(())),
    st.floats(0, WAIT_SECONDS),
)


@given(st.lists(STEPS, min_size=10, max_size=60))
@in_simulated_time
async def test_each_peer_gets_all_in_its_order_and_soon(steps: list[Message | float]) -> None:
    leader, now = Leader(learners=(4,)), asyncio.get_running_loop().time
    await leader.race(2)
    wanted = [(now(), message) for message in leader.sent]
    for step in (*steps, 1.01 * WAIT_SECONDS):
        if isinstance(step, float):
            await asyncio.sleep(step)
        elif step.source == 1:
            wanted.append((now(), step))
            leader.thrift.send(step)
        else:
            leader.thrift.heard(step)
        for peer in (2, 3, 4):
            got = said(leader.sent, peer)
            due = said([message for at, message in wanted if now() - at > 1.001 * WAIT_SECONDS], peer)
            assert got == said([message for _, message in wanted], peer)[: len(got)]
            assert len(got) >= len(due)
