"""The driver: the effect and duration of each fault, and the outcomes of client requests."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.sim.faults.driver import check_fault
from raftkv.lab.sim.faults.healing import choose_healed
from raftkv.lab.sim.scenario import RELIABLE, Conditions, Fault, Heal, Operation, Scenario
from raftkv.raft import ChangeKind
from tests.lab.sim.cluster import SimCluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster() -> Iterator[SimCluster]:
    one = SimCluster()
    one.leader()
    one.run(0.5)
    yield one
    one.close()


def follower(cluster: SimCluster) -> int:
    return next(number for number in cluster.world.members if number != cluster.leader())


def is_paused(cluster: SimCluster, number: int) -> bool:
    running = cluster.member(number).running
    return running is not None and running.incarnation.paused


def test_unknown_fault_is_rejected() -> None:
    with pytest.raises(ConfigError, match="unknown fault 'earthquake'"):
        check_fault(Fault(1, "earthquake"))


def test_operation_without_a_request_is_not_counted() -> None:
    one = SimCluster(Scenario(workload="lock"))
    one.leader()
    for words, operations in ((("release",), 0), (("acquire", "3"), 1), (("release",), 2), (("release",), 2)):
        assert one.ask(Operation(0.0, "c1", "n1", words))
        assert (one.clients.operations, one.clients.completed) == (operations, operations), words
    one.close()


def test_fault_of_an_unknown_member_is_rejected(cluster: SimCluster) -> None:
    with pytest.raises(ConfigError, match="n9 is not a member yet"):
        cluster.play("crash n9 all")


@pytest.mark.parametrize(("line", "kept"), [("crash n{0} nothing", False), ("kill n{0}", True)])
def test_crash_loses_unsynced_data_and_kill_does_not(cluster: SimCluster, line: str, kept: bool) -> None:
    number = follower(cluster)
    disk = cluster.member(number).disk
    inode = disk.names[max(name for name in disk.names if name.endswith(".wal"))]
    inode.write(0, b"not synced")
    cluster.play(line.format(number))
    assert disk.fenced and cluster.member(number).running is None
    after = cluster.member(number).disk
    wal = after.content(max(name for name in after.names if name.endswith(".wal")))
    assert wal.startswith(b"not synced") is kept
    cluster.run(1)
    cluster.play(f"start n{number}")
    assert cluster.driver.fault_seconds == pytest.approx(1.0)


def test_restarted_members_serve_their_earlier_data(cluster: SimCluster) -> None:
    cluster.play("c1 via n1 put k v")
    for number in (1, 2, 3):
        cluster.play(f"crash n{number} sectors")
    cluster.run(1)
    for number in (1, 2, 3):
        cluster.play(f"start n{number}")
    cluster.leader()
    cluster.play("c1 via n2 get k")
    assert [one.outcome for one in cluster.workload.sessions[0].history] == [Outcome.OK, Outcome.OK]
    read: Any = cluster.workload.sessions[0].history[1].output
    assert read[1].value == "v"


def test_pause_stops_a_member_for_its_duration(cluster: SimCluster) -> None:
    number = cluster.leader()
    cluster.play(f"pause n{number} for 3")
    assert is_paused(cluster, number)
    cluster.run(2.9)
    assert is_paused(cluster, number) and any(one != number for one in cluster.leaders())
    cluster.run(0.2)
    assert not is_paused(cluster, number) and cluster.driver.fault_seconds == pytest.approx(3.0)


def test_links_are_cut_for_the_duration(cluster: SimCluster) -> None:
    cluster.play("cut n1>n2 n2>n1 for 2")
    assert cluster.world.network.is_cut((1, 2)) and not cluster.world.network.is_cut((1, 3))
    cluster.run(2.1)
    assert not cluster.world.network.is_partitioned


def test_a_leader_is_cut_off_from_one_other_member_only(cluster: SimCluster) -> None:
    leader = cluster.leader()
    cluster.play("leader-cut one for 2")
    network, members = cluster.world.network, list(cluster.world.members)
    cut = [(one, other) for one in members for other in members if network.is_cut((one, other))]
    assert len(cut) == 2 and cut[0] == cut[1][::-1] and all(leader in link for link in cut)
    cluster.run(1.9)
    assert cluster.leader() == leader, "the member that still hears the leader does not vote against it"
    cluster.run(0.2)
    assert not network.is_partitioned


def test_leader_churn_isolates_each_leader_and_reconnects_the_previous_one(cluster: SimCluster) -> None:
    first = cluster.leader()
    term = cluster.world.observer.ledger.members[first].hard_state.term
    cluster.play("coups both 10ms for 9", f"kill n{first}", f"start n{first}")
    cluster.run(8.9)
    leaders = {one: who for one, who in cluster.world.observer.ledger.leaders.items() if one > term}
    last = leaders[max(leaders)]
    assert len(leaders) >= 3
    assert all(
        cluster.world.network.is_cut((last, other)) for other in cluster.world.members if other != last
    )
    cluster.run(0.2)
    assert not cluster.world.network.is_partitioned
    cluster.driver.stop_counting()
    assert cluster.driver.fault_seconds == pytest.approx(9.0)
    led = max(cluster.world.observer.ledger.leaders)
    cluster.run(5)
    assert max(cluster.world.observer.ledger.leaders) <= led + 1, "no more leaders are isolated"


def test_leader_churn_isolates_companions_while_a_majority_remains() -> None:
    cluster = SimCluster(Scenario(nodes=5))
    first = cluster.leader()
    cluster.play("coups both 10ms for 20", f"kill n{first}", f"start n{first}")
    members, network = list(cluster.world.members), cluster.world.network
    away = set()
    led = cluster.world.observer.ledger.leaders
    alone: dict[int, set[int]] = {}  # the terms in which each member was isolated without leading
    for _ in range(190):
        cluster.run(0.1)
        reach = {one: [other for other in members if not network.is_cut((one, other))] for one in members}
        few = tuple(len(reach[one]) for one in members if len(reach[one]) < 3)
        away.add(few)
        for member in members:
            if len(reach[member]) < 3 and member not in list(led.values())[-2:]:
                alone.setdefault(member, set()).add(max(led))
        assert len(few) <= 2, "a majority remains"
    cluster.close()
    assert (2, 2) in away, "a companion is with its leader"
    assert away & {(1, 1), (1, 2), (2, 1)}, "it is still isolated when the next leader is"
    assert max(map(len, alone.values())) > 2, "it stays isolated under several leaders"


def test_endless_fault_counts_until_healing_and_overlaps_count_once(cluster: SimCluster) -> None:
    cluster.play("cut n1>n2", "cut n2>n3 for 1")
    cluster.run(3)
    cluster.driver.stop_counting()
    cluster.run(3)
    assert cluster.world.network.is_cut((1, 2)) and cluster.driver.fault_seconds == pytest.approx(3.0)


def test_network_conditions_are_restored_after_weather(cluster: SimCluster) -> None:
    cluster.play("weather 5ms..100ms loss 10% reorder for 1")
    assert cluster.world.network.conditions == Conditions(0.005, 0.1, 0.1, reordering=True)
    cluster.run(1.1)
    assert cluster.world.network.conditions == RELIABLE


def test_end_of_weather_does_not_undo_healing(cluster: SimCluster) -> None:
    """The fault would restore the scenario's normal conditions, which may also lose messages."""
    cluster.play("weather 5ms..100ms for 1")
    cluster.world.healed_at = cluster.loop.now
    cluster.world.network.conditions = calm = Conditions(0.003, 0.003)
    cluster.run(1.1)
    assert cluster.world.network.conditions is calm


