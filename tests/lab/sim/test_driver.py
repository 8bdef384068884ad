"""The driver: the effect and duration of each fault, and the outcomes of client requests."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.sim.healing import choose_core
from raftkv.lab.sim.network import CALM, Conditions
from raftkv.lab.sim.scenario import Fault, Heal, Operation, Scenario
from tests.lab.sim.stage import Stage


@pytest.fixture
def stage() -> Iterator[Stage]:
    one = Stage()
    one.leader()
    one.run(0.5)
    yield one
    one.close()


def follower(stage: Stage) -> int:
    return next(number for number in stage.world.members if number != stage.leader())


def is_paused(stage: Stage, number: int) -> bool:
    running = stage.member(number).running
    return running is not None and running.incarnation.paused


def test_unknown_fault_is_rejected(stage: Stage) -> None:
    with pytest.raises(ConfigError, match="unknown fault 'earthquake'"):
        stage.driver.check((Fault(1, "earthquake"),))


def test_operation_without_a_request_is_not_counted() -> None:
    one = Stage(Scenario(workload="lock"))
    one.leader()
    for words, operations in ((("release",), 0), (("acquire", "3"), 1), (("release",), 2), (("release",), 2)):
        assert one.ask(Operation(0.0, "c1", "n1", words))
        assert (one.driver.operations, one.driver.completed) == (operations, operations), words
    one.close()


def test_fault_of_an_unknown_member_is_rejected(stage: Stage) -> None:
    with pytest.raises(ConfigError, match="n9 is not a member yet"):
        stage.play("crash n9 all")


@pytest.mark.parametrize(("line", "kept"), [("crash n{0} nothing", False), ("kill n{0}", True)])
def test_crash_loses_unsynced_data_and_kill_does_not(stage: Stage, line: str, kept: bool) -> None:
    number = follower(stage)
    disk = stage.member(number).disk
    inode = disk.names[max(name for name in disk.names if name.endswith(".wal"))]
    inode.write(0, b"not synced")
    stage.play(line.format(number))
    assert disk.fenced and stage.member(number).running is None
    after = stage.member(number).disk
    wal = after.content(max(name for name in after.names if name.endswith(".wal")))
    assert wal.startswith(b"not synced") is kept
    stage.run(1)
    stage.play(f"start n{number}")
    assert stage.driver.fault_seconds == pytest.approx(1.0)


def test_restarted_members_serve_their_earlier_data(stage: Stage) -> None:
    stage.play("c1 via n1 put k v")
    for number in (1, 2, 3):
        stage.play(f"crash n{number} sectors")
    stage.run(1)
    for number in (1, 2, 3):
        stage.play(f"start n{number}")
    stage.leader()
    stage.play("c1 via n2 get k")
    assert [one.outcome for one in stage.workload.sessions[0].history] == [Outcome.OK, Outcome.OK]
    read: Any = stage.workload.sessions[0].history[1].output
    assert read[1].value == "v"


def test_pause_stops_a_member_for_its_duration(stage: Stage) -> None:
    number = stage.leader()
    stage.play(f"pause n{number} for 3")
    assert is_paused(stage, number)
    stage.run(2.9)
    assert is_paused(stage, number) and any(one != number for one in stage.leaders())
    stage.run(0.2)
    assert not is_paused(stage, number) and stage.driver.fault_seconds == pytest.approx(3.0)


def test_links_are_cut_for_the_duration(stage: Stage) -> None:
    stage.play("cut n1>n2 n2>n1 for 2")
    assert stage.world.network.is_cut((1, 2)) and not stage.world.network.is_cut((1, 3))
    stage.run(2.1)
    assert not stage.world.network.is_partitioned


def test_a_leader_is_cut_off_from_one_other_member_only(stage: Stage) -> None:
    leader = stage.leader()
    stage.play("leader-cut one for 2")
    network, members = stage.world.network, list(stage.world.members)
    cut = [(one, other) for one in members for other in members if network.is_cut((one, other))]
    assert len(cut) == 2 and cut[0] == cut[1][::-1] and all(leader in link for link in cut)
    stage.run(1.9)
    assert stage.leader() == leader, "the member that still hears the leader does not vote against it"
    stage.run(0.2)
    assert not network.is_partitioned


def test_leader_churn_isolates_each_leader_and_reconnects_the_previous_one(stage: Stage) -> None:
    first = stage.leader()
    term = stage.world.observer.ledger.members[first].hard_state.term
    stage.play("coups both 10ms for 9", f"kill n{first}", f"start n{first}")
    stage.run(8.9)
    leaders = {one: who for one, who in stage.world.observer.ledger.leaders.items() if one > term}
    last = leaders[max(leaders)]
    assert len(leaders) >= 3
    assert all(stage.world.network.is_cut((last, other)) for other in stage.world.members if other != last)
    stage.run(0.2)
    assert not stage.world.network.is_partitioned
    stage.driver.stop_counting()
    assert stage.driver.fault_seconds == pytest.approx(9.0)
    led = max(stage.world.observer.ledger.leaders)
    stage.run(5)
    assert max(stage.world.observer.ledger.leaders) <= led + 1, "no more leaders are isolated"


def test_leader_churn_isolates_companions_while_a_majority_remains() -> None:
    stage = Stage(Scenario(nodes=5))
    first = stage.leader()
    stage.play("coups both 10ms for 20", f"kill n{first}", f"start n{first}")
    members, network = list(stage.world.members), stage.world.network
    away = set()
    led = stage.world.observer.ledger.leaders
    alone: dict[int, set[int]] = {}  # the terms in which each member was isolated without leading
    for _ in range(190):
        stage.run(0.1)
        reach = {one: [other for other in members if not network.is_cut((one, other))] for one in members}
        few = tuple(len(reach[one]) for one in members if len(reach[one]) < 3)
        away.add(few)
        for member in members:
            if len(reach[member]) < 3 and member not in list(led.values())[-2:]:
                alone.setdefault(member, set()).add(max(led))
        assert len(few) <= 2, "a majority remains"
    stage.close()
    assert (2, 2) in away, "a companion is with its leader"
    assert away & {(1, 1), (1, 2), (2, 1)}, "it is still isolated when the next leader is"
    assert max(map(len, alone.values())) > 2, "it stays isolated under several leaders"


@pytest.mark.parametrize("line", ["leader-cut oen for 1", "coups one 10ms for 1"])
def test_unknown_direction_is_rejected(stage: Stage, line: str) -> None:
    with pytest.raises(ConfigError, match=r"unknown direction 'o(en|ne)'; use out, in, both"):
        stage.play(line)


def test_endless_fault_counts_until_healing_and_overlaps_count_once(stage: Stage) -> None:
    stage.play("cut n1>n2", "cut n2>n3 for 1")
    stage.run(3)
    stage.driver.stop_counting()
    stage.run(3)
    assert stage.world.network.is_cut((1, 2)) and stage.driver.fault_seconds == pytest.approx(3.0)


def test_network_conditions_are_restored_after_weather(stage: Stage) -> None:
    stage.play("weather 5ms..100ms loss 10% reorder for 1")
    assert stage.world.network.conditions == Conditions(0.005, 0.1, 0.1, reordering=True)
    stage.run(1.1)
    assert stage.world.network.conditions == CALM


def test_end_of_weather_does_not_undo_healing(stage: Stage) -> None:
    """The fault would restore the scenario's normal conditions, which may also lose messages."""
    stage.play("weather 5ms..100ms for 1")
    stage.driver.healed_at = stage.loop.now
    stage.world.network.conditions = calm = Conditions(0.003, 0.003)
    stage.run(1.1)
    assert stage.world.network.conditions is calm


