"""Generates a scenario from a seed: the faults, their timing, and the clients' operations.

Each seed first chooses which fault kinds it uses at all (swarm testing), because varied subsets find more
bugs than all kinds together. Each aspect has its own random stream, so changing one does not reshuffle the
others.

The faults stay within what a correct cluster must survive: corrupted, wiped and removed members are at most a
minority, while crashes may lose unsynced data on all members simultaneously. The ``beyond`` profile
deliberately exceeds this and corrupts any number of disks. A correct cluster may then become unavailable, but
must never return a wrong result.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from math import ceil
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.sim.damage import DAMAGE_KINDS
from raftkv.lab.sim.network import Conditions
from raftkv.lab.sim.scenario import OFF, SAFETY_END, DiskSpeed, Fault, Heal, Operation, Scenario
from raftkv.lab.sim.search.partitions import KINDS, PARTITIONS
from raftkv.lab.workloads import NAMES, make
from raftkv.lab.workloads.kv import SIZES, STYLES, KvWorkload, key_names
from raftkv.lab.workloads.lock import UNFENCED
from raftkv.lab.workloads.mixed import MixedWorkload

OTHERS = (OFF, OFF, "cut", "deaf", "mute")
"""Weighted choices for the fate of members that are not healed."""

WARM_UP_SECONDS = 2.0
"""Seconds before the first fault, so that a leader has been elected."""

BLACKOUT = "blackout"
"""The fault kind that happens only once, just before healing."""

BLACKOUT_SECONDS = 0.3

BURST_INTERVALS_SECONDS = (0.0, 0.25, 0.5, 0.5)
"""Choices for the interval in seconds at which all clients send together; 0 means independently."""

READ_ONLY_SHARE = 0.25
"""The fraction of ``kv`` seeds that have read-only periods."""

MAX_READ_ONLY_SECONDS = 10.0
"""The maximum length of a read-only period, in seconds."""

READS = ("get", "past", "scan", "list")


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
    workloads: tuple[str, ...] = (KvWorkload.name,)


OTHER_WORKLOADS = tuple(name for name in NAMES if name not in (KvWorkload.name, UNFENCED))
"""All other workloads that a correct cluster passes."""

WORKLOADS = (KvWorkload.name,) * (len(OTHER_WORKLOADS) + 1) + (MixedWorkload.name,) + OTHER_WORKLOADS
"""Weighted choices: half of the seeds use ``kv``, on whose guarantees the other workloads build."""

DISK_KINDS = {"wipe": 0.15, "rollback": 0.3, "hung disk": 0.25}
"""Faults that happen at most a few times per run, and so are generated separately."""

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
    "full disk": 0.15,
    "disk error": 0.15,
    "rot": 0.25,
    "clock": 0.3,
    "transfer": 0.35,
    "members": 0.3,
    "snapshot": 0.4,
    "lag": 0.3,
    **DISK_KINDS,
}

BEYOND_KINDS = {
    kind: probability / 2 for kind, probability in DEFAULT_KINDS.items() if kind not in ("rot", *DISK_KINDS)
}
"""The default faults at half their probability. ``beyond`` generates its disk faults separately."""

PROFILES: dict[str, Profile] = {
    profile.name: profile
    for profile in (
        Profile("default", DEFAULT_KINDS, workloads=WORKLOADS),
        Profile("calm", {}),
        Profile("beyond", BEYOND_KINDS, damage=(1, 1, 2, 3)),
        Profile("lease-reads", DEFAULT_KINDS, options=(("lease-reads", "true"),)),
        *(Profile(name, DEFAULT_KINDS, workloads=(name,)) for name in NAMES),
    )
}


def profile_named(name: str) -> Profile:
    """Return the profile with this name. Raises ConfigError."""
    if name not in PROFILES:
        raise ConfigError(f"unknown profile {name!r}; use one of {', '.join(PROFILES)}")
    return PROFILES[name]


def generate_scenario(seed: int, profile: Profile, nodes: int = 3) -> Scenario:
    """Generate the scenario of a seed."""
    mix = Random(f"{seed}:mix")
    kinds = [
        kind
        for kind, probability in profile.kinds.items()
        if kind not in DISK_KINDS and mix.random() < probability
    ]
    timeout = Random(f"{seed}:timers").choice(profile.election_timeout)
    options = {
        **dict(profile.options),
        "snapshot-count": str(mix.choice(profile.snapshot_count)),
        "election-timeout": str(timeout),
    }
    sizes = Random(f"{seed}:sizes")
    drawn = {name: sizes.choice(choices) for name, choices in profile.sizes.items()}
    options |= {name: value for name, value in drawn.items() if value}
    generator = _FaultGenerator(Random(f"{seed}:faults"), nodes, kinds)
    faults = [*generator.draw(), *_generate_disk_faults(Random(f"{seed}:disk faults"), profile, nodes)]
    if profile.damage:
        faults += _generate_damage(Random(f"{seed}:damage"), profile, nodes)
    workload = Random(f"{seed}:workload").choice(profile.workloads)
    return Scenario(
        nodes=nodes,
        seed=seed,
        options=options,
        network=_generate_network(Random(f"{seed}:network")),
        disk=_generate_disk(Random(f"{seed}:disk")),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        workload=workload,
        operations=_generate_operations(seed, profile, nodes, workload),
        heal=_generate_heal(Random(f"{seed}:core"), nodes, OTHERS if not profile.damage else (OFF,)),
        beyond_repair=bool(profile.damage),
        partitions=generator.partitions,
    )


def _generate_network(random: Random) -> Conditions:
    shortest = round(random.choice((0.0002, 0.001, 0.002)), 6)
    longest = round(shortest + random.choice((0.0, 0.001, 0.004, 0.02)), 6)
    loss = random.choice((0.0, 0.0, 0.001, 0.01, 0.05))
    duplication = random.choice((0.0, 0.0, 0.01, 0.05))
    return Conditions(shortest, longest, loss, duplication, random.random() < 0.3)


def _generate_disk(random: Random) -> DiskSpeed:
    shortest = random.choice((0.0001, 0.001, 0.005))
    return DiskSpeed(shortest, round(shortest * random.choice((1, 3, 10)), 6))


def _generate_heal(random: Random, nodes: int, others: Sequence[str]) -> Heal:
    members = [f"n{number}" for number in range(1, nodes + 1)]
    size = random.randint(nodes // 2 + 1, nodes)
    core = tuple(sorted(random.sample(members, size)))
    return Heal(SAFETY_END, core, random.choice(others) if size < nodes else OFF)


def _generate_disk_faults(random: Random, profile: Profile, nodes: int) -> Iterator[Fault]:
    """Yield hung disks, follower rollbacks and at most one wipe, all within the safety phase."""
    kinds = [
        kind
        for kind, probability in profile.kinds.items()
        if kind in DISK_KINDS and random.random() < probability
    ]
    for kind in kinds:
        for _ in range(1 if kind == "wipe" else random.randint(1, 3)):
            member = f"n{random.randint(1, nodes)}"
            at = _round(random.uniform(WARM_UP_SECONDS, SAFETY_END - 4))
            if kind == "hung disk":
                victim = random.choice(("leader", "leader", member))
                yield Fault(at, "hung-disk", (victim,), _round(random.uniform(0.5, 6)))
                continue
            if kind == "rollback":
                yield Fault(_round(at - random.uniform(0.05, 1.5)), "copy-disk", (member,))
            yield Fault(at, "kill", (member,))
            at = _round(at + random.uniform(0.05, 1.5))
            yield Fault(at, kind, (member,))
            yield Fault(at, "start", (member,))


def _generate_damage(random: Random, profile: Profile, nodes: int) -> list[Fault]:
    """Generate rounds of disk corruption on any number of members, preferably late in the run.

    In most rounds the members are stopped first, and find the corruption when they restart.
    """
    found: list[Fault] = []
    for _ in range(random.choice(profile.damage)):
        about = random.triangular(WARM_UP_SECONDS, SAFETY_END - 2, SAFETY_END - 2)
        if random.random() < 0.25:
            found += _damaged_senders(random, about, nodes)
            continue
        for number in random.sample(range(1, nodes + 1), random.randint(1, nodes)):
            member = f"n{number}"
            at = _round(about + random.uniform(0, 1.5))
            outcome = random.choice(("all", "nothing", "sectors", ""))
            found.append(Fault(at, "crash", (member, outcome)) if outcome else Fault(at, "kill", (member,)))
            for _ in range(random.choice((1, 1, 2, 4))):
                where = random.choice(("wal", "wal", "snapshot"))
                way = random.choice(("flip", *DAMAGE_KINDS))  # favour flips, the hardest to detect
                found.append(Fault(at, "damage", (member, where, way)))
            found.append(Fault(_round(at + random.uniform(0.05, 2)), "start", (member,)))
    return sorted((fault for fault in found if fault.at < SAFETY_END), key=lambda fault: fault.at)


def _damaged_senders(random: Random, about: float, nodes: int) -> Iterator[Fault]:
    """Isolate one member until it needs a snapshot, and corrupt the snapshots of the running others."""
    lags = random.randint(1, nodes)
    length = random.uniform(2, 6)
    about = min(about, SAFETY_END - 7)
    for other in (number for number in range(1, nodes + 1) if number != lags):
        yield Fault(_round(about), "cut", (f"n{lags}>n{other}", f"n{other}>n{lags}"), _round(length))
        yield Fault(_round(about + 0.7 * length), "snapshot", (f"n{other}",))
        for share in (0.95, 1.0, 1.0, 1.05):
            words = (f"n{other}", "snapshot", random.choice(DAMAGE_KINDS))
            yield Fault(_round(about + share * length), "damage", words)


class _FaultGenerator:
    """Generates the faults of one seed."""

    def __init__(self, random: Random, nodes: int, kinds: list[str]) -> None:
        self._random = random
        self._numbers = list(range(1, nodes + 1))
        self._kinds = kinds
        self._corrupted: list[int] = []
        self.partitions: dict[Fault, str] = {}
        self._stretch = random.choice((1.0, 1.0, 1.0, 3.0))
        self._makers: dict[str, Callable[[float], Iterator[Fault]]] = {
            "partition": self._partition,
            "crash": self._crash,
            "crash all": self._crash_all,
            "leader crash": self._leader_crash,
            "leader cut": self._leader_cut,
            "coups": self._leader_churn,
            "kill": self._kill,
            "pause": self._pause,
            "weather": self._weather,
            "slow disk": self._slow_disk,
            "full disk": self._full_disk,
            "disk error": self._disk_error,
            "rot": self._rot,
            "clock": self._clock,
            "transfer": self._transfer,
            "members": self._members,
            "snapshot": self._snapshot,
            "lag": self._lag,
        }

    def draw(self) -> tuple[Fault, ...]:
        """Return the faults in time order; none if no kind is enabled."""
        found: list[Fault] = []
        at = WARM_UP_SECONDS
        pace = self._random.choice((0.3, 0.6, 1.2, 2.0))
        kinds = [kind for kind in self._kinds if kind in self._makers]
        while kinds and at < SAFETY_END:
            kind = self._random.choice(kinds)
            found += self._makers[kind](_round(at))
            at += self._random.uniform(0.1, 2 * pace)
        if BLACKOUT in self._kinds:
            found += self._blackout()
        return tuple(sorted((fault for fault in found if fault.at < SAFETY_END), key=lambda f: f.at))

    def _name(self) -> str:
        return f"n{self._random.choice(self._numbers)}"

    def _length(self, longest: float = 5.0) -> float:
        return _round(self._stretch * self._random.uniform(0.1, 1.0) * self._random.uniform(0.2, longest))

    def _partition(self, at: float) -> Iterator[Fault]:
        kind = self._random.choice(KINDS)
        name = PARTITIONS[kind]
        for cut in kind(self._random, self._numbers, self._length(6)):
            links = tuple(f"n{source}>n{target}" for source, target in cut.links)
            fault = Fault(_round(at + cut.after), "cut", links, max(0.001, _round(cut.seconds)))
            self.partitions[fault], name = name, ""
            yield fault

    def _crash(self, at: float, member: str = "") -> Iterator[Fault]:
        member = member or self._name()
        outcome = self._random.choice(("nothing", "all", "prefix", "torn", "sectors", "sectors"))
        words = (member, outcome, "writing") if self._random.random() < 0.5 else (member, outcome)
        yield Fault(at, "crash", words)
        yield Fault(_round(at + self._length(4)), "start", (member,))

    def _crash_all(self, at: float) -> Iterator[Fault]:
        for number in self._numbers:
            yield from self._crash(at, f"n{number}")

    def _blackout(self) -> Iterator[Fault]:
        """Cut the power of all members just before healing, which restarts them immediately."""
        for number in self._numbers:
            at = SAFETY_END - self._random.uniform(0.001, BLACKOUT_SECONDS)
            outcome = self._random.choice(("nothing", "all", "prefix", "torn", "sectors"))
            yield Fault(_round(at), "crash", (f"n{number}", outcome))

    def _leader_crash(self, at: float) -> Iterator[Fault]:
        outcome = self._random.choice(("nothing", "all", "prefix", "torn", "sectors"))
        yield Fault(at, "leader-crash", (outcome,), self._length(3))

    def _leader_cut(self, at: float) -> Iterator[Fault]:
        way = self._random.choice(("in", "out", "both", "both", "one"))
        yield Fault(at, "leader-cut", (way,), self._length(5))

    def _leader_churn(self, at: float) -> Iterator[Fault]:
        """Isolate successive leaders with overlapping cuts, so that their logs diverge."""
        if self._random.random() < 0.6:
            way = self._random.choice(("out", "both", "both"))
            longest = self._random.choice((5, 50, 300))
            # With more than three members, companions are isolated too and return several leaders later.
            length = self._length(8 if len(self._numbers) <= 3 else 20)
            yield Fault(at, "coups", (way, f"{longest}ms"), length)
            return
        gap = self._random.uniform(0.4, 1.5)
        for number in range(self._random.randint(2, 6)):
            way = self._random.choice(("out", "both"))
            length = _round(gap * self._random.uniform(0.5, 3.0))
            yield Fault(_round(at + number * gap), "leader-cut", (way,), length)

    def _kill(self, at: float) -> Iterator[Fault]:
        member = self._name()
        yield Fault(at, "kill", (member,))
        yield Fault(_round(at + self._length(2)), "start", (member,))

    def _pause(self, at: float) -> Iterator[Fault]:
        if self._random.random() < 0.4:
            yield Fault(at, "leader-freeze", (), self._length(6))
        else:
            yield Fault(at, "pause", (self._name(),), self._length(4))

    def _weather(self, at: float) -> Iterator[Fault]:
        random = self._random
        longest = random.choice((5, 30, 100, 400))
        words = [f"1ms..{longest}ms"]
        if random.random() < 0.6:
            words += ["loss", f"{random.choice((2, 10, 30))}%"]
        if random.random() < 0.4:
            words += ["duplicate", f"{random.choice((5, 30))}%"]
        if random.random() < 0.5:
            words.append("reorder")
        yield Fault(at, "weather", tuple(words), self._length(6))

    def _slow_disk(self, at: float) -> Iterator[Fault]:
        yield Fault(at, "slow-disk", (self._name(), str(self._random.choice((10, 100, 400)))), self._length())

    def _full_disk(self, at: float) -> Iterator[Fault]:
        everywhere = self._random.random() < 0.2
        length = self._length(10)
        for name in [f"n{number}" for number in self._numbers] if everywhere else [self._name()]:
            yield Fault(at, "full-disk", (name,), length)

    def _disk_error(self, at: float) -> Iterator[Fault]:
        member = self._name()
        yield Fault(at, "disk-error", (member,))
        yield Fault(_round(at + self._length(3)), "start", (member,))

    def _rot(self, at: float) -> Iterator[Fault]:
        """Flip a bit on a crashed member. The victims come from one fixed minority."""
        if not self._corrupted:
            count = (len(self._numbers) - 1) // 2
            self._corrupted = self._random.sample(self._numbers, count)
        if self._corrupted:
            member = f"n{self._random.choice(self._corrupted)}"
            yield Fault(at, "crash", (member, "all"))
            yield Fault(at, "rot", (member, self._random.choice(("wal", "snapshot"))))
            yield Fault(_round(at + self._length(2)), "start", (member,))

    def _clock(self, at: float) -> Iterator[Fault]:
        if self._random.random() < 0.5:
            yield Fault(at, "drift", (self._name(), str(self._random.choice((0.9, 0.98, 1.02, 1.1)))))
        else:
            yield Fault(at, "jump", (self._name(), str(self._random.choice((0.3, 1.5, 10, 10)))))

    def _transfer(self, at: float) -> Iterator[Fault]:
        yield Fault(at, "transfer", (self._name(),))

    def _members(self, at: float) -> Iterator[Fault]:
        """Change the membership: add and promote a new member, or remove a member."""
        joiner = f"n{self._random.randint(len(self._numbers) + 1, len(self._numbers) + 3)}"
        what = self._random.random()
        if what < 0.45:
            yield Fault(at, "add", (joiner,))
            yield Fault(_round(at + self._length(3)), "promote", (joiner,))
        elif what < 0.7:
            yield Fault(at, "remove", (joiner,))
        elif what < 0.8:
            yield Fault(at, "remove", (self._name(),))
        elif what < 0.9:
            yield Fault(at, "remove", ("leader",))
        else:
            yield from self._remove_the_unreachable(at)

    def _remove_the_unreachable(self, at: float) -> Iterator[Fault]:
        """Remove an isolated member, as an operator would, and reconnect it unaware of its removal."""
        member, length = self._name(), self._length(4)
        others = [f"n{other}" for other in self._numbers if f"n{other}" != member]
        links = [f"{member}>{other}" for other in others] + [f"{other}>{member}" for other in others]
        yield Fault(at, "cut", tuple(links), length)
        yield Fault(_round(at + 0.2 * length), "remove", (member,))

    def _snapshot(self, at: float) -> Iterator[Fault]:
        yield Fault(at, "snapshot", (self._name(),))

    def _lag(self, at: float) -> Iterator[Fault]:
        """Isolate one member while the others compact away the log that it needs."""
        member = self._name()
        length = self._length(8)
        for other in self._numbers:
            if f"n{other}" != member:
                links = (f"{member}>n{other}", f"n{other}>{member}")
                yield Fault(at, "cut", links, length)
                yield Fault(_round(at + 0.8 * length), "snapshot", (f"n{other}",))


def _generate_operations(seed: int, profile: Profile, nodes: int, name: str) -> tuple[Operation, ...]:
    """Generate the operations of all clients. Each client runs its own sequentially."""
    found = _generate_kv_operations(Random(f"{seed}:clients"), profile, nodes)
    if name == KvWorkload.name:
        return _with_read_only_periods(Random(f"{seed}:quiet"), found)
    clients, random = len({one.client for one in found}), Random(f"{seed}:words")
    workload = make(name, clients=clients, random=random)
    return tuple(one._replace(words=workload.draw(random, int(one.client[1:]))) for one in found)


def _generate_kv_operations(random: Random, profile: Profile, nodes: int) -> tuple[Operation, ...]:
    """Generate the operations of the ``kv`` workload."""
    found: list[Operation] = []
    size, style = random.choice(SIZES), random.choice(STYLES)
    beat = random.choice(BURST_INTERVALS_SECONDS)
    keys = key_names(random.randint(1, profile.keys))
    clients = random.choice(profile.clients)
    workload = KvWorkload(clients, keys=keys, style=style, size=size)
    pause = profile.pause_seconds * clients  # more clients raise concurrency, not the total rate
    for number in range(1, clients + 1):
        client = f"c{number}"
        home = f"n{random.randint(1, nodes)}"
        roams = random.random() < 0.7
        at = random.uniform(0.5, 1.0)
        while at < SAFETY_END + 2:
            via = f"n{random.randint(1, nodes)}" if roams else home
            words = workload.draw(random, number)
            found.append(Operation(_round(_on_beat(at, beat)), client, via, words))
            at += random.uniform(0, 2 * pause * (3 if random.random() < 0.05 else 1))
    return tuple(sorted(found, key=lambda operation: operation.at))


def _with_read_only_periods(random: Random, operations: tuple[Operation, ...]) -> tuple[Operation, ...]:
    """Turn the writes of a few periods into reads.

    While the log does not grow, a disconnected member stays up to date and can win an election. A period
    often extends past healing, so that a new leader must serve reads although nobody writes.
    """
    if random.random() >= READ_ONLY_SHARE:
        return operations
    begins = [random.uniform(WARM_UP_SECONDS, SAFETY_END) for _ in range(random.randint(1, 3))]
    times = [(begin, begin + random.uniform(1, MAX_READ_ONLY_SECONDS)) for begin in begins]

    def is_quiet(at: float) -> bool:
        return any(begin <= at < end for begin, end in times)

    return tuple(_as_read(one) if is_quiet(one.at) else one for one in operations)


def _as_read(operation: Operation) -> Operation:
    """Replace a write with a read of the same key."""
    words = operation.words
    if words[0] in READS:
        return operation
    return operation._replace(words=("get", words[1] if len(words) > 1 else "k1"))


def _on_beat(at: float, beat: float) -> float:
    """Round a time up to a multiple of ``beat``, unless ``beat`` is 0."""
    return ceil(at / beat) * beat if beat else at


def _round(value: float) -> float:
    return round(value, 3)
