"""Generates a scenario from a seed: the faults, their timing, and the clients' operations.

Each seed first chooses which fault kinds it uses at all (swarm testing), because varied subsets find more
bugs than all kinds together. Each aspect has its own random stream, so changing one does not reshuffle the
others.

The faults stay within what a correct cluster must survive: corrupted, wiped and removed members are at most a
minority, while crashes may lose unsynced data on all members simultaneously. The ``beyond`` profile
deliberately exceeds this and corrupts any number of disks. A correct cluster may then become unavailable, but
must never return a wrong result.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from math import ceil
from random import Random

from raftkv.lab.sim.api.generate import API, API_WORKLOADS, generate_operations
from raftkv.lab.sim.scenario import (
    OFF,
    SAFETY_END,
    Conditions,
    DiskSpeed,
    Heal,
    Operation,
    Scenario,
    client_number,
)
from raftkv.lab.sim.search.aims import Aim
from raftkv.lab.sim.search.patterns.disk_calls import storage_limits
from raftkv.lab.sim.search.patterns.events import EVENT_PATTERNS
from raftkv.lab.sim.search.patterns.overlays import (
    as_read,
    with_calls_to_newcomers,
    with_cold_start,
    with_learner,
    with_long_fault,
    with_operator_requests,
)
from raftkv.lab.sim.search.patterns.pairs import draw_state, with_pairs
from raftkv.lab.sim.search.patterns.slow import Slowness, with_slowness
from raftkv.lab.sim.search.patterns.timed import DISK_KINDS, SELF_DRAWN, generate_faults
from raftkv.lab.sim.world.limits import draw_limits, draw_merging
from raftkv.lab.workloads import NAMES, make
from raftkv.lab.workloads.kv import SIZES, STYLES, KvWorkload, key_names

OTHERS = (OFF, OFF, "cut", "deaf", "mute")
"""Weighted choices for the fate of members that are not healed."""

BURST_INTERVALS_SECONDS = (0.0, 0.25, 0.5, 0.5)
"""Choices for the interval in seconds at which all clients send together; 0 means independently."""

AIMED_SECONDS = 16.0
"""Length of an aimed seed's safety phase: about six episodes."""

AIMED_NETWORK, AIMED_DISK = Conditions(0.001, 0.004), DiskSpeed(0.001, 0.003)
"""The speeds in an aimed seed. The times in the recipes are too short for much slower links or disks."""

SLOW_STEPS_SHARE = 0.3
"""The fraction of light seeds in which running code takes time."""

REORDERING_SHARE = 0.3
"""The fraction of seeds whose network reorders messages."""

ROAMING_SHARE = 0.7
"""The fraction of clients that choose a member for each request. The others stay with one."""

LONG_PAUSE_SHARE = 0.05
"""The fraction of a client's pauses that are three times as long as usual."""

READ_ONLY_SHARE = 0.25
"""The fraction of ``api`` and ``kv`` seeds that have read-only periods."""

MAX_READ_ONLY_SECONDS = 10.0
"""The maximum length of a read-only period, in seconds."""

LEASE_READ_WORKLOADS = (API, "register", "append", "set", "counter", "bank")
"""The workloads that sometimes run with lease reads too."""

API_OPTIONS = {"checkpoint-seconds": "1", "auth-token-ttl": "2", "max-request-bytes": "700"}
"""Options whose promises only the ``api`` workload puts to the test, with values that a short run reaches."""

API_OPTION_SHARE = 0.3
CORRUPTION_CHECK_SHARE = 0.3
AUTO_COMPACTION_SHARE = 0.4
LEASE_READS_SHARE = 0.25
"""The fractions of seeds that set each of these options, if their workload allows it."""

DEFAULT_SIZES = {
    "append-entries": ("", "", "", "", "3"),
    "append-bytes": ("", "", "", "", "500"),
    "chunk-bytes": ("", "", "512"),
    "tiny-slices": ("", "", "true"),
    "lockstep": ("", "true"),
}
"""Weighted choices for the scenario options in ``Sizes``; "" keeps the default."""


