"""The coverage thresholds below which a run is inconclusive."""

import pytest

from raftkv.lab.chaos.checks.coverage import (
    Thresholds,
    covered,
    leader_changes,
    measure,
    shortcomings,
    unavailable,
)
from raftkv.lab.chaos.interface import Effect, FaultRecord, NodeState
from raftkv.lab.chaos.record import ClientOperation, Sample

THRESHOLDS = Thresholds((("kill-all", "kill"), ("split", "partition")), 60.0)


def done(call: float, outcome: str = "ok") -> ClientOperation:
    returned = None if outcome == "unknown" else call + 0.01
    return ClientOperation(call, returned, 0, "n1", "kv", "get k1", outcome)


def fault(kind: str, group: str, begun: float, ended: float) -> FaultRecord:
    return FaultRecord(kind, group, ("n1",), "", begun, ended, (Effect("process ended", 1.0),))


def sample(time: float, term: int, leader: str) -> Sample:
    nodes = tuple(
        NodeState(name, True, "leader" if name == leader else "follower", term) for name in ("n1", "n2", "n3")
    )
    return Sample(time, nodes)


OPERATIONS = [done(number / 250) for number in range(250 * 60)]
SAMPLES = [sample(0.0, 1, "n1"), sample(10.0, 2, "n2"), sample(20.0, 3, "n1"), sample(30.0, 4, "n3")]
FAULTS = [
    fault("kill-one", "kill", 0.0, 20.0),
    fault("kill-all", "kill", 15.0, 30.0),
    fault("split", "partition", 40.0, 55.0),
]


def reasons(
    operations: list[ClientOperation] = OPERATIONS,
    samples: list[Sample] = SAMPLES,
    faults: list[FaultRecord] = FAULTS,
    thresholds: Thresholds = THRESHOLDS,
) -> list[str]:
    return shortcomings(measure(operations, samples, faults, thresholds), thresholds)


def only(found: list[str]) -> str:
    assert len(found) == 1, found
    return found[0]


def test_run_that_meets_all_thresholds_is_conclusive() -> None:
    assert reasons() == []


def test_the_rate_of_operations_does_not_matter():
    assert reasons(OPERATIONS[::125]) == []  # two a second


def test_too_few_acknowledged_operations():
    thresholds = THRESHOLDS._replace(kinds=())
    assert (
        only(reasons(OPERATIONS[:9], thresholds=thresholds))
        == "9 acknowledged operations in 60 s; at least 10 needed (--min-ops); raise --time"
    )
    assert reasons(OPERATIONS[:10], thresholds=thresholds) == []
    assert reasons(OPERATIONS[:9], thresholds=thresholds._replace(min_ops=9)) == []


def test_many_operations_do_not_cover_a_fault_that_came_after_them():
    found = only(reasons(OPERATIONS[: 250 * 39]))
    assert found.startswith("1 of 2 kinds of fault were covered")
    assert found.endswith("fewer than 10 operations (--min-ops) during and after: split")


def test_operations_are_counted_during_a_fault_and_for_ten_seconds_after_it():
    operations = [done(call) for call in (49, 51, 52, 59, 61, 69, 71)] + [
        done(55, "fail"),
        done(62, "unknown"),
    ]
    faults = [fault("split", "partition", 50.0, 60.0)]
    for min_ops, is_covered in ((5, True), (6, False)):
        figures = measure(operations, SAMPLES, faults, THRESHOLDS._replace(min_ops=min_ops))
        assert figures.coverage == [("split", 50.0, 3, 2, is_covered)]


def test_an_outage_is_covered_by_the_operations_after_it():
    assert reasons([one for one in OPERATIONS if not 14 < one.call < 31]) == []


def test_last_faults_of_a_run_without_a_recovery_phase_need_no_operations():
    assert reasons(OPERATIONS[: 250 * 39], thresholds=THRESHOLDS._replace(recovery=False)) == []
    assert "kill-all" in only(reasons(OPERATIONS[: 250 * 9], thresholds=THRESHOLDS._replace(recovery=False)))


def test_failed_operations_do_not_count() -> None:
    refused = [done(one.call, "fail") for one in OPERATIONS]
    assert any("0 acknowledged" in reason for reason in reasons(refused))


def test_too_many_unknown_outcomes() -> None:
    unknown = [done(number / 100, "unknown") for number in range(3800)]
    assert "are indeterminate" in only(reasons(OPERATIONS + unknown))
    assert reasons(OPERATIONS + unknown[:3700]) == []


def test_a_run_without_faults_is_not_told_to_choose_fewer():
    unknown = [done(number / 100, "unknown") for number in range(3800)]
    reason = only(reasons(OPERATIONS + unknown, faults=[], thresholds=THRESHOLDS._replace(kinds=())))
    assert "--clients" in reason
    assert "--faults" not in reason


def test_failed_operations_do_not_dilute_the_unknown_share() -> None:
    unknown = [done(number / 100, "unknown") for number in range(3800)]
    refused = [done(number / 1000, "fail") for number in range(60_000)]
    assert "are indeterminate" in only(reasons(OPERATIONS + unknown + refused))


def test_too_little_time_under_faults() -> None:
    faults = [*FAULTS[:2], FAULTS[2]._replace(ended=45.0)]
    assert "58% of the time" in only(reasons(faults=faults))


def test_kind_without_effect_is_not_covered() -> None:
    assert "split" in only(reasons(faults=[*FAULTS[:2], FAULTS[2]._replace(effects=())]))
    assert "split" in only(reasons(faults=[*FAULTS[:2], FAULTS[2]._replace(error="no")]))


