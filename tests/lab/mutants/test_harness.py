"""Mutants of the simulator itself, and the tests that catch them."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

import pytest

from raftkv.lab.sim.faults.driver import Driver
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import Fault
from raftkv.lab.sim.search.generate import DEFAULT_KINDS, PROFILES, generate_scenario
from raftkv.lab.sim.search.patterns.timed import FaultGenerator
from tests.lab.sim.search.test_generate import test_each_kind_generates_faults_on_its_own as each_kind_happens

SOME = {kind: 1.0 for kind in DEFAULT_KINDS if kind in ("weather", "pause", "slow disk", "clock")}


def every_fault_that_is_drawn_is_fired() -> None:
    """Check the fault counters of a run. It has no clients, which would make it ten times slower."""
    scenario = generate_scenario(1, replace(PROFILES["default"], kinds=SOME))
    result = run_scenario(replace(scenario, operations=()))
    fired = {name: count for name, count in result.marks.items() if name.startswith("drawn ")}
    assert fired == Counter(f"drawn {fault.kind}" for fault in scenario.faults)


def test_fault_kind_that_is_never_generated_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """H3: the generator yields nothing for one kind."""

    def nothing(_: FaultGenerator, _at: float) -> Iterator[Fault]:
        return iter(())

    each_kind_happens("weather")
    monkeypatch.setattr(FaultGenerator, "_weather", nothing)
    with pytest.raises(AssertionError):
        each_kind_happens("weather")


@pytest.mark.slow
def test_generated_fault_that_is_never_injected_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """H3: the driver drops one kind, which shows in the fault counters."""
    inject = Driver.inject

    def but_no_weather(self: Driver, fault: Fault) -> None:
        if fault.kind != "weather":
            inject(self, fault)

    every_fault_that_is_drawn_is_fired()
    monkeypatch.setattr(Driver, "inject", but_no_weather)
    with pytest.raises(AssertionError):
        every_fault_that_is_drawn_is_fired()