def test_a_slow_disk_takes_longer_to_sync(cluster: SimCluster) -> None:
    delay = cluster.member(1).disk.delay
    cluster.play("slow-disk n1 100 for 1")
    assert delay("sync") == pytest.approx(0.1) and delay("write") < delay("sync")
    cluster.run(1.1)
    assert delay("sync") == pytest.approx(0.001)


def test_full_disk_has_no_free_space_until_the_fault_ends(cluster: SimCluster) -> None:
    cluster.play("full-disk n1 for 1")
    disk = cluster.member(1).disk
    assert disk.capacity == sum(len(inode.live) for inode in disk.names.values())
    cluster.run(1.1)
    assert disk.capacity is None


def test_disk_error_stops_a_member_at_its_next_fsync(cluster: SimCluster) -> None:
    number = cluster.leader()
    cluster.play(f"disk-error n{number}", f"c1 via n{number} put k v")
    cluster.wait_for(lambda: cluster.member(number).running is None)
    assert cluster.world.failures == [] and not cluster.member(number).gone
    cluster.play(f"start n{number}")
    cluster.wait_for(lambda: cluster.member(number).node)


def test_member_can_restart_after_a_disk_error_during_startup(cluster: SimCluster) -> None:
    cluster.play("kill n1", "start n1", "disk-error n1")
    cluster.wait_for(lambda: cluster.member(1).running is None)
    assert cluster.world.failures == [] and not cluster.member(1).gone
    cluster.play("start n1")
    cluster.wait_for(lambda: cluster.member(1).node)


