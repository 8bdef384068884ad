"""Whole nodes on simulated disks that are wiped, rolled back or hung."""

from itertools import permutations

import pytest

from raftkv.lab.sim.faults.lost_data import CHECK
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import DiskSpeed, parse_scenario
from raftkv.raft.core import Raft
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server.node.leader_rpc import KeepAlive
from raftkv.server.node.peer_gate import PeerGate
from raftkv.server.storage.wal import Wal
from raftkv.trace import DiskStalled, PeerLostEntries
from tests.lab.sim.cluster import SimCluster
from tests.lab.sim.faults.stage import make_cluster as make_cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(make_cluster):
    return make_cluster()


# ---------------------------------------------------------------- a wiped disk


def lose_one_of_two_copies(cluster, order):
    """Write a key while C is down, stop A and B, wipe B, and start all three in ``order``."""
    names = dict(zip("ABC", (cluster.first_leader, *cluster.followers), strict=True))
    cluster.play(f"kill n{names['C']}")
    cluster.put(names["A"], b"acknowledged")
    cluster.play(f"kill n{names['A']}", f"kill n{names['B']}", f"wipe n{names['B']}")
    assert cluster.member(names["B"]).wiped
    for name in order:
        cluster.play(f"start n{names[name]}")
        cluster.run(5)
    return names


@pytest.mark.parametrize("order", list(permutations("ABC")), ids="".join)
def test_a_wiped_member_loses_no_write_in_any_start_order(cluster, order):
    names = lose_one_of_two_copies(cluster, order)
    assert cluster.keys(names["A"]) == cluster.keys(names["C"]) == [b"acknowledged"]
    assert cluster.member(names["B"]).running is None, "it is refused, so it has stopped"
    assert cluster.world.failures == []


def test_the_simulator_notices_a_wiped_member_that_is_accepted(cluster, monkeypatch):
    monkeypatch.setattr(PeerGate, "check_storage", lambda *_: "")
    monkeypatch.setattr(PeerGate, "expected_storage", lambda *_: None)
    lose_one_of_two_copies(cluster, "BCA")
    assert cluster.world.failures[0].check == CHECK


def test_a_wiped_member_may_connect_after_its_removal(cluster):
    number = cluster.followers[0]
    cluster.play(f"kill n{number}", f"wipe n{number}", f"remove n{number}")
    cluster.run(1)
    cluster.play(f"start n{number}")
    cluster.run(3)
    assert cluster.member(number).wiped and cluster.member(number).gone
    assert cluster.world.failures == []


def test_a_wiped_member_is_recognized_from_a_snapshot_alone(cluster):
    for number in cluster.world.members:
        cluster.call(number, lambda node: node.snapshot_now())
    names = lose_one_of_two_copies(cluster, "BCA")
    assert cluster.member(names["C"]).running.restored is not None
    assert cluster.keys(names["C"]) == [b"acknowledged"]


def test_a_record_counts_before_it_is_applied(cluster):
    node = cluster.member(1).node
    recorded = node.machine.storage_ids.of(2)
    node.machine.storage_ids.retain(())
    node._core._status = node.status()._replace(applied_index=1)
    assert node.peer_gate.check_storage(2, recorded) == ""
    assert "another data directory" in node.peer_gate.check_storage(2, recorded + 1)


def test_a_new_member_is_recorded_and_a_removed_one_is_dropped(cluster):
    ids = cluster.member(cluster.first_leader).node.machine.storage_ids
    cluster.play("add n4")
    cluster.wait_for(lambda: ids.of(4))
    assert ids.of(4) == cluster.member(4).node.wal.storage_id
    cluster.play("remove n4")
    cluster.wait_for(lambda: ids.of(4) is None)


def test_the_wiped_founder_of_a_grown_cluster_stops_when_a_peer_connects(make_cluster):
    cluster = make_cluster(nodes=1)
    for number in (2, 3):
        cluster.play(f"add n{number} voter")
        cluster.run(2)
    cluster.put(1, b"old")
    founder = cluster.member(1)
    cluster.play("kill n1")
    cluster.world.replace_disk(founder)
    founder.wiped = founder.is_shut_out = True
    cluster.play("start n1")
    cluster.wait_for(lambda: founder.running is None, 2.5)  # simulated peers connect when they campaign
    cluster.put(2, b"new")
    assert (cluster.keys(2), cluster.world.failures) == ([b"new", b"old"], [])