def test_too_few_leader_changes() -> None:
    assert "2 leader changes" in only(reasons(samples=SAMPLES[:3]))


def test_no_kill_of_the_whole_cluster() -> None:
    faults = [FAULTS[0], FAULTS[1]._replace(effects=()), FAULTS[2]]
    assert any("whole cluster" in reason for reason in reasons(faults=faults))
    others = Thresholds((("kill-one", "kill"), ("split", "partition")), 60.0)
    assert reasons(faults=faults, thresholds=others) == []
    early = THRESHOLDS._replace(seconds=29.0)
    assert not any("whole cluster" in reason for reason in reasons(faults=faults, thresholds=early))


def test_without_faults_only_the_operations_count() -> None:
    thresholds = THRESHOLDS._replace(kinds=())
    assert reasons(samples=[], faults=[], thresholds=thresholds) == []


def test_faults_that_depose_no_leader_need_no_leader_changes() -> None:
    thresholds = Thresholds((("slow disk", "disk"),), 60.0)
    assert (
        reasons(samples=SAMPLES[:1], faults=[fault("slow disk", "disk", 0.0, 50.0)], thresholds=thresholds)
        == []
    )


@pytest.mark.parametrize(("seconds", "changes"), [(10.0, 0), (20.0, 1), (40.0, 2), (60.0, 3), (600.0, 3)])
def test_a_short_run_needs_fewer_leader_changes(seconds: float, changes: int) -> None:
    thresholds = Thresholds((("kill-one", "kill"),), seconds)
    operations = [done(number / 250) for number in range(int(250 * seconds))]
    faults = [fault("kill-one", "kill", 0.0, seconds)]
    assert reasons(operations, SAMPLES[: changes + 1], faults, thresholds) == []
    if changes:
        assert "leader changes" in only(reasons(operations, SAMPLES[:changes], faults, thresholds))


def test_short_run_needs_fewer_kinds_but_at_least_one() -> None:
    kinds = tuple((f"kind {number}", "disk") for number in range(6))
    operations = OPERATIONS[: 250 * 20]
    thresholds = Thresholds(kinds, 20.0)
    two = [fault("kind 0", "disk", 0.0, 10.0), fault("kind 1", "disk", 10.0, 20.0)]
    assert reasons(operations, SAMPLES, two, thresholds) == []
    assert "at least 2" in only(reasons(operations, SAMPLES, [two[0]._replace(ended=20.0)], thresholds))
    short = Thresholds(kinds, 5.0)
    none = [two[0]._replace(effects=())]
    assert "at least 1" in only(reasons(OPERATIONS[: 250 * 5], SAMPLES, none, short))


def test_events_after_the_workload_phase_are_not_counted() -> None:
    found = measure([*OPERATIONS, done(61.0)], SAMPLES, [fault("split", "partition", 50.0, 90.0)], THRESHOLDS)
    assert found.operations == len(OPERATIONS)
    assert found.fault_share == pytest.approx(10 / 60)


def test_overlapping_faults_count_once() -> None:
    assert covered([(5.0, 9.0), (0.0, 2.0), (1.0, 3.0), (6.0, 7.0)], 8.0) == 6.0


def test_stale_leaders_and_leaderless_samples_are_not_leader_changes() -> None:
    samples = [
        sample(0, 2, "n1"),
        sample(1, 1, "n2"),
        sample(2, 2, ""),
        sample(3, 2, "n1"),
        sample(4, 3, "n1"),
    ]
    assert leader_changes(samples) == 1
    assert leader_changes([]) == 0


def test_leaders_between_two_samples_are_counted_by_their_terms():
    assert leader_changes([sample(0, 2, "n1"), sample(1, 4, "n1")]) == 2
    assert (
        leader_changes([sample(0, 2, ""), sample(1, 3, "n2")]) == 1
    )  # the first leader was killed immediately
    assert leader_changes([sample(0, 2, "n1"), sample(1, 9, "")]) == 0  # no election was won


@pytest.mark.parametrize(
    "line", ["n1: became leader in term {}", '{{"level":"info","msg":"8e9e05c5 became leader at term {}"}}']
)
def test_logs_name_every_term_that_had_a_leader(line, tmp_path):
    logs = [tmp_path / name for name in ("n1.log", "n2.log", "never-started.log")]
    logs[0].write_text(f"{line.format(2)}\nn1: became candidate in term 3\n{line.format(7)}\n")
    logs[1].write_bytes(b"\xff\n" + line.format(4).encode())
    assert leader_changes([sample(0, 2, "n1")], logs) == 2


def test_second_without_acknowledgement_is_a_window_of_unavailability() -> None:
    operations = [done(0.5), done(0.9), done(3.0), done(3.5, "unknown"), done(4.5, "fail")]
    assert unavailable(operations, 6.0) == [(0.91, 3.01), (3.01, 6.0)]


@pytest.mark.parametrize(
    ("seconds", "sequence", "needed"), [(30, 0, 4), (30, 15, 2), (30, 29, 1), (90, 30, 8)]
)
def test_the_kinds_are_in_proportion_to_the_time_that_the_sequence_has_left(seconds, sequence, needed):
    facts = {
        "kinds": [[name, "partition"] for name in "abcdefgh"],
        "time": seconds,
        "sequence_seconds": sequence,
    }
    assert Thresholds.of(facts).kinds_needed == needed
