"""Every workload runs in the simulator, and its checker catches the matching bugs."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from raftkv.lab.checkers import Outcome
from raftkv.lab.sim.checks.final import anomaly_of
from raftkv.lab.sim.clients import with_clock_faults
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import Fault, Heal, Operation, Scenario, format_scenario, parse_scenario
from raftkv.lab.sim.search import shrink
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.workloads import NAMES
from raftkv.lab.workloads.append import AppendWorkload
from raftkv.lab.workloads.counter import CounterWorkload
from raftkv.lab.workloads.port import ChangeHistory
from raftkv.schema.kv import TxnRequest
from raftkv.server.node.tasks.lessor import Lessor
from raftkv.server.service import KvService
from raftkv.server.service.concurrency import WaitQueue
from raftkv.server.service.watch import WatchStream

pytestmark = pytest.mark.slow

SHORT = 5.0
"""The time in seconds at which a shortened run heals."""


def short(seed: int, name: str, *, faults: bool = True) -> Scenario:
    """Return the first seconds of a seed's scenario."""
    scenario = generate_scenario(seed, PROFILES[name])
    assert scenario.heal is not None
    return replace(
        scenario,
        faults=tuple(fault for fault in scenario.faults if fault.at < SHORT) if faults else (),
        operations=tuple(one for one in scenario.operations if one.at < SHORT),
        heal=Heal(SHORT, scenario.heal.core),
    )


def run(seed: int, name: str, *, faults: bool = True) -> Result:
    return run_scenario(short(seed, name, faults=faults))


@pytest.mark.parametrize(
    "name",  # mixed and sessions cover the others
    [
        pytest.param(one, marks=[pytest.mark.long] * (one not in ("mixed", "sessions")))
        for one in (*NAMES, "api", "sessions")
        if one not in ("kv", "unfenced")
    ],
)
def test_workload_passes_and_is_deterministic(name: str) -> None:
    for seed in range(5):
        one, other = run(seed, name), run(seed, name)
        assert one.check == "", one.detail
        assert (one.digest, one.completed) == (other.digest, other.completed)
        if one.completed > 20:  # the faults of some seeds leave no leader in so short a run
            return
    pytest.fail("no seed completed more than 20 operations")


@pytest.mark.parametrize("name", NAMES)
def test_workload_round_trips_through_the_scenario_text(name: str) -> None:
    scenario = short(3, name)
    assert scenario.workload == name
    assert parse_scenario(format_scenario(scenario)) == scenario
    assert ("workload" in format_scenario(scenario)) is (name != "kv")


@pytest.mark.parametrize(("workload", "check"), [("unfenced", "overlap"), ("lock", "")])
def test_holder_that_outlives_its_lease_fails_the_check_only_without_fencing(workload, check) -> None:
    script = f"""# raftkv scenario 1
        nodes 1
        seed 4
        workload {workload}
        at 0 c1 via n1 acquire 2
        at 1 c2 via n1 acquire 1
        heal at 1.1 with n1
    """
    assert run_scenario(parse_scenario(script)).check == check


def test_run_finishes_when_the_workload_cannot_be_prepared() -> None:
    """The clients of a bank without accounts do nothing."""
    operations = (Operation(1.0, "c1", "n1", ("read",)),)
    faults = tuple(Fault(0.06, "crash", (f"n{number}", "all")) for number in (1, 2, 3))
    scenario = Scenario(workload="bank", operations=operations, faults=faults, heal=Heal(3.0, ("n1", "n2")))
    assert run_scenario(scenario).check == ""


def test_renaming_keys_keeps_the_workload_prefix_of_mixed_operations() -> None:
    operation = Operation(1.0, "c1", "n1", ("kv", "scan", "k1", "k2"))
    mixed = Scenario(workload="mixed", operations=(operation,))
    (renamed,) = shrink.with_names(mixed, {"k2": "k1", "kv": "odd"}).operations
    assert renamed.words == ("kv", "scan", "k1")