def test_rot_flips_one_bit_of_a_stopped_member_and_spares_a_majority(cluster: SimCluster) -> None:
    for number in range(400):
        cluster.play(f"c1 via n1 put k{number % 7} v{number}")
    leader = cluster.leader()
    one, other = [number for number in cluster.world.members if number != leader]
    cluster.play(f"rot n{one} wal")
    assert not cluster.member(one).corrupted, "a running member is left alone"
    for number in (one, other):
        cluster.play(f"crash n{number} all")
    before = {name: bytes(inode.live) for name, inode in cluster.member(one).disk.names.items()}
    cluster.play(f"rot n{one} wal", f"rot n{other} wal")
    after = cluster.member(one).disk.names
    flipped = [
        bin(old ^ new).count("1")
        for name in after
        for old, new in zip(before[name], after[name].live, strict=True)
        if old != new
    ]
    assert flipped == [1] and cluster.member(one).corrupted and not cluster.member(other).corrupted


def disk_of(cluster: SimCluster, number: int) -> dict[str, bytes]:
    return {name: bytes(inode.live) for name, inode in cluster.member(number).disk.names.items()}


def test_damage_hits_a_member_that_is_down_and_spares_a_majority(cluster: SimCluster) -> None:
    before = disk_of(cluster, 1)
    cluster.play("damage n1 wal gone")
    assert not cluster.member(1).corrupted and disk_of(cluster, 1).keys() == before.keys(), "it is up"
    cluster.play("crash n1 all", "damage n1 wal gone", "crash n2 all", "damage n2 wal gone")
    assert [cluster.member(number).corrupted for number in (1, 2, 3)] == [True, False, False]
    assert len(disk_of(cluster, 1)) < len(before)
    cluster.play("start n1")
    cluster.wait_for(lambda: cluster.member(1).gone)
    assert "the segment is missing" in cluster.member(1).gone and cluster.world.failures == []


def test_damage_spares_members_needed_after_an_in_flight_change(cluster: SimCluster) -> None:
    leader = cluster.leader()
    one = leader % 3 + 1
    cluster.play(f"pause n{leader} for 5", f"remove n{leader}")
    cluster.play(f"crash n{one} all", f"damage n{one} wal gone")
    assert not cluster.member(one).corrupted, "if the removal is appended, both remaining members are needed"
    cluster.play(f"start n{one}")
    cluster.wait_for(lambda: not cluster.driver.pending_voter_sets(), 20)
    assert cluster.world.removed() == (), "the leader was replaced before it could commit that"
    cluster.play(f"crash n{one} all", f"damage n{one} wal gone")
    assert cluster.member(one).corrupted and cluster.world.failures == []


def test_damage_in_a_beyond_repair_scenario_spares_no_member() -> None:
    cluster = SimCluster(Scenario(beyond_repair=True))
    cluster.leader()
    for number in (1, 2, 3):
        cluster.play(f"crash n{number} all", f"damage n{number} wal cut")
    assert all(cluster.member(number).corrupted for number in (1, 2, 3))
    cluster.play("rot n1 snapshot")
    cluster.close()


def test_only_the_current_snapshot_of_a_running_member_is_damaged(cluster: SimCluster) -> None:
    cluster.play("damage n1 snapshot flip", "c1 via n1 put k v", "snapshot n1")
    assert not cluster.member(1).corrupted, "it has no snapshot yet"
    cluster.run(1)
    before = disk_of(cluster, 1)
    cluster.play("damage n1 snapshot flip")
    after = disk_of(cluster, 1)
    assert cluster.member(1).corrupted and cluster.member(1).running is not None
    assert [name.rpartition(".")[2] for name in before if before[name] != after[name]] == ["snap"]


def test_clock_drift_and_jump_survive_a_restart(cluster: SimCluster) -> None:
    running = cluster.member(1).running
    assert running is not None
    cluster.play("drift n1 1.1", "jump n1 10")
    assert running.incarnation.drift == 1.1
    assert running.incarnation.to_local_time(cluster.loop.now) == pytest.approx(cluster.loop.now + 10)
    cluster.play("kill n1", "start n1")
    again = cluster.member(1).running
    assert again is not None and again.incarnation.drift == 1.1 and again.incarnation.offset == 10


def test_transfer_moves_leadership_to_the_target(cluster: SimCluster) -> None:
    target = follower(cluster)
    cluster.play(f"transfer n{target}")
    cluster.wait_for(lambda: cluster.leaders() == [target], 1.0)


def test_snapshot_command_writes_a_snapshot(cluster: SimCluster) -> None:
    cluster.play("c1 via n1 put k v", "snapshot n1")
    cluster.run(1)
    assert any(name.endswith(".snap") for name in cluster.member(1).disk.names)


def test_a_member_joins_is_promoted_and_removed(cluster: SimCluster) -> None:
    cluster.play("add n4")
    cluster.run(2)
    assert cluster.world.voters() == (1, 2, 3)
    cluster.play("promote n4")
    cluster.wait_for(lambda: cluster.world.voters() == (1, 2, 3, 4))
    cluster.play("remove n4")
    cluster.wait_for(lambda: cluster.world.voters() == (1, 2, 3))