def test_a_newcomer_with_an_open_seat_is_wiped_and_begins_again(cluster):
    cluster.play("add n4 voter", "hold n4>* append-reply for 1")
    cluster.run(0.5)
    cluster.restart(4, "wipe")
    newcomer, ids = cluster.member(4), cluster.member(1).node.machine.storage_ids
    cluster.wait_for(lambda: ids.of(4))
    assert newcomer.wiped and ids.of(4) == newcomer.node.wal.storage_id and cluster.world.failures == []


def test_a_newcomer_that_began_again_is_checked_like_any_leader():
    """A check that skipped it would not know who had answered the keepalive."""
    lines = [
        "# raftkv scenario 1",
        "workload api",
        "at 3 add n4 voter",
        "at 3 hold n4>* append-reply for 1",
        "at 3.5 restart n4 kill for 0.1",
        "at 3.55 wipe n4",
        "at 6 transfer n4",
        "at 7 c1 via n1 keepalive ID=7",
        "heal at 8",
    ]
    result = run_scenario(parse_scenario("\n".join(lines)), safety_only=True)
    assert result.passed, result.detail
    assert result.marks["fault wipe"] == result.marks["fault transfer"] == result.completed == 1


def test_ledger_keeps_the_entries_that_a_crashed_follower_had_not_stored(cluster):
    slow, successor = cluster.followers
    cluster.play(f"hung-disk n{slow} for 5", f"transfer n{successor}")
    cluster.run(0.3)
    ledger = cluster.world.observer.ledger
    last = ledger.committed[len(ledger.committed) - 1]
    assert ledger.members[slow].log.holds(last) and ledger.members[slow].hard_state.term < last.term
    cluster.restart(slow)
    assert last.term in ledger.entries[last.index]


def test_any_minority_of_the_founders_is_wiped(make_cluster):
    cluster = make_cluster(nodes=5)
    for number in (1, 2, 3):
        cluster.play(f"kill n{number}", f"wipe n{number}")
    assert [number for number, member in cluster.world.members.items() if member.wiped] == [1, 2]


def test_a_disk_is_not_wiped_before_the_cluster_is_protected():
    cluster = SimCluster()
    cluster.run(0.001)
    cluster.play("kill n2", "wipe n2")
    assert not cluster.member(2).wiped
    cluster.close()


# ---------------------------------------------------------------- a rolled-back disk


def roll_back(cluster, follower, *, restarts=0):
    """Copy a follower's disk, write through it across ``restarts``, and put the copy back."""
    cluster.play(f"copy-disk n{follower}")
    for number in range(restarts + 1):
        if number:
            cluster.restart(follower)
        cluster.put(follower, b"lost %d" % number)
    cluster.run(0.5)
    cluster.restart(follower, "rollback")


def test_a_rolled_back_follower_catches_up_under_the_same_leader(cluster):
    leader, (follower, other) = cluster.first_leader, cluster.followers
    term = cluster.member(leader).node.term
    roll_back(cluster, follower)
    cluster.wait_for(lambda: cluster.keys(follower) == [b"lost 0"], 1)
    (warning,) = cluster.seen(PeerLostEntries)
    assert (warning.peer, warning.acknowledged - warning.last_index) == (follower, 1)
    cluster.play(f"kill n{other}")
    cluster.put(leader, b"two of three")
    assert (cluster.member(leader).node.term, cluster.world.failures) == (term, [])


@pytest.mark.parametrize("step", [(Raft, "reset_progress"), (PeerGate, "report_restarts")])
def test_the_invariant_on_match_indexes_fails_for_a_leader_that_ignores_a_restart(cluster, monkeypatch, step):
    monkeypatch.setattr(*step, lambda *_: None)
    roll_back(cluster, cluster.followers[0])
    cluster.run(1)
    assert cluster.world.failures[0].check == "rule match_is_durable"


def test_an_ordinary_restart_gives_no_warning(cluster):
    follower = cluster.followers[0]
    cluster.put(follower, b"before")
    cluster.restart(follower)
    cluster.put(follower, b"after")
    assert cluster.seen(PeerLostEntries) == []


@pytest.mark.parametrize("restarts", [0, 1, 6])
def test_requests_of_a_rolled_back_member_are_not_taken_for_duplicates(cluster, restarts):
    """Its boot number repeats, or is older than all that the cluster remembers."""
    follower = cluster.followers[0]
    roll_back(cluster, follower, restarts=restarts)
    cluster.run(1)
    cluster.put(follower, b"new")
    assert b"new" in cluster.keys(follower)
    assert cluster.seen(PeerLostEntries)


def test_a_leader_is_not_rolled_back(cluster):
    roll_back(cluster, cluster.first_leader)
    assert (
        cluster.member(cluster.first_leader).node.wal.last_index
        == cluster.world.observer.ledger.committed.end
    )


# ---------------------------------------------------------------- a hung disk


