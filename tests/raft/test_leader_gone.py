"""Early elections, when the leader's process has exited or a cluster that starts has no leader yet."""

import pytest

from raftkv.lab.rafttest.cluster import ELECTION_TICKS, CoreCluster
from raftkv.raft import PeerEvent, Role, make_core
from raftkv.raft.messages import PreVoteReply, RequestPreVote, RequestVote
from tests.raft.single import Single, of

pytestmark = pytest.mark.quick

SOON = 3
"""Ticks within which the last of three voters starts an election."""


def follower(*, lease_reads: bool = False) -> Single:
    """Return a follower that has just received a heartbeat from member 2."""
    one = Single(make_core, lease_reads=lease_reads)
    one.heartbeat(term=1)
    assert (one.status.role, one.status.leader) == (Role.FOLLOWER, 2)
    return one


def test_voter_campaigns_early_when_its_leader_is_gone() -> None:
    one = follower()
    one.core.report(2, PeerEvent.GONE)
    assert len(of(RequestPreVote, one.tick(SOON))) == 2


def test_voter_grants_pre_votes_once_its_leader_is_gone() -> None:
    one = follower()
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 1, granted=False)]
    one.core.report(2, PeerEvent.GONE)
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 2, granted=True)]


def test_heartbeat_cancels_the_early_election() -> None:
    one = follower()
    one.core.report(2, PeerEvent.GONE)
    one.heartbeat(term=1)
    assert one.status.leader == 2
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


@pytest.mark.parametrize("event", [PeerEvent.UNREACHABLE, PeerEvent.CONNECTED])
def test_broken_link_does_not_trigger_an_election(event: PeerEvent) -> None:
    one = follower()
    one.core.report(2, event)
    assert one.status.leader == 2
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_exit_of_another_follower_does_not_trigger_an_election() -> None:
    one = follower()
    one.core.report(3, PeerEvent.GONE)
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_lease_promise_holds_when_the_leader_is_gone() -> None:
    one = follower(lease_reads=True)
    one.core.report(2, PeerEvent.GONE)
    assert one.ask_pre_vote(2, (9, 1)) == [PreVoteReply(1, 3, 1, granted=False)]
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_wrong_hint_does_not_disrupt_the_cluster() -> None:
    group = CoreCluster(3)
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
def test_voter_that_starts_campaigns_soon_after_connecting(term: int) -> None:
    """The others may have started too, and then there is no leader to wait for."""
    one = Single(make_core, (1,), term=term)
    one.core.report(3, PeerEvent.CONNECTED)
    assert len(of(RequestPreVote, one.tick(SOON))) == 2


def test_voter_that_has_joined_an_election_does_not_disturb_it_after_connecting() -> None:
    one = Single(make_core, (1,), term=2)
    one.core.step(RequestVote(2, 1, 3, 9, 2, False))
    one.core.report(3, PeerEvent.CONNECTED)
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []


def test_pre_candidate_asks_again_soon_when_a_peer_returns() -> None:
    """That peer may have a shorter log, so that its own early PreVote fails."""
    one = Single(make_core, (1,), term=2)
    one.core.step(RequestVote(2, 1, 3, 9, 2, False))
    while not of(RequestPreVote, one.tick()):
        assert one.status.role is Role.FOLLOWER
    one.core.report(3, PeerEvent.CONNECTED)
    assert len(of(RequestPreVote, one.tick(SOON))) == 2


@pytest.mark.parametrize("size", [2, 3, 5])
def test_restarted_follower_does_not_depose_a_healthy_leader(size: int) -> None:
    group = CoreCluster(size)
    group.timeout(1)
    group.stabilize()
    term = group.members[1].status.term
    group.crash(2)
    group.restart(2)
    group.report(2, 1, PeerEvent.CONNECTED)
    group.tick(2, SOON)
    assert group.members[2].status.role is Role.PRE_CANDIDATE
    group.stabilize()
    group.tick(1)
    group.stabilize()
    assert {(one.status.leader, one.status.term) for one in group.members.values()} == {(1, term)}


def test_single_voter_campaigns_on_its_first_tick() -> None:
    group = CoreCluster(1)
    group.tick(1, 1)
    assert group.leaders() == [1]


def test_restarted_member_with_lease_reads_does_not_campaign_early() -> None:
    one = Single(make_core, lease_reads=True)
    one.core.report(3, PeerEvent.CONNECTED)
    assert of(RequestPreVote, one.tick(ELECTION_TICKS - 1)) == []