@dataclass(frozen=True, slots=True)
class Profile:
    """The distributions from which a campaign generates scenarios.

    ``kinds`` gives the probability that a seed uses each fault kind. ``pause_seconds`` is the mean interval
    between requests, over all clients. Each seed picks one value from ``clients``, ``snapshot_count``,
    ``election_timeout``, ``workloads`` and ``damage`` (the number of rounds of unrestricted disk corruption).

    ``light`` marks a run with about a tenth of the client load, which should stay cheap (see ``tiers.py``).
    ``slow`` sets other timers, and lasting delays (see ``patterns/slow.py``).
    """

    name: str
    kinds: dict[str, float]
    clients: tuple[int, ...] = (8, 16, 32, 64)
    keys: int = 6
    pause_seconds: float = 0.015
    snapshot_count: tuple[int, ...] = (20, 100, 100_000)
    election_timeout: tuple[int, ...] = (500, 500, 1000)
    sizes: dict[str, tuple[str, ...]] = field(default_factory=lambda: dict(DEFAULT_SIZES))
    options: tuple[tuple[str, str], ...] = ()
    damage: tuple[int, ...] = ()
    workloads: tuple[str, ...] = (API,)
    light: bool = False
    aim: Aim | None = None
    slow: Slowness | None = None


DEFAULT_KINDS = {
    "partition": 0.6,
    "crash": 0.6,
    "crash all": 0.2,
    "blackout": 0.3,
    "leader crash": 0.35,
    "leader cut": 0.35,
    "coups": 0.45,
    "kill": 0.3,
    "pause": 0.3,
    "weather": 0.5,
    "slow disk": 0.3,
    "full disk": 0.3,
    "disk error": 0.25,
    "io error": 0.35,
    "crash point": 0.35,
    "small limits": 0.8,
    "rot": 0.25,
    "clock": 0.3,
    "transfer": 0.35,
    "members": 0.3,
    "snapshot": 0.4,
    "lag": 0.3,
    **{name: odds for name, (odds, _) in EVENT_PATTERNS.items()},
    "pairs": 0.85,
    "learner": 0.25,
    "long fault": 0.15,
    "operator": 0.25,
    **SELF_DRAWN,
    **DISK_KINDS,
}

BEYOND_KINDS = {
    kind: probability / 2 for kind, probability in DEFAULT_KINDS.items() if kind not in ("rot", *DISK_KINDS)
}
"""The default faults at half their probability. ``beyond`` generates its disk faults separately."""

PROFILES: dict[str, Profile] = {
    profile.name: profile
    for profile in (
        Profile("default", DEFAULT_KINDS),
        Profile("calm", {}),
        Profile("beyond", BEYOND_KINDS, damage=(1, 1, 2, 3)),
        Profile("lease-reads", DEFAULT_KINDS, options=(("lease-reads", "true"),)),
        *(Profile(name, DEFAULT_KINDS, workloads=(name,)) for name in (*NAMES, *API_WORKLOADS)),
    )
}


def generate_scenario(seed: int, profile: Profile, nodes: int = 3) -> Scenario:
    """Generate the scenario of a seed."""
    mix = Random(f"{seed}:mix")
    kinds = [
        kind
        for kind, probability in profile.kinds.items()
        if kind not in DISK_KINDS and mix.random() < probability
    ]
    options = _generate_options(seed, profile, kinds, snapshot_count=mix.choice(profile.snapshot_count))
    faults, partitions = generate_faults(seed, nodes, kinds, profile.kinds, profile.damage)
    workload = Random(f"{seed}:workload").choice(profile.workloads)
    if workload not in API_WORKLOADS:
        options.pop("streams", None)  # their clients expect that a healthy member accepts a stream
    has_faults = bool(kinds or profile.aim)
    if has_faults:
        options = _task_options(Random(f"{seed}:tasks"), workload) | draw_merging(seed) | options
    if kinds and profile.light and Random(f"{seed}:steps").random() < SLOW_STEPS_SHARE:
        options["slow-steps"] = "true"
    fates_of_unhealed = (OFF,) if profile.damage else OTHERS
    scenario = Scenario(
        nodes=nodes,
        seed=seed,
        options=options,
        network=_generate_network(Random(f"{seed}:network")),
        disk=_generate_disk(Random(f"{seed}:disk")),
        faults=faults,
        workload=workload,
        operations=_generate_operations(seed, profile, nodes, workload),
        heal=_generate_heal(Random(f"{seed}:core"), nodes, fates_of_unhealed),
        beyond_repair=bool(profile.damage),
        partitions=partitions,
    )
    scenario = _with_overlays(scenario, profile, kinds)
    return with_slowness(scenario, profile.slow) if profile.slow else scenario


