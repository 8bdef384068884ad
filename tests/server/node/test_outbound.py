"""The outbound delays: which messages wait, for how long, and that no entry is lost or reordered."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import closing
from functools import wraps

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.lab.sim.world.loop import SimLoop
from raftkv.raft import Entry, Message
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    ReadIndex,
    TimeoutNow,
)
from raftkv.server.node.outbound import (
    COMMIT_DELAY_SECONDS,
    ENTRIES_DELAY_SECONDS,
    FULL_BATCH_BYTES,
    FULL_BATCH_ENTRIES,
    RACE_SECONDS,
    Outbound,
)

pytestmark = pytest.mark.quick


def append(peer: int, first: int, count: int = 1, *, term: int = 1, size: int = 1) -> AppendEntries:
    entries = tuple(Entry(term, index, 0, bytes(size)) for index in range(first, first + count))
    return AppendEntries(1, peer, term, first - 1, term, entries, first - 1)


def commit_update(peer: int, commit: int) -> AppendEntries:
    return AppendEntries(1, peer, 1, commit, 1, (), commit)


def ack(peer: int, index: int, *, success: bool = True) -> AppendEntriesReply:
    return AppendEntriesReply(peer, 1, 1, success, index, 0, 0)


def heartbeat(peer: int) -> Heartbeat:
    return Heartbeat(1, peer, 1, 0, 0)


class Leader:
    """The outbound side of member 1, and the messages that it has sent."""

    def __init__(self, voters: Sequence[int] = (1, 2, 3), learners: Sequence[int] = ()) -> None:
        self.sent: list[Message] = []
        self.voters = voters
        self.outbound = Outbound(asyncio.get_running_loop(), self.sent.extend, lambda: self.voters)
        self._peers = [peer for peer in (*voters, *learners) if peer != 1]
        self.last = 0

    def send(self, *messages: Message) -> None:
        self.outbound.send(messages)

    def put(self) -> list[int]:
        """Send one more entry to all peers; return those to which something was sent immediately."""
        self.last += 1
        self.sent.clear()
        for peer in self._peers:
            self.send(append(peer, self.last))
        return sorted({message.target for message in self.sent})

    async def race(self, *order: int) -> None:
        """Start a new race, which the peers in ``order`` acknowledge in that order."""
        self.outbound.stop()
        await asyncio.sleep(1.01 * RACE_SECONDS)
        assert self.put() == sorted(self._peers)
        for peer in order:
            self.outbound.received(ack(peer, self.last))


def in_simulated_time[**P](test: Callable[P, Awaitable[None]]) -> Callable[P, None]:
    @wraps(test)
    def run(*given: P.args, **named: P.kwargs) -> None:
        with closing(SimLoop()) as loop:
            loop.run_until_complete(test(*given, **named))

    return run


@pytest.mark.parametrize(
    ("voters", "learners", "order", "immediate"),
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
async def test_fastest_majority_gets_entries_immediately(
    voters: Sequence[int], learners: Sequence[int], order: Sequence[int], immediate: list[int]
) -> None:
    leader = Leader(voters, learners)
    await leader.race(*order)
    assert leader.put() == immediate


@in_simulated_time
async def test_spare_follower_gets_deferred_entries_as_one_batch() -> None:
    leader = Leader()
    await leader.race(2, 3)
    for _ in range(3):
        assert leader.put() == [2]
        leader.sent.clear()
        await asyncio.sleep(0.35 * ENTRIES_DELAY_SECONDS)
    assert leader.sent == [append(3, 2, 3)._replace(commit=3)]
    assert leader.put() == [2]


@pytest.mark.parametrize(
    ("voters", "order", "immediate"),
    [((1, 2, 3), (3,), [3]), ((1, 2, 3, 4), (2, 4, 3), [2, 4])],
    ids=["the fast follower stalled", "a learner was promoted"],
)
@in_simulated_time
async def test_new_race_starts_when_the_fastest_followers_do_not_commit(
    voters: Sequence[int], order: Sequence[int], immediate: list[int]
) -> None:
    leader = Leader(learners=(4,))
    await leader.race(2, 3)
    leader.voters = voters
    assert leader.put() == [2]
    await asyncio.sleep(1.01 * ENTRIES_DELAY_SECONDS)
    assert leader.sent == [append(peer, 2) for peer in (2, 3, 4)]
    assert leader.put() == [2, 3, 4]
    for peer in order:
        leader.outbound.received(ack(peer, leader.last))
    assert leader.put() == immediate


@in_simulated_time
async def test_a_follower_that_catches_up_does_not_win_with_old_entries() -> None:
    leader = Leader()
    leader.last = 9
    leader.send(append(3, 4)._replace(commit=9))
    leader.outbound.received(ack(3, 4))
    assert leader.put() == [2, 3]


@in_simulated_time
async def test_old_index_and_rejection_do_not_win_a_race() -> None:
    leader = Leader()
    await leader.race(2, 3)
    await leader.race()
    leader.outbound.received(ack(2, leader.last - 1))
    leader.outbound.received(ack(2, leader.last, success=False))
    assert leader.put() == [2, 3]


@pytest.mark.parametrize("incoming", [ForwardProposals(3, 1, 1, (b"x",)), ReadIndex(3, 1, 1, (7,))])
@in_simulated_time
async def test_follower_with_clients_is_not_deferred_for_two_races(incoming: Message) -> None:
    leader = Leader()
    await leader.race(2, 3)
    assert leader.put() == [2]
    leader.outbound.received(incoming)
    assert leader.sent[-1] == append(3, 2)
    assert leader.put() == [2, 3]
    await leader.race(2, 3)
    assert leader.put() == [2, 3]
    await leader.race(2, 3)
    assert leader.put() == [2]


@pytest.mark.parametrize(
    "message",
    [
        heartbeat(3),
        TimeoutNow(1, 3, 1),
        append(3, 3, FULL_BATCH_ENTRIES),
        append(3, 3, size=FULL_BATCH_BYTES),
    ],
    ids=["heartbeat", "transfer", "many", "large"],
)
@in_simulated_time
async def test_immediate_message_flushes_deferred_entries_first(message: Message) -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.send(message)
    assert leader.sent == [append(2, 2), append(3, 2), message]


@in_simulated_time
async def test_full_batch_is_sent_immediately() -> None:
    leader = Leader()
    await leader.race(2, 3)
    assert [leader.put() for _ in range(FULL_BATCH_ENTRIES)] == [[2]] * (FULL_BATCH_ENTRIES - 1) + [[2, 3]]


@pytest.mark.parametrize("other", [append(3, 3, term=2), append(3, 2), append(3, 4)])
@in_simulated_time
async def test_only_consecutive_entries_of_one_term_are_merged(other: AppendEntries) -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.send(other)
    leader.outbound.stop()
    assert leader.sent == [append(2, 2), append(3, 2), other]


@in_simulated_time
async def test_stop_sends_deferred_entries_and_nothing_leaves_later() -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.send(commit_update(2, 2), commit_update(3, 2))
    leader.outbound.stop()
    assert leader.sent == [append(2, 2), append(3, 2)]
    await asyncio.sleep(2 * ENTRIES_DELAY_SECONDS)
    assert leader.sent == [append(2, 2), append(3, 2)]


@in_simulated_time
async def test_commit_update_is_dropped_when_entries_follow_soon() -> None:
    leader = Leader()
    leader.send(commit_update(2, 5), commit_update(3, 5), heartbeat(2))
    leader.send(append(2, 6))
    assert leader.sent == [heartbeat(2), append(2, 6)]
    await asyncio.sleep(1.01 * COMMIT_DELAY_SECONDS)
    assert leader.sent[2:] == [commit_update(3, 5)]


@in_simulated_time
async def test_commit_update_waits_its_full_delay_after_a_dropped_one() -> None:
    leader = Leader()
    leader.send(commit_update(2, 5))
    await asyncio.sleep(0.6 * COMMIT_DELAY_SECONDS)
    leader.send(append(2, 6), commit_update(2, 6))
    await asyncio.sleep(0.6 * COMMIT_DELAY_SECONDS)
    assert leader.sent == [append(2, 6)]
    await asyncio.sleep(0.6 * COMMIT_DELAY_SECONDS)
    assert leader.sent[1:] == [commit_update(2, 6)]


@in_simulated_time
async def test_newer_commit_update_replaces_a_waiting_one_and_keeps_its_deadline() -> None:
    leader = Leader()
    for commit in (5, 6):
        leader.send(commit_update(2, commit))
        await asyncio.sleep(0.6 * COMMIT_DELAY_SECONDS)
    assert leader.sent == [commit_update(2, 6)]


@in_simulated_time
async def test_commit_update_is_sent_after_the_deferred_entries() -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.send(commit_update(3, 2))
    assert leader.sent == [append(2, 2)]
    await asyncio.sleep(1.01 * COMMIT_DELAY_SECONDS)
    assert leader.sent == [append(2, 2), append(3, 2), commit_update(3, 2)]


@in_simulated_time
async def test_deferred_entries_keep_their_deadline_when_a_commit_update_is_dropped() -> None:
    leader = Leader()
    await leader.race(2, 3)
    leader.put()
    leader.send(commit_update(3, 2))
    leader.put()
    await asyncio.sleep(0.99 * ENTRIES_DELAY_SECONDS)
    assert leader.sent == [append(2, 3)]
    await asyncio.sleep(0.02 * ENTRIES_DELAY_SECONDS)
    assert leader.sent[1:] == [append(3, 2, 2)._replace(commit=2)]


@in_simulated_time
async def test_forwarding_peer_gets_commit_updates_immediately_until_the_next_tick() -> None:
    leader = Leader()
    leader.outbound.received(ForwardProposals(2, 1, 1, (b"x",)))
    leader.send(commit_update(2, 5), commit_update(3, 5))
    assert leader.sent == [commit_update(2, 5)]
    leader.outbound.tick()
    leader.send(commit_update(2, 6))
    assert leader.sent == [commit_update(2, 5)]


@in_simulated_time
async def test_read_index_request_flushes_the_commit_update_of_its_sender() -> None:
    leader = Leader()
    leader.send(commit_update(2, 5), commit_update(3, 5))
    leader.outbound.received(ReadIndex(2, 1, 1, (7,)))
    leader.outbound.received(ReadIndex(4, 1, 1, (7,)))
    assert leader.sent == [commit_update(2, 5)]


def received_by(messages: Iterable[Message], peer: int) -> list[object]:
    """Return the entries and other messages for ``peer``, regardless of how entries are batched."""
    reported: list[object] = []
    for message in messages:
        if message.target != peer:
            continue
        if isinstance(message, AppendEntries) and message.entries:
            assert [entry.index for entry in message.entries] == [
                message.prev_index + 1 + place for place in range(len(message.entries))
            ]
            reported += [(message.term, entry) for entry in message.entries]
        else:
            reported.append(message)
    return reported


PEERS, INDEXES = st.integers(2, 4), st.integers(1, 4)
STEPS = st.one_of(
    st.builds(append, PEERS, INDEXES, st.integers(1, 2), term=st.integers(1, 2)),
    st.builds(heartbeat, PEERS),
    st.builds(ack, PEERS, INDEXES),
    st.builds(ReadIndex, PEERS, st.just(1), st.just(1), st.just(())),
    st.floats(0, ENTRIES_DELAY_SECONDS),
)


@given(st.lists(STEPS, min_size=10, max_size=60))
@in_simulated_time
async def test_each_peer_gets_everything_in_order_and_within_the_delay(steps: list[Message | float]) -> None:
    leader, now = Leader(learners=(4,)), asyncio.get_running_loop().time
    await leader.race(2)
    wanted = [(now(), message) for message in leader.sent]
    for step in (*steps, 1.01 * ENTRIES_DELAY_SECONDS):
        if isinstance(step, float):
            await asyncio.sleep(step)
        elif step.source == 1:
            wanted.append((now(), step))
            leader.send(step)
        else:
            leader.outbound.received(step)
        for peer in (2, 3, 4):
            got = received_by(leader.sent, peer)
            due = received_by(
                [message for at, message in wanted if now() - at > 1.001 * ENTRIES_DELAY_SECONDS], peer
            )
            assert got == received_by([message for _, message in wanted], peer)[: len(got)]
            assert len(got) >= len(due)
