"""Whole nodes on a slow network: they serve, leases end on time, and a stall is still told from slowness."""

import pytest

from raftkv.lab.sim.scenario import Conditions
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server.node.leader_rpc import KeepAlive, TimeToLive
from raftkv.server.node.tasks.lessor import CHECK_SECONDS
from tests.lab.sim.faults.stage import make_cluster as make_cluster

pytestmark = pytest.mark.slow

HEARTBEAT_SECONDS = 0.1


@pytest.fixture
def slow_cluster(make_cluster):
    def make(round_trip, election_timeout=1.0):
        cluster = make_cluster(options={"election-timeout": str(round(1000 * election_timeout))})
        cluster.world.network.conditions = Conditions(round_trip / 2, round_trip / 2)
        cluster.run(4 * round_trip + 1)
        return cluster

    return make


def grant(cluster, seconds):
    cluster.call(cluster.first_leader, lambda node: node.propose(LeaseGrantRequest(seconds, 1)))


def keep_reading(cluster, members):
    for number in members:
        cluster.in_background(number, lambda node: node.read_barrier(), 0.0)


def seconds_of(cluster, number, work):
    begun = cluster.loop.now
    cluster.call(number, work)
    return cluster.loop.now - begun


def keep_alive(node):
    return node.forward_to_leader_with_retry(KeepAlive(1))


@pytest.mark.parametrize("round_trip", [0.4, pytest.param(0.7, marks=pytest.mark.smoke)])
def test_every_member_serves_reads_and_leases_with_the_default_timers(slow_cluster, round_trip):
    cluster = slow_cluster(round_trip)
    grant(cluster, 60)
    keep_reading(cluster, (1, 2, 3))
    for number in (1, 2, 3):
        assert seconds_of(cluster, number, lambda node: node.read_barrier()) < 5 * round_trip
        assert cluster.call(number, keep_alive) == 60
        assert cluster.call(number, lambda node: node.forward_to_leader_with_retry(TimeToLive(1)))[1] == 60
    assert (cluster.leaders(), cluster.world.failures) == ([cluster.first_leader], [])


@pytest.mark.parametrize("readers", [(), (1, 2, 3)])
@pytest.mark.parametrize("round_trip", [0.1, 0.4, 0.8])
def test_a_lease_ends_on_time_if_the_election_timeout_is_ten_round_trips(slow_cluster, round_trip, readers):
    cluster = slow_cluster(round_trip, 10 * round_trip)
    keep_reading(cluster, readers)
    grant(cluster, 30)
    leases = cluster.member(cluster.first_leader).node.machine.leases
    cluster.run(29.9)
    assert 1 in leases
    # The next check, its barrier, and the commit of the revocation.
    cluster.wait_for(lambda: 1 not in leases, 0.1 + CHECK_SECONDS + 4 * round_trip)


@pytest.mark.parametrize("stall", [0.9, 1.5, 3.0])
@pytest.mark.parametrize(
    "fault", ["pause n{leader} for {stall}", "hold *>n{leader} heartbeat-reply for {stall}"]
)
def test_a_stall_does_not_make_more_of_the_next_one_count(slow_cluster, fault, stall):
    cluster = slow_cluster(0.002, 5.0)
    node = cluster.member(cluster.first_leader).node
    grant(cluster, node.config.min_lease_ttl)
    for _ in range(3):
        before = node.lessor.seconds_left(1)
        cluster.play(fault.format(leader=cluster.first_leader, stall=stall))
        cluster.run(stall)
        assert before - node.lessor.seconds_left(1) < CHECK_SECONDS + HEARTBEAT_SECONDS + 0.02
        cluster.run(0.25)
    assert cluster.leaders() == [cluster.first_leader]


@pytest.mark.parametrize("round_trip", [0.002, 0.1])
@pytest.mark.parametrize("gap", [0.05, 0.3, 0.7])
def test_a_live_client_keeps_the_shortest_lease_through_two_stalls(slow_cluster, round_trip, gap):
    cluster = slow_cluster(round_trip)
    leader, follower = cluster.first_leader, cluster.followers[0]
    ttl = cluster.member(leader).node.config.min_lease_ttl
    grant(cluster, ttl)
    cluster.in_background(follower, keep_alive, ttl / 3)
    cluster.run(0.6)
    for _ in range(2):
        cluster.play(*(f"pause n{number} for 3" for number in (1, 2, 3)))
        cluster.run(3 + gap)
    cluster.run(5)
    assert cluster.leaders() == [leader], "a new leader would have renewed the lease"
    assert cluster.member(leader).node.machine.leases.ids() == [1]


def test_on_a_slow_network_at_most_half_an_election_timeout_more_of_a_stall_counts(slow_cluster):
    cluster = slow_cluster(0.4)
    grant(cluster, 60)
    lessor = cluster.member(cluster.first_leader).node.lessor
    for _ in range(8):  # at various moments between two checks
        cluster.run(2.1)
        before = lessor.seconds_left(1)
        cluster.play(*(f"pause n{number} for 5" for number in (1, 2, 3)))
        cluster.run(4.9)
        assert before - lessor.seconds_left(1) <= CHECK_SECONDS + HEARTBEAT_SECONDS + 0.5
    assert cluster.leaders() == [cluster.first_leader]


@pytest.mark.parametrize("fault", ["pause n{leader} for 30", "hold *>n{leader} rpc for 0.1"])
def test_a_keepalive_gets_past_a_frozen_leader_or_a_lost_request_in_two_election_timeouts(
    slow_cluster, fault
):
    cluster = slow_cluster(0.002)
    grant(cluster, 60)
    cluster.play(fault.format(leader=cluster.first_leader))
    assert seconds_of(cluster, cluster.followers[0], keep_alive) < 2 + 2 * HEARTBEAT_SECONDS


def hand_over(node):
    return node.transfer_before_stop(node.config.handover_timeout)


def test_a_stopping_leader_waits_for_a_distant_successor(slow_cluster):
    cluster = slow_cluster(0.7, 7.0)
    cluster.keep_writing(cluster.first_leader)
    cluster.run(1)
    cluster.call(cluster.first_leader, hand_over)
    assert cluster.first_leader not in cluster.leaders()


def test_a_stopping_leader_does_not_wait_long_for_members_that_are_gone(slow_cluster):
    cluster = slow_cluster(0.002, 5.0)
    cluster.play(*(f"kill n{number}" for number in cluster.followers))
    assert seconds_of(cluster, cluster.first_leader, hand_over) == pytest.approx(0.5, abs=0.01)
