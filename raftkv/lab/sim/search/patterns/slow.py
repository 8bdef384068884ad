"""Slow seeds: other timers, and a network or disks that stay almost as slow as counts as healthy.

Such a cluster must serve every request and expire leases on time. A timer that assumes a fast network, or a
retry that discards a late answer, fails here.
"""

from dataclasses import replace
from typing import NamedTuple

from raftkv.lab.sim.api.generate import API
from raftkv.lab.sim.checks.health import MAX_DELAY_TIMEOUTS
from raftkv.lab.sim.scenario import DiskSpeed, Operation, Scenario


class Slowness(NamedTuple):
    """A seed's timers in milliseconds, and its slow ``parts``: "network", "disk" or both."""

    heartbeat_interval: int
    election_timeout: int
    parts: tuple[str, ...]


SLOWNESSES = (
    Slowness(50, 1500, ("network",)),
    Slowness(100, 2000, ("network", "disk")),
    Slowness(100, 2500, ("network",)),
    Slowness(200, 3000, ("disk",)),
    Slowness(400, 2000, ("network",)),
    Slowness(100, 3000, ("network",)),
    Slowness(100, 2000, ("disk",)),
)
"""For consecutive slow seeds. With longer timeouts, a run would end before the availability checks apply."""

DELAY_SHARES = (0.75, 0.95)
FSYNC_SHARES = (0.45, 0.9)
"""The ranges of a message's delay and of an fsync, as fractions of the longest that is healthy."""

IDLE_LEASE = Operation(4.0, "c199", "n1", ("grant", "ID=199", "TTL=15"))
"""The grant of a lease that nobody renews. The others seldom count down for long enough to be late."""


def with_slowness(scenario: Scenario, slowness: Slowness) -> Scenario:
    """Return the scenario with these timers, and with delays to match."""
    heartbeat, election, parts = slowness
    options = {**scenario.options, "heartbeat-interval": str(heartbeat), "election-timeout": str(election)}
    limit = MAX_DELAY_TIMEOUTS * election / 1000
    network, disk, operations = scenario.network, scenario.disk, scenario.operations
    if "network" in parts:
        shortest, longest = (round(share * limit, 6) for share in DELAY_SHARES)
        network = replace(network, shortest=shortest, longest=longest)
    if "disk" in parts:
        disk = DiskSpeed(*(round(share * limit, 6) for share in FSYNC_SHARES))
    if not scenario.faults:
        network = replace(network, loss=0.0)  # a lost message suspends the availability checks
    if scenario.workload == API:
        operations = tuple(sorted((*operations, IDLE_LEASE), key=lambda operation: operation.at))
    return replace(scenario, options=options, network=network, disk=disk, operations=operations)