def test_a_leader_with_a_hung_disk_hands_over(cluster):
    leader, follower = cluster.first_leader, cluster.followers[0]
    cluster.play("hung-disk leader")
    cluster.put(follower, b"first")
    cluster.wait_for(lambda: cluster.leaders() not in ([], [leader]), 1.5)

    async def is_stalled(node):
        return node.is_disk_stalled

    assert [number for number in cluster.world.members if cluster.call(number, is_stalled)] == [leader]
    assert len(cluster.seen(DiskStalled)) == 1
    cluster.put(follower, b"second")


@pytest.mark.parametrize("healthy", range(4))
def test_leadership_goes_from_a_full_disk_only_to_a_member_that_can_write(make_cluster, healthy):
    cluster = make_cluster(nodes=5)
    first, wanted = cluster.first_leader, cluster.followers[healthy]
    term = cluster.member(first).node.term
    for number in cluster.world.members:
        if number != wanted:
            cluster.member(number).node.wal.__class__ = FullWal
    cluster.wait_for(lambda: cluster.leaders() not in ([], [first]), 15)
    assert (cluster.leaders(), cluster.member(wanted).node.term) == ([wanted], term + 1)


class FullWal(Wal):
    """Cannot reserve its next segment, while the current one still has room."""

    has_space = False


@pytest.mark.parametrize("seconds", [0.3, 0.6, 1.1, 3.0])
def test_leadership_stays_when_all_disks_are_slow(make_cluster, seconds):
    cluster = make_cluster(disk=DiskSpeed(0.001, 0.0013))
    term = cluster.member(cluster.first_leader).node.term
    cluster.play(*(f"slow-disk n{number} {seconds * 1000}" for number in cluster.world.members))
    cluster.keep_writing(cluster.followers[0])
    cluster.run(30)
    assert (cluster.leaders(), cluster.member(cluster.first_leader).node.term) == (
        [cluster.first_leader],
        term,
    )


def test_a_slow_leader_stays_if_the_others_cannot_elect_without_it(cluster):
    cluster.play(f"kill n{cluster.followers[1]}", f"slow-disk n{cluster.first_leader} 3000")
    cluster.keep_writing(cluster.followers[0])
    cluster.run(15)
    assert (cluster.leaders(), cluster.seen(DiskStalled)) == ([cluster.first_leader], [])


@pytest.mark.parametrize(
    "faults",
    [
        ("hung-disk leader for 15",),
        ("slow-disk n{leader} 3000", "slow-disk n{other} 3000", "slow-disk n{follower} 3000"),
        pytest.param(("slow-disk n{leader} 3000",), marks=pytest.mark.long),
        pytest.param(("slow-disk n{leader} 3000", "slow-disk n{other} 3000"), marks=pytest.mark.long),
        pytest.param(("leader-cut in for 1.4",), marks=pytest.mark.long),
    ],
)
def test_a_live_client_keeps_its_lease_and_a_dead_one_loses_it(cluster, faults):
    follower, other = cluster.followers
    for lease in (1, 2):
        cluster.call(follower, lambda node, lease=lease: node.propose(LeaseGrantRequest(2, lease)))
    cluster.in_background(follower, lambda node: node.forward_to_leader_with_retry(KeepAlive(1)), 0.67)
    cluster.keep_writing(follower)
    cluster.play(
        *(fault.format(leader=cluster.first_leader, follower=follower, other=other) for fault in faults)
    )
    cluster.run(40)
    assert cluster.member(follower).node.machine.leases.ids() == [1]


@pytest.mark.parametrize("fault", ["hung-disk leader for 15", "slow-disk n{leader} 3000"])
def test_a_client_of_the_stalled_leader_keeps_its_lease(cluster, fault):
    leader, follower = cluster.first_leader, cluster.followers[0]
    cluster.call(leader, lambda node: node.propose(LeaseGrantRequest(2, 1)))
    cluster.in_background(leader, lambda node: node.forward_to_leader_with_retry(KeepAlive(1)), 0.67)
    cluster.keep_writing(follower)
    cluster.play(fault.format(leader=leader))
    cluster.run(20)
    assert cluster.member(follower).node.machine.leases.ids() == [1]


def test_a_paused_leader_does_not_expire_leases_when_it_resumes(make_cluster):
    cluster = make_cluster(nodes=1)
    cluster.call(1, lambda node: node.propose(LeaseGrantRequest(3, 1)))
    cluster.play("pause n1 for 10")
    cluster.run(11)
    assert cluster.member(1).node.machine.leases.ids() == [1]
    cluster.wait_for(lambda: not cluster.member(1).node.machine.leases, 3)