def _generate_options(seed: int, profile: Profile, kinds: list[str], snapshot_count: int) -> dict[str, str]:
    """Generate the members' timers, sizes and limits, to suit the seed's fault ``kinds``."""
    options = {
        "snapshot-count": str(snapshot_count),
        "election-timeout": str(Random(f"{seed}:timers").choice(profile.election_timeout)),
        **dict(profile.options),
    }
    if "full disk" in kinds:  # so that the reserved segments are soon used up
        options["segment-bytes"] = "1024"
    sizes = Random(f"{seed}:sizes")
    drawn = {name: sizes.choice(choices) for name, choices in profile.sizes.items()}
    options |= {name: value for name, value in drawn.items() if value}
    if "small limits" in kinds:
        options |= draw_limits(Random(f"{seed}:limits"), options)
        if not profile.light:
            # Under full load, leases would become due faster than a small rate allows them to be revoked.
            options.pop("revokes-per-check", None)
    if "io error" in kinds or "crash point" in kinds:
        options = storage_limits(Random(f"{seed}:storage limits")) | options
    return options


def _with_overlays(scenario: Scenario, profile: Profile, kinds: list[str]) -> Scenario:
    """Apply the patterns among a seed's fault ``kinds`` that change a whole scenario.

    "pairs" holds a member in a state while events happen to it, and needs three members. A seed with an
    ``aim`` always has that pattern, with the state and the events of its aim.
    """
    if scenario.nodes >= 3 and profile.aim is not None:
        scenario = with_pairs(_for_aiming(scenario), profile.aim.state, profile.aim.events)
    elif scenario.nodes >= 3 and "pairs" in kinds:
        scenario = with_pairs(scenario, draw_state(Random(f"{scenario.seed}:state")))
    if "long fault" in kinds and not profile.damage:
        scenario = with_long_fault(scenario)
    if "learner" in kinds:
        scenario = with_learner(scenario)
    if "operator" in kinds and not profile.damage:
        scenario = with_operator_requests(scenario)
    if "crash" in kinds and "long fault" not in kinds and profile.aim is None:
        scenario = with_cold_start(scenario)
    return with_calls_to_newcomers(scenario)


def _for_aiming(scenario: Scenario) -> Scenario:
    """Prepare a scenario for ``with_pairs`` in a seed that aims at a certain state of a member.

    It gets a shorter safety phase, no ``slow`` requests, and a network and disks that are fast enough for the
    fixed times in the recipes that bring the state about.
    """
    assert scenario.heal is not None, "a generated scenario has a heal line"
    operations = [
        operation
        for operation in scenario.operations
        if operation.at < AIMED_SECONDS and operation.words[0] != "slow"
    ]
    heal = scenario.heal._replace(at=AIMED_SECONDS)
    return replace(scenario, operations=tuple(operations), heal=heal, network=AIMED_NETWORK, disk=AIMED_DISK)


def _task_options(random: Random, workload: str) -> dict[str, str]:
    """Return the options for a member's background tasks, and sometimes for lease reads."""
    options = {"snapshot-retry-seconds": "3"}  # the default is longer than the liveness phase
    if random.random() < CORRUPTION_CHECK_SHARE:
        options["corruption-check-seconds"] = "3"
    if workload == API:
        options |= {name: value for name, value in API_OPTIONS.items() if random.random() < API_OPTION_SHARE}
    may_compact = workload in (API, KvWorkload.name)  # the others may need their history
    if random.random() < AUTO_COMPACTION_SHARE and may_compact:
        options["auto-compaction-seconds"] = "2"
    if random.random() < LEASE_READS_SHARE and workload in LEASE_READ_WORKLOADS:
        options["lease-reads"] = "true"
    return options