def test_a_slow_disk_takes_longer_to_sync(stage: Stage) -> None:
    delay = stage.member(1).disk.delay
    stage.play("slow-disk n1 100 for 1")
    assert delay("sync") == pytest.approx(0.1) and delay("write") < delay("sync")
    stage.run(1.1)
    assert delay("sync") == pytest.approx(0.001)


def test_full_disk_has_no_free_space_until_the_fault_ends(stage: Stage) -> None:
    stage.play("full-disk n1 for 1")
    disk = stage.member(1).disk
    assert disk.capacity == sum(len(inode.live) for inode in disk.names.values())
    stage.run(1.1)
    assert disk.capacity is None


def test_disk_error_stops_a_member_at_its_next_fsync(stage: Stage) -> None:
    number = stage.leader()
    stage.play(f"disk-error n{number}", f"c1 via n{number} put k v")
    stage.wait_for(lambda: stage.member(number).running is None)
    assert stage.world.broken == [] and not stage.member(number).gone
    stage.play(f"start n{number}")
    stage.wait_for(lambda: stage.member(number).node)


def test_member_can_restart_after_a_disk_error_during_startup(stage: Stage) -> None:
    stage.play("kill n1", "start n1", "disk-error n1")
    stage.wait_for(lambda: stage.member(1).running is None)
    assert stage.world.broken == [] and not stage.member(1).gone
    stage.play("start n1")
    stage.wait_for(lambda: stage.member(1).node)


