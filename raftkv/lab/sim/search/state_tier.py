"""Scenarios of the ``state`` tier: short, dense runs of the ``api`` workload, for the state machine.

Elections and idle members are most of the cost of other runs, and do not concern the state machine. These
runs have only the faults that do: snapshots, restarts from them, and installs on a member that lags.
"""

from collections.abc import Iterator
from random import Random

from raftkv.lab.sim.api.generate import API, generate_dense_operations
from raftkv.lab.sim.leader_churn import links_between
from raftkv.lab.sim.limits import LIMITS, draw_limits
from raftkv.lab.sim.network import Conditions
from raftkv.lab.sim.scenario import DiskSpeed, Fault, Heal, Scenario
from raftkv.lab.sim.search.event_patterns import short_retention

SECONDS = 7.0
"""Length of the safety phase."""

STATE_LIMITS = (
    *(
        name
        for name, limit in LIMITS.items()
        if limit.constants.startswith(("state.", "service.")) and not limit.replicated
    ),
    *("slice-keys", "compaction-revisions", "checkpoint-seconds", "watch-queue-bytes"),
    *("snapshot-write-bytes", "snapshot-sync-bytes"),
)
"""The limits that split the state machine's work into blocks and slices."""

SHARES = (0.4, 0.6, 0.8)
"""Choices for the fraction of ``STATE_LIMITS`` that are small in one seed."""

ADMISSION_LIMITS = ("pending-writes", "pending-bytes", "streams", "uncommitted-bytes", "unwritten-bytes")
"""Limits that stay large, because they would reject most of a burst before it reaches the state machine."""


def generate_state_scenario(seed: int, nodes: int) -> Scenario:
    """Generate the scenario of a seed."""
    random = Random(f"{seed}:state")
    return Scenario(
        nodes=nodes,
        seed=seed,
        options=_options(Random(f"{seed}:limits")),
        network=Conditions(0.0002, 0.002, 0.0, random.choice((0.0, 0.05))),
        disk=DiskSpeed(0.001, random.choice((0.001, 0.004))),
        faults=tuple(sorted(_faults(Random(f"{seed}:faults"), nodes), key=lambda fault: fault.at)),
        workload=API,
        operations=generate_dense_operations(Random(f"{seed}:words"), SECONDS, nodes),
        heal=Heal(SECONDS, tuple(f"n{number}" for number in range(1, nodes + 1))),
    )


def _options(random: Random) -> dict[str, str]:
    share = random.choice(SHARES)
    options = {"election-timeout": "500", "snapshot-count": str(random.choice((50, 100, 100_000)))}
    options |= short_retention(random)
    options |= {
        name: str(random.choice(LIMITS[name].values)) for name in STATE_LIMITS if random.random() < share
    }
    if random.random() < share:
        options["tiny-slices"] = "true"
    if random.random() < 0.3:
        options |= {
            name: one for name, one in draw_limits(random, options).items() if name not in ADMISSION_LIMITS
        }
    return options


def _faults(random: Random, nodes: int) -> Iterator[Fault]:
    """Yield episodes that each end with one member loading a snapshot, its own or the leader's."""
    at, numbers = random.uniform(1.5, 2.5), range(1, nodes + 1)
    while at < SECONDS - 1:
        number = random.choice(numbers)
        if nodes > 2 and random.random() < 0.6:
            seconds = round(random.uniform(0.3, 0.5), 3)  # usually too short for an election
            links = links_between([number], [one for one in numbers if one != number], "both")
            yield Fault(round(at, 3), "cut", tuple(f"n{one}>n{other}" for one, other in links), seconds)
            for share in (0.3, 0.6, 0.9):
                yield Fault(round(at + share * seconds, 3), "snapshot", ("leader",))
        else:
            yield Fault(round(at, 3), "snapshot", (f"n{number}",))
            words = (f"n{number}", random.choice(("kill", "nothing")))
            yield Fault(round(at + random.uniform(0.05, 0.4), 3), "restart", words, 0.02)
        at += random.uniform(0.7, 2.0)
