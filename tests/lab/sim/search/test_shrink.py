"""Shrinking keeps what the failure needs, removes the rest, and preserves the failing check."""

from collections.abc import Callable
from functools import partial

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import (
    RELIABLE,
    Conditions,
    Fault,
    Heal,
    Operation,
    Scenario,
    format_scenario,
    parse_scenario,
)
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.sim.search.shrink import (
    Limits,
    NothingToShrink,
    Run,
    in_order,
    last_seconds,
    script_of,
    shrink,
    sooner,
    times_of,
    with_names,
    with_nodes,
)
from tests.raft.overrides import AnswersAtOnce

pytestmark = pytest.mark.slow

NEEDED_FAULT = Fault(7.123, "crash", ("n2", "all"))
NEEDED_OPERATION = Operation(9.456, "c2", "n1", ("put", "k3", "c2.7"))


def large() -> Scenario:
    """Return a large scenario that includes the needed fault and operation."""
    scenario = generate_scenario(3, PROFILES["kv"], 5)
    faults = (*scenario.faults, NEEDED_FAULT)
    operations = (*scenario.operations, NEEDED_OPERATION)
    network = Conditions(0.001, 0.02, loss=0.01)
    whole = Scenario(5, 3, scenario.options, network, scenario.disk, faults, operations, scenario.heal)
    return in_order(whole)


def needs(scenario: Scenario) -> bool:
    """Return whether the scenario triggers the imaginary bug: a crash of n2 followed by a put."""
    crashes = [fault.at for fault in scenario.faults if fault.words == NEEDED_FAULT.words]
    puts = [one.at for one in scenario.operations if one.words[0] == "put"]
    return any(crash < put for crash in crashes for put in puts) and scenario.nodes >= 2


def judged(scenario: Scenario) -> Result:
    """Stand in for a run, failing if the scenario triggers the imaginary bug."""
    result = Result(scenario.seed, failed_at=24.0)
    if needs(scenario):
        result.check = "made up"
    return result


def test_only_what_the_failure_needs_is_left() -> None:
    shrunk = shrink(large(), judged)
    left = shrunk.scenario
    assert shrunk.complete
    assert [fault.words for fault in left.faults] == [NEEDED_FAULT.words]
    assert [one.words[0] for one in left.operations] == ["put"]
    assert (left.nodes, left.network, left.options) == (2, RELIABLE, {})
    assert left.heal is not None and left.heal.at < 5
    assert len(format_scenario(left).splitlines()) == 6


def test_times_become_short_numbers() -> None:
    left = shrink(large(), judged).scenario
    assert all(len(f"{at:g}") <= 3 for at in times_of(left))


def failing(bug: Callable[[Scenario], bool]) -> Run:
    """Return a stand-in for a run that fails when ``bug`` holds for the scenario."""
    return lambda scenario: Result(scenario.seed, "made up" if bug(scenario) else "", failed_at=24.0)


def test_requests_share_one_key_and_get_short_values() -> None:
    shrunk = shrink(large(), failing(lambda one: sum(o.words[0] == "put" for o in one.operations) >= 2))
    assert [one.words[2] for one in shrunk.scenario.operations] == ["v1", "v2"]
    assert len({one.words[1] for one in shrunk.scenario.operations}) == 1


def test_a_time_keeps_the_digits_it_needs() -> None:
    scenario = Scenario(faults=(NEEDED_FAULT,))
    shrunk = shrink(scenario, failing(lambda one: any(7.1 < fault.at < 7.2 for fault in one.faults)))
    [at] = times_of(shrunk.scenario)
    assert 7.1 < at < 7.2 and round(at, 2) == at


def test_last_seconds_are_shifted_and_keep_active_faults() -> None:
    cut, over = (Fault(at, "cut", ("n1>n2",), 5.0) for at in (6.0, 3.0))
    asked = tuple(Operation(at, "c1", "n1", ("get", "k1")) for at in (8.0, 9.5, 12.0))
    scenario = Scenario(faults=(over, cut), operations=asked, heal=Heal(11, ("n1", "n2")))
    last = last_seconds(scenario, 11.0, 2.0, 1.0)
    assert last.faults == (Fault(1.0, "cut", ("n1>n2",), 2.0),)
    assert [one.at for one in last.operations] == [1.5]
    assert last.heal == Heal(3.0, ("n1", "n2"))


def test_cause_of_a_failure_after_healing_is_sought_before_healing() -> None:
    """No candidate may heal before the members have started, because even a correct core fails that."""
    healings = []

    def run(scenario: Scenario) -> Result:
        assert scenario.heal is not None
        healings.append(scenario.heal.at)
        return Result(scenario.seed, "made up" if len(scenario.operations) > 3 else "", failed_at=44.0)

    shrunk = shrink(large(), run)
    assert len(shrunk.scenario.operations) == 4 and min(healings) > 0.0


def test_cause_near_the_failure_is_found_in_few_runs() -> None:
    """The number of runs does not depend on how much happened before."""
    shrunk = shrink(large(), failing(lambda one: bool(one.operations)))
    assert len(shrunk.scenario.operations) == 1 and shrunk.runs < 100


def test_a_cut_keeps_the_links_it_needs() -> None:
    cut = Fault(2.0, "cut", ("n1>n2", "n2>n1", "n1>n3", "n3>n1"), 5.0)
    scenario = Scenario(faults=(cut,), heal=Heal(9, ("n1", "n2", "n3")))
    shrunk = shrink(scenario, failing(lambda one: any("n3>n1" in fault.words for fault in one.faults)))
    assert [fault.words for fault in shrunk.scenario.faults] == [("n3>n1",)]


