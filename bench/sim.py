"""Speed of the simulator on one core, and the cost of its checks.

::

    python bench/sim.py 0..20                 CPU seconds per seed, operations, share of time with a fault
    python bench/sim.py 0..20 --profile light one tier or profile instead of all tiers
    python bench/sim.py 0..20 --ablation      also without Raft's invariants, and without clients

Each seed runs ``--repeat`` times and the fastest counts, to filter out noise from other processes. Simulated
runs always have all checks on; only ``--ablation`` turns one off.
"""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import NamedTuple

from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import SAFETY_END, Scenario
from raftkv.lab.sim.search.campaign import Job, run_seed
from raftkv.lab.sim.search.tiers import Tier
from raftkv.lab.sim.world.tracer import NO_TRACER, TimedObserver, Tracer


class Measured(NamedTuple):
    """Averages per seed: CPU seconds, completed operations, seconds with a fault, and messages."""

    seconds: float
    completed: float
    fault_seconds: float
    messages: float
    failed: list[int]


class NoInvariants(Tracer):
    """A tracer whose observer records every step but checks no invariant."""

    def observer(self, clock: Callable[[], float]) -> TimedObserver:
        """See ``Tracer``."""
        observer = TimedObserver()
        observer.rules = ()
        return observer


def measure(scenarios: Sequence[Scenario], repeat: int, tracer: Tracer = NO_TRACER) -> Measured:
    """Run each scenario ``repeat`` times; the fastest counts."""
    seconds, completed, faults, messages = 0.0, 0, 0.0, 0
    failed = []
    for scenario in scenarios:
        times = []
        for _ in range(repeat):
            begun = time.process_time()
            result = run_scenario(scenario, tracer=tracer)
            times.append(time.process_time() - begun)
        seconds += min(times)
        completed += result.completed
        faults += result.fault_seconds
        messages += result.messages["sent"]
        if not result.passed:
            failed.append(scenario.seed)
    size = len(scenarios)
    return Measured(seconds / size, completed / size, faults / size, messages / size, failed)


def line(name: str, found: Measured) -> str:
    """Return a line of the report."""
    return (
        f"{name:24} {found.seconds:6.3f} s a seed  {1 / found.seconds:5.2f} seeds/s  "
        f"{found.completed:6.0f} operations  fault {found.fault_seconds / SAFETY_END:4.0%}  "
        f"{found.messages:6.0f} messages  failed {found.failed}\n"
    )


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("seeds", help="A..B, without B")
    parser.add_argument("--profile", default="default")
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--ablation", action="store_true")
    options = parser.parse_args(arguments)
    begin, end = map(int, options.seeds.split(".."))
    job = Job(options.profile)
    seeds = {tier: [seed for seed in range(begin, end) if job.plan(seed).tier is tier] for tier in Tier}
    if batches := seeds.pop(Tier.CORE):
        spent = [min(run_seed(job, seed).cpu_seconds for _ in range(options.repeat)) for seed in batches]
        sys.stdout.write(f"core tier: {sum(spent) / len(spent):.3f} CPU seconds per seed\n")
    for tier, some in seeds.items():
        if some:
            report(tier, [job.scenario(seed) for seed in some], options)
    return 0


def report(tier: Tier, scenarios: Sequence[Scenario], options: argparse.Namespace) -> None:
    """Measure and print the whole-node runs of one tier."""
    sys.stdout.write(line(f"{tier.value} tier", measure(scenarios, options.repeat)))
    if options.ablation:
        sys.stdout.write(line("no invariants", measure(scenarios, options.repeat, NoInvariants())))
        idle = [replace(scenario, operations=()) for scenario in scenarios]
        sys.stdout.write(line("no clients", measure(idle, options.repeat)))


if __name__ == "__main__":
    sys.exit(main())