def _generate_network(random: Random) -> Conditions:
    shortest = round(random.choice((0.0002, 0.001, 0.002)), 6)
    longest = round(shortest + random.choice((0.0, 0.001, 0.004, 0.02)), 6)
    loss = random.choice((0.0, 0.0, 0.001, 0.01, 0.05))
    duplication = random.choice((0.0, 0.0, 0.01, 0.05))
    return Conditions(shortest, longest, loss, duplication, random.random() < REORDERING_SHARE)


def _generate_disk(random: Random) -> DiskSpeed:
    shortest = random.choice((0.0001, 0.001, 0.005))
    return DiskSpeed(shortest, round(shortest * random.choice((1, 3, 10)), 6))


def _generate_heal(random: Random, nodes: int, others: Sequence[str]) -> Heal:
    """Choose a random majority to heal, and one of ``others`` as the fate of the remaining members."""
    members = [f"n{number}" for number in range(1, nodes + 1)]
    size = random.randint(nodes // 2 + 1, nodes)
    core = tuple(sorted(random.sample(members, size)))
    return Heal(SAFETY_END, core, random.choice(others) if size < nodes else OFF)


def _generate_operations(seed: int, profile: Profile, nodes: int, name: str) -> tuple[Operation, ...]:
    """Generate the operations of all clients for the workload ``name``.

    Every workload takes its times, clients and members from the ``kv`` operations, and replaces their words.
    """
    slots = _generate_kv_operations(Random(f"{seed}:clients"), profile, nodes)
    if name == KvWorkload.name:
        return _with_read_only_periods(Random(f"{seed}:quiet"), slots, name)
    random = Random(f"{seed}:words")
    if name in API_WORKLOADS:
        if not profile.light:
            slots = slots[::2]  # these requests cost about twice as much
        operations = generate_operations(random, name, slots, nodes)
        return _with_read_only_periods(Random(f"{seed}:quiet"), operations, name)
    workload = make(name, clients=len({slot.client for slot in slots}), random=random)
    return tuple(slot._replace(words=workload.draw(random, client_number(slot.client))) for slot in slots)


def _generate_kv_operations(random: Random, profile: Profile, nodes: int) -> tuple[Operation, ...]:
    """Generate the operations of the ``kv`` workload."""
    found: list[Operation] = []
    size, style = random.choice(SIZES), random.choice(STYLES)
    burst_interval = random.choice(BURST_INTERVALS_SECONDS)
    keys = key_names(random.randint(1, profile.keys))
    clients = random.choice(profile.clients)
    workload = KvWorkload(clients, keys=keys, style=style, size=size)
    mean_pause = profile.pause_seconds * clients  # more clients raise concurrency, not the total rate
    for number in range(1, clients + 1):
        client = f"c{number}"
        home = f"n{random.randint(1, nodes)}"
        roams = random.random() < ROAMING_SHARE
        at = random.uniform(0.0, 1.0)
        while at < SAFETY_END + 2:  # the load goes on for a little while after the healing
            via = f"n{random.randint(1, nodes)}" if roams else home
            words = workload.draw(random, number)
            # With a burst interval, times are rounded up to its multiples, so clients send together.
            found.append(Operation(round(_on_beat(at, burst_interval), 3), client, via, words))
            stretch = 3 if random.random() < LONG_PAUSE_SHARE else 1
            at += random.uniform(0, 2 * mean_pause * stretch)
    return tuple(sorted(found, key=lambda operation: operation.at))


def _with_read_only_periods(
    random: Random, operations: tuple[Operation, ...], workload: str
) -> tuple[Operation, ...]:
    """Turn the writes of a few periods into reads.

    While the log does not grow, a disconnected member stays up to date and can win an election. A period
    often extends past healing, so that a new leader must serve reads although nobody writes.
    """
    if random.random() >= READ_ONLY_SHARE:
        return operations
    begins = [random.uniform(2.0, SAFETY_END) for _ in range(random.randint(1, 3))]
    periods = [(begin, begin + random.uniform(1, MAX_READ_ONLY_SECONDS)) for begin in begins]

    def is_quiet(at: float) -> bool:
        return any(begin <= at < end for begin, end in periods)

    return tuple(
        as_read(operation, workload) if is_quiet(operation.at) else operation for operation in operations
    )


def _on_beat(at: float, beat: float) -> float:
    """Round a time up to a multiple of ``beat``, unless ``beat`` is 0."""
    return ceil(at / beat) * beat if beat else at
