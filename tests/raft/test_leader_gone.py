"""Nobody to wait for: the leader seems to have ended, or there was none yet. Hints that decide nothing."""

import pytest

from raftkv.lab.rafttest.cluster import ELECTION_TICKS, Group
from raftkv.raft import PeerEvent, Role, make_core
from raftkv.raft.messages import PreVoteReply, RequestPreVote
from tests.raft.single import Single, of

SOON = 3
"""Intervals within which the last of three voters stands."""


def follower(*, lease_reads: bool = False) -> Single:
    """Return a follower of member 2 that has just heard it."""
    one = Single(make_core, lease_reads=lease_reads)
    one.heartbeat(term=1)
    assert (one.status.role, one.status.leader) == (Role.FOLLOWER, 2)
    return one


def test_a_voter_stands_soon_when_its_leader_is_gone() -> None:
    one = follower()
    one.core.report(2, PeerEvent.GONE)
    assert len(of(RequestPreVote, one.tick(SOON))) == 2


def test_a_voter_that_was_told_lets_others_stand() -> None:
    one = follower()
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 1, granted=False)]
    one.core.report(2, PeerEvent.GONE)
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 2, granted=True)]


def test_a_leader_that_is_heard_again_is_followed_as_before() -> None:
    one = follower()
    one.core.report(2, PeerEvent.GONE)
    one.heartbeat(term=1)
    assert one.status.leader == 2
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


@pytest.mark.parametrize("event", [PeerEvent.UNREACHABLE, PeerEvent.CONNECTED])
def test_a_broken_link_alone_means_nothing(event: PeerEvent) -> None:
    one = follower()
    one.core.report(2, event)
    assert one.status.leader == 2
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_nobody_stands_because_another_follower_is_gone() -> None:
    one = follower()
    one.core.report(3, PeerEvent.GONE)
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_what_was_promised_to_a_leader_that_reads_by_its_clock_holds() -> None:
    one = follower(lease_reads=True)
    one.core.report(2, PeerEvent.GONE)
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 1, granted=False)]
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_one_who_errs_changes_nothing_for_the_others() -> None:
    group = Group(3)
    group.timeout(1)
    group.stabilize()
    term = group.members[1].status.term
    group.report(2, 1, PeerEvent.GONE)
    for _ in range(3 * ELECTION_TICKS):
        for member in (1, 2, 3):
            group.tick(member)
        group.stabilize()
    assert [group.members[member].status.leader for member in (1, 2, 3)] == [1, 1, 1]
    assert group.members[1].status.term == term


@pytest.mark.parametrize("term", [1, 2])
def test_in_a_new_cluster_a_voter_stands_soon_after_it_has_reached_another_one(term: int) -> None:
    """Nobody has led there, who would have to fall silent first."""
    one = Single(make_core, (1,), term=term)
    one.core.report(3, PeerEvent.CONNECTED)
    assert len(of(RequestPreVote, one.tick(SOON))) == (2 if term == 1 else 0)


def test_the_only_voter_stands_at_once() -> None:
    group = Group(1)
    group.tick(1, 1)
    assert group.leaders() == [1]


def test_who_was_restarted_and_may_have_promised_something_waits_all_the_same() -> None:
    one = Single(make_core, lease_reads=True)
    one.core.report(3, PeerEvent.CONNECTED)
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []
