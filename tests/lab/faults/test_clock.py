import pytest

from raftkv.lab.faults.clock import ClockEffects, FaultyClock
from raftkv.lab.faults.spec import ClockFault

pytestmark = pytest.mark.slow


class Clocks:
    wall = 1e9
    elapsed = 50.0

    def __init__(self) -> None:
        self.faulty = FaultyClock(lambda: self.wall, lambda: self.elapsed)

    def let_pass(self, seconds: float) -> None:
        self.wall += seconds
        self.elapsed += seconds


def test_clock_without_a_fault_is_correct() -> None:
    clocks = Clocks()
    clocks.let_pass(7)
    assert clocks.faulty.time() == 1e9 + 7
    assert clocks.faulty.effects == ClockEffects()


def test_clock_jumps_immediately_and_then_drifts() -> None:
    clocks = Clocks()
    clocks.let_pass(10)
    clocks.faulty.set(ClockFault(jump_ms=-5000, drift_ppm=200_000))
    assert clocks.faulty.time() == 1e9 + 5
    clocks.let_pass(10)
    assert clocks.faulty.time() == 1e9 + 20 - 5 + 2
    assert clocks.faulty.offset_ms == pytest.approx(-3000)
    assert clocks.faulty.effects == ClockEffects(reads=2, largest_offset_ms=5000)
    clocks.faulty.set(ClockFault(drift_ppm=-1_000_000))  # the clock is frozen
    at = clocks.faulty.time()
    clocks.let_pass(3600)
    assert clocks.faulty.time() == at
    clocks.faulty.set(ClockFault())
    assert clocks.faulty.time() == clocks.wall