def test_clock_faults_bound_how_early_a_lease_may_expire() -> None:
    def with_faults(*faults: Fault) -> float:
        return with_clock_faults(ChangeHistory(()), Scenario(faults=faults)).slack_for(4)

    assert with_faults() == 0
    assert with_faults(Fault(1, "jump", ("n1", "1.5")), Fault(2, "jump", ("n2", "10"))) == 11.5
    assert with_faults(Fault(1, "drift", ("n1", "0.9"))) == 0
    assert with_faults(Fault(1, "drift", ("n1", "1.1"))) == pytest.approx(4 * (1 - 1 / 1.1))


# ---------------------------------------------------------------- bugs


def is_caught(name: str, *checks: str) -> bool:
    """Return whether one of three runs fails a check, which must be among ``checks`` if any are given."""
    found = (run(seed, name, faults=False).check for seed in range(3))
    # An exception may only mean that the test's patch no longer fits the code.
    return any(check in checks if checks else check and "Error in " not in check for check in found)


@pytest.mark.long
def test_lost_watch_event_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    take: Callable[..., bool] = WatchStream.take

    def forgetful(self: WatchStream, watch: Any, changes: Any) -> bool:
        return changes.revision % 5 == 0 or take(self, watch, changes)

    monkeypatch.setattr(WatchStream, "take", forgetful)
    assert is_caught("watch", "watch events", "watch progress")
    monkeypatch.setattr("raftkv.lab.sim.run.StepChecks.recovered", lambda *_: None)
    assert is_caught("watch", "reliable", "resumable", "converged", "bookmarkable")
    assert is_caught("mixed")


@pytest.mark.long
def test_ignored_compares_are_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    txn = KvService.txn

    async def unguarded(self: KvService, request: TxnRequest) -> Any:
        return await txn(self, replace(request, compare=[]))

    monkeypatch.setattr(KvService, "txn", unguarded)
    for name in ("append", "register", "counter"):
        assert is_caught(name)


def test_lock_granted_to_everyone_is_caught(monkeypatch: pytest.MonkeyPatch, long: bool) -> None:
    async def first_of_all(self: WaitQueue, place: Any) -> Any:
        return (await self._read(place))._replace(older=None)

    monkeypatch.setattr(WaitQueue, "wait_for_front", first_of_all)
    assert is_caught("lock", "exclusion", "fencing")
    assert not long or is_caught("election")


def test_leases_that_never_expire_are_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    start = Lessor._start
    monkeypatch.setattr(Lessor, "_start", lambda self, lease, seconds: start(self, lease, seconds + 100))
    assert is_caught("lease")


def test_leases_that_expire_early_are_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    start = Lessor._start
    monkeypatch.setattr(Lessor, "_start", lambda self, lease, seconds: start(self, lease, seconds * 0.3))
    assert is_caught("lease")


def test_a_failure_of_a_counter_is_dated_by_its_first_wrong_answer() -> None:
    workload = CounterWorkload(3)
    writer, reader, late = map(workload.client, range(3))
    writer.record(("add", 4), 1.0, 1.5, None, Outcome.OK)
    reader.record(("read",), 2.0, 2.5, 0, Outcome.OK)
    late.record(("read",), 3.0, 3.5, None, Outcome.OK)
    [finding] = workload.check(ChangeHistory([]))
    failure = anomaly_of(finding, number_at=lambda client, time: 0)
    assert (failure.check, failure.at, failure.facts.client) == ("out-of-bounds", 2.5, 1)


def test_a_failure_of_transactions_is_dated_by_its_first_wrong_answer() -> None:
    workload = AppendWorkload(3)
    writer, reader, late = map(workload.client, range(3))

    def read(client: Any, time: float, key: str, elements: tuple[int, ...]) -> None:
        client.record(("txn", (("r", key, None),)), time, time + 0.5, (("r", key, elements),), Outcome.OK)

    steps = (("append", "x", 1),)
    writer.record(("txn", steps), 1.0, 5.0, steps, Outcome.OK)
    read(reader, 2.0, "x", (1,))
    read(late, 3.0, "x", ())
    read(reader, 6.0, "y", (9,))
    [finding] = workload.check(ChangeHistory([]))
    failure = anomaly_of(finding, number_at=lambda client, time: 0)
    assert (failure.check, failure.at, failure.facts.client) == ("G-single-realtime", 3.5, 2)
    assert "process c2: read x []; called at 3.0, answered at 3.5" in failure.detail