def test_change_queued_in_a_paused_member_counts_at_healing(cluster: SimCluster) -> None:
    """Regression: the change is appended on resume, and then two members are no longer a majority."""
    cluster.play("add n4")
    cluster.run(2)
    leader = cluster.leader()
    cluster.play(f"pause n{leader} for 5", "promote n4")
    cluster.run(0.5)
    assert sorted(map(sorted, cluster.driver.pending_voter_sets())) == [[1, 2, 3, 4]]
    scenario = Scenario(heal=Heal(9.0, ("n1", "n2")))
    chosen = choose_healed(cluster.world, scenario, cluster.driver.pending_voter_sets())
    assert len(chosen) == 3
    assert len(choose_healed(cluster.world, scenario, [])) == 2
    cluster.wait_for(lambda: cluster.driver.pending_voter_sets() == [], 30.0)


def test_remove_leader_removes_the_current_leader(cluster: SimCluster) -> None:
    leader = cluster.leader()
    cluster.play("remove leader")
    cluster.wait_for(lambda: leader not in cluster.world.voters() and cluster.leaders() not in ([], [leader]))


def test_member_needed_in_place_of_a_corrupted_one_is_not_removed(cluster: SimCluster) -> None:
    cluster.member(1).corrupted = True
    cluster.play("remove n2")
    cluster.run(1)
    assert cluster.world.voters() == (1, 2, 3)


def test_two_removals_in_flight_must_leave_a_majority_together(cluster: SimCluster) -> None:
    """Each alone leaves two intact voters of three. Both leave one of two."""
    cluster.play("add n4")
    cluster.run(2)
    cluster.play("promote n4")
    cluster.wait_for(lambda: cluster.world.voters() == (1, 2, 3, 4) and not cluster.driver.pending_changes)
    cluster.member(2).corrupted = True
    assert cluster.driver.may_change(ChangeKind.REMOVE, 1)
    cluster.play(f"pause n{cluster.leader()} for 5", "remove n3")
    assert cluster.driver.pending_voter_sets() == [(1, 2, 4)]
    assert not cluster.driver.may_change(ChangeKind.REMOVE, 1)


def test_request_to_a_stopped_member_definitely_fails(cluster: SimCluster) -> None:
    cluster.play("kill n2", "c1 via n2 put k v")
    (operation,) = cluster.workload.sessions[0].history
    assert operation.outcome is Outcome.FAIL


def test_request_in_flight_at_a_crash_has_an_unknown_outcome(cluster: SimCluster) -> None:
    cluster.play("cut n1>n2 n2>n1 n1>n3 n3>n1 n2>n3 n3>n2")
    cluster.loop.call_later(0.5, cluster.play, "crash n1 all")
    cluster.play("c1 via n1 put k v")
    (operation,) = cluster.workload.sessions[0].history
    assert operation.outcome is Outcome.UNKNOWN


def test_client_times_out_without_a_response(cluster: SimCluster) -> None:
    cluster.play("pause n1", "c1 via n1 put k v")
    (operation,) = cluster.workload.sessions[0].history
    assert operation.outcome is Outcome.UNKNOWN and operation.returned is None


@pytest.mark.parametrize(
    ("lines", "kind", "drawn", "effects"),
    [
        ("kill n1; kill n1", "kill", 2, 1),
        ("kill n1; kill n2; kill n3; pause leader for 1", "pause", 1, 0),
        ("copy-disk n1; rollback n1", "rollback", 1, 0),
        ("slow-disk n1 2 for 0.5", "slow-disk", 1, 0),
        ("slow-disk n1 2 for 0.5; c1 via n1 put k1 v1", "slow-disk", 1, 1),
        (
            "io-error n1 read snapshot 0 eio; io-error n1 write segment 0 eio; c1 via n2 put k1 v1",
            "io-error",
            2,
            1,
        ),
        ("hold *>* heartbeat for 0.3; hold *>* timeout-now for 0.3", "hold", 2, 1),
        ("when installed kill it; when acknowledged pause it for 0.1; c1 via n1 put k1 v1", "when", 2, 1),
        ("remove n7; remove follower", "remove", 2, 1),
    ],
)
def test_only_a_fault_with_an_effect_is_counted(cluster: SimCluster, lines, kind, drawn, effects) -> None:
    cluster.run(1)
    cluster.play(*lines.split("; "))
    cluster.run(1)
    cluster.driver.stop_counting()
    assert (cluster.world.marks[f"drawn {kind}"], cluster.world.marks[f"fault {kind}"]) == (drawn, effects)