def test_rot_flips_one_bit_of_a_stopped_member_and_spares_a_majority(stage: Stage) -> None:
    for number in range(400):
        stage.play(f"c1 via n1 put k{number % 7} v{number}")
    leader = stage.leader()
    one, other = [number for number in stage.world.members if number != leader]
    stage.play(f"rot n{one} wal")
    assert not stage.member(one).rotten, "a running member is left alone"
    for number in (one, other):
        stage.play(f"crash n{number} all")
    before = {name: bytes(inode.live) for name, inode in stage.member(one).disk.names.items()}
    stage.play(f"rot n{one} wal", f"rot n{other} wal")
    after = stage.member(one).disk.names
    flipped = [
        bin(old ^ new).count("1")
        for name in after
        for old, new in zip(before[name], after[name].live, strict=True)
        if old != new
    ]
    assert flipped == [1] and stage.member(one).rotten and not stage.member(other).rotten


def disk_of(stage: Stage, number: int) -> dict[str, bytes]:
    return {name: bytes(inode.live) for name, inode in stage.member(number).disk.names.items()}


def test_damage_hits_a_member_that_is_down_and_spares_a_majority(stage: Stage) -> None:
    before = disk_of(stage, 1)
    stage.play("damage n1 wal gone")
    assert not stage.member(1).rotten and disk_of(stage, 1).keys() == before.keys(), "it is up"
    stage.play("crash n1 all", "damage n1 wal gone", "crash n2 all", "damage n2 wal gone")
    assert [stage.member(number).rotten for number in (1, 2, 3)] == [True, False, False]
    assert len(disk_of(stage, 1)) < len(before)
    stage.play("start n1")
    stage.wait_for(lambda: stage.member(1).gone)
    assert "the segment is missing" in stage.member(1).gone and stage.world.broken == []


def test_damage_spares_members_needed_after_an_in_flight_change(stage: Stage) -> None:
    leader = stage.leader()
    one = leader % 3 + 1
    stage.play(f"pause n{leader} for 5", f"remove n{leader}")
    stage.play(f"crash n{one} all", f"damage n{one} wal gone")
    assert not stage.member(one).rotten, "if the removal is appended, both remaining members are needed"
    stage.play(f"start n{one}")
    stage.wait_for(lambda: not stage.driver.electorates_under_way(), 20)
    assert stage.world.removed() == (), "the leader was replaced before it could commit that"
    stage.play(f"crash n{one} all", f"damage n{one} wal gone")
    assert stage.member(one).rotten and stage.world.broken == []


def test_damage_in_a_beyond_repair_scenario_spares_no_member() -> None:
    stage = Stage(Scenario(beyond_repair=True))
    stage.leader()
    for number in (1, 2, 3):
        stage.play(f"crash n{number} all", f"damage n{number} wal cut")
    assert all(stage.member(number).rotten for number in (1, 2, 3))
    stage.play("rot n1 snapshot")
    stage.close()