def test_invalid_candidate_is_skipped() -> None:
    """An example is the start of a member that was never added."""

    def run(scenario: Scenario) -> Result:
        if not any(one.client == "c1" for one in scenario.operations):
            raise ConfigError("c1 is needed")
        return judged(scenario)

    assert "c1" in {one.client for one in shrink(large(), run).scenario.operations}


def test_candidate_that_fails_another_check_is_rejected() -> None:
    """Every candidate fails, but only those with the needed events fail the original check."""

    def run(scenario: Scenario) -> Result:
        return Result(scenario.seed, "made up" if needs(scenario) else "another", failed_at=24.0)

    shrunk = shrink(large(), run)
    assert shrunk.result.check == "made up"
    assert needs(shrunk.scenario)


def test_check_name_includes_the_invariant_name() -> None:
    result = run_scenario(generate_scenario(0, PROFILES["calm"]), AnswersAtOnce)
    assert result.check == "rule sent_term_is_durable"


def test_search_is_deterministic() -> None:
    """The whole sequence of candidates is the same, not only the result."""
    asked: list[list[str]] = [[], []]

    def noting(texts: list[str]) -> Run:
        def run(scenario: Scenario) -> Result:
            texts.append(format_scenario(scenario))
            return judged(scenario)

        return run

    for texts in asked:
        shrink(large(), noting(texts))
    assert asked[0] == asked[1]
    assert len(asked[0]) == len(set(asked[0])) > 50


@pytest.mark.parametrize("runs", [1, 2, 30])
def test_no_more_runs_are_made_than_allowed(runs: int) -> None:
    made = []

    def run(scenario: Scenario) -> Result:
        made.append(scenario)
        return judged(scenario)

    shrunk = shrink(large(), run, Limits(runs=runs))
    assert (len(made), shrunk.runs, shrunk.complete) == (runs, runs, False)
    assert needs(shrunk.scenario)


def test_the_time_is_bounded() -> None:
    shrunk = shrink(large(), judged, Limits(seconds=0.0))
    assert (shrunk.runs, shrunk.complete) == (1, False)


def test_passing_scenario_cannot_be_shrunk() -> None:
    with pytest.raises(NothingToShrink, match="seed 3 passes"):
        shrink(large(), lambda scenario: Result(scenario.seed))


def test_other_seeds_are_tried_to_remove_a_large_part() -> None:

    def run(scenario: Scenario) -> Result:
        quiet = not scenario.operations
        fails = not quiet or scenario.seed == 5
        return Result(scenario.seed, "made up" if fails else "", failed_at=24.0)

    shrunk = shrink(large(), run)
    assert (shrunk.scenario.operations, shrunk.scenario.seed) == ((), 5)


def test_a_planted_bug_becomes_a_script_that_replays_bit_for_bit() -> None:
    run = partial(run_scenario, make=AnswersAtOnce)
    shrunk = shrink(generate_scenario(0, PROFILES["default"]), run)
    script = script_of(shrunk, "seed 0")
    assert len(script.splitlines()) <= 8
    assert script.splitlines()[1].startswith("# rule sent_term_is_durable: ")
    assert script.splitlines()[2] == "# from seed 0"
    again = run(parse_scenario(script))
    assert (again.check, again.digest) == (shrunk.result.check, shrunk.result.digest)
    assert run_scenario(parse_scenario(script)).passed


def test_dropping_nodes_removes_their_faults_and_moves_their_clients() -> None:
    scenario = Scenario(
        nodes=3,
        faults=(
            Fault(1, "crash", ("n3", "all")),
            Fault(2, "cut", ("n1>n2", "n1>n3"), 1.0),
            Fault(3, "cut", ("n3>n2",), 1.0),
            Fault(4, "weather", ("1ms..2ms",), 1.0),
        ),
        operations=(Operation(1, "c1", "n3", ("get", "k1")),),
        heal=Heal(5, ("n2", "n3")),
    )
    fewer = with_nodes(scenario, 2)
    assert fewer.faults == (Fault(2, "cut", ("n1>n2",), 1.0), Fault(4, "weather", ("1ms..2ms",), 1.0))
    assert fewer.operations[0].via == "n1"
    assert fewer.heal == Heal(5, ("n2",))


@pytest.mark.parametrize(
    ("words", "renamed"),
    [
        (("put", "k2", "v"), ("put", "k1", "v")),
        (("scan", "k1", "k2", "k3"), ("scan", "k1", "k3")),
        (("move", "k1", "k2", "v"), ("cas", "k1", "v")),
        (("compact",), ("compact",)),
    ],
)
def test_operations_stay_valid_when_keys_are_renamed(
    words: tuple[str, ...], renamed: tuple[str, ...]
) -> None:
    scenario = Scenario(operations=(Operation(1, "c1", "n1", words),))
    assert with_names(scenario, {"k2": "k1"}).operations[0].words == renamed


def test_later_events_move_together() -> None:
    scenario = Scenario(
        faults=(Fault(1, "kill", ("n1",)), Fault(9, "start", ("n1",))),
        operations=(Operation(9.5, "c1", "n1", ("get", "k1")),),
        heal=Heal(12, ("n1", "n2", "n3")),
    )
    moved = sooner(scenario, 9, 7)
    assert times_of(moved) == [1, 2, 2.5]
    assert moved.heal is not None and moved.heal.at == 5