def test_only_the_current_snapshot_of_a_running_member_is_damaged(stage: Stage) -> None:
    stage.play("damage n1 snapshot flip", "c1 via n1 put k v", "snapshot n1")
    assert not stage.member(1).rotten, "it has no snapshot yet"
    stage.run(1)
    before = disk_of(stage, 1)
    stage.play("damage n1 snapshot flip")
    after = disk_of(stage, 1)
    assert stage.member(1).rotten and stage.member(1).running is not None
    assert [name.rpartition(".")[2] for name in before if before[name] != after[name]] == ["snap"]


def test_clock_drift_and_jump_survive_a_restart(stage: Stage) -> None:
    running = stage.member(1).running
    assert running is not None
    stage.play("drift n1 1.1", "jump n1 10")
    assert running.incarnation.drift == 1.1
    assert running.incarnation.local(stage.loop.now) == pytest.approx(stage.loop.now + 10)
    stage.play("kill n1", "start n1")
    again = stage.member(1).running
    assert again is not None and again.incarnation.drift == 1.1 and again.incarnation.offset == 10


def test_transfer_moves_leadership_to_the_target(stage: Stage) -> None:
    target = follower(stage)
    stage.play(f"transfer n{target}")
    stage.wait_for(lambda: stage.leaders() == [target], 1.0)


def test_snapshot_command_writes_a_snapshot(stage: Stage) -> None:
    stage.play("c1 via n1 put k v", "snapshot n1")
    stage.run(1)
    assert any(name.endswith(".snap") for name in stage.member(1).disk.names)


def test_a_member_joins_is_promoted_and_removed(stage: Stage) -> None:
    stage.play("add n4")
    stage.run(2)
    assert stage.world.voters() == (1, 2, 3)
    stage.play("promote n4")
    stage.wait_for(lambda: stage.world.voters() == (1, 2, 3, 4))
    stage.play("remove n4")
    stage.wait_for(lambda: stage.world.voters() == (1, 2, 3))


def test_change_queued_in_a_paused_member_counts_at_healing(stage: Stage) -> None:
    """Regression: the change is appended on resume, and then two members are no longer a majority."""
    stage.play("add n4")
    stage.run(2)
    leader = stage.leader()
    stage.play(f"pause n{leader} for 5", "promote n4")
    stage.run(0.5)
    assert sorted(map(sorted, stage.driver.electorates_under_way())) == [[1, 2, 3, 4]]
    scenario = Scenario(heal=Heal(9.0, ("n1", "n2")))
    chosen = choose_core(stage.world, scenario, stage.driver.electorates_under_way())
    assert len(chosen) == 3
    assert len(choose_core(stage.world, scenario, [])) == 2
    stage.wait_for(lambda: stage.driver.electorates_under_way() == [], 30.0)


def test_remove_leader_removes_the_current_leader(stage: Stage) -> None:
    leader = stage.leader()
    stage.play("remove leader")
    stage.wait_for(lambda: leader not in stage.world.voters() and stage.leaders() not in ([], [leader]))


def test_member_needed_in_place_of_a_corrupted_one_is_not_removed(stage: Stage) -> None:
    stage.member(1).rotten = True
    stage.play("remove n2")
    stage.run(1)
    assert stage.world.voters() == (1, 2, 3)


def test_request_to_a_stopped_member_definitely_fails(stage: Stage) -> None:
    stage.play("kill n2", "c1 via n2 put k v")
    (operation,) = stage.workload.sessions[0].history
    assert operation.outcome is Outcome.FAIL


def test_request_in_flight_at_a_crash_has_an_unknown_outcome(stage: Stage) -> None:
    stage.play("cut n1>n2 n2>n1 n1>n3 n3>n1 n2>n3 n3>n2")
    stage.loop.call_later(0.5, stage.play, "crash n1 all")
    stage.play("c1 via n1 put k v")
    (operation,) = stage.workload.sessions[0].history
    assert operation.outcome is Outcome.UNKNOWN


def test_client_times_out_without_a_response(stage: Stage) -> None:
    stage.play("pause n1", "c1 via n1 put k v")
    (operation,) = stage.workload.sessions[0].history
    assert operation.outcome is Outcome.UNKNOWN and operation.returned is None
