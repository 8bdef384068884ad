"""Patterns that rework a whole scenario: a long fault, an operator's requests, and starting members."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import product
from random import Random

from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.api.text import is_metadata
from raftkv.lab.sim.faults.network import links_between
from raftkv.lab.sim.scenario import DEFAULT_WORKLOAD, Fault, Operation, Scenario
from raftkv.lab.workloads.port import OperationWords

NO_WRITES_SHARE = 0.35
"""The fraction of these scenarios in which no client writes from just before the fault on."""

FIRST_SECONDS = 5.5
"""The earliest time of most requests. Until five seconds have passed, no peer counts as active."""

VALID_CHANGES_SECONDS = 3.5
"""The start of a series of valid changes, which mostly ends before the other requests can spoil it."""

LAST_SECONDS = 8.0
"""No request starts this close to healing, so that its retries have ended by then."""

LEARNER_SECONDS = 0.5
"""The time at which a learner joins that stays for the whole run."""

READS = ("get", "past", "scan", "list", "range", "ttl", "keepalive", "renew", "watch", "cancel", "close")
"""Operations that append no entry."""

NEWCOMER_VERBS = ("range", "put", "txn", "keepalive", "renew", "status", "watch", "range-stream")
NEWCOMER_CLIENTS = ("c180", "c181", "c183", "c184", "c186", "c187")

COLD_START_SHARE = 0.3
"""The fraction of ``api`` scenarios with crashes in which one member starts alone after a power cut."""

COLD_START_CLIENT, FIRST_STRANGER = "c189", 190

ENABLING_AUTH = ("user-add name=root password=p1", "user-grant user=root role=root", "auth-enable")

STRANGERS_REQUESTS = (
    "range key=%00 range_end=%00 serializable=true",
    "watch key=%00 range_end=%00 start_revision=1",
    "leases",
    "backup",
)

DURING_FAULT_SHARE = 0.5
"""The fraction of an operator's bursts of requests that begin together with another fault."""

OTHER_URL_SHARE = 0.3
"""The fraction of random additions that name the peer URL of any member, which may be in use."""

DIRECTIONS = ("both", "both", "in", "out")


def with_long_fault(scenario: Scenario) -> Scenario:
    """Replace the faults with one long fault, and turn off message loss.

    Ordinary seeds change their faults too often for a quorum to be healthy for long, so a slow retry or a
    missing timeout is hidden by the next election. Writes hide other bugs, so some of these scenarios have
    none from just before the fault on.

    With fewer than three members the scenario is unchanged, because there is no minority that could fail.
    """
    random = Random(f"{scenario.seed}:long fault")
    if scenario.nodes < 3:
        return scenario
    at = round(random.uniform(0.1, 0.2) * scenario.safety_end, 3)
    seconds = round(random.uniform(0.15, 0.4) * scenario.safety_end, 3)
    shape = random.choice(_SHAPES)
    faults = shape(random, scenario.nodes, at, seconds)
    operations = scenario.operations
    if random.random() < NO_WRITES_SHARE:
        writes_end = at - 0.5
        late = [operation for operation in operations if operation.at >= writes_end]
        operations = tuple(operation for operation in operations if operation.at < writes_end)
        if scenario.workload in (DEFAULT_WORKLOAD, *API_WORKLOADS):  # the others just fall silent
            operations += tuple(as_read(operation, scenario.workload) for operation in late)
    return replace(
        scenario,
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        operations=operations,
        network=replace(scenario.network, loss=0.0),
        partitions={},
    )


def as_read(operation: Operation, workload: str) -> Operation:
    """Replace a write of the workload ``kv``, ``api`` or ``sessions`` with a read."""
    words = operation.words
    if words[0] in READS:
        return operation
    if workload in API_WORKLOADS:
        return operation._replace(words=("range", "key=a", *filter(is_metadata, words)))
    key = words[1] if len(words) > 1 else "k1"  # "compact" names none
    return operation._replace(words=("get", key))


def _cut(number: int, nodes: int, direction: str, at: float, seconds: float) -> Fault:
    links = links_between([number], [other for other in range(1, nodes + 1) if other != number], direction)
    return Fault(at, "cut", tuple(f"n{source}>n{target}" for source, target in links), seconds)


def _snapshots(nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    """Take snapshots during a fault; several, because the log is kept back to an earlier one."""
    for share in (0.4, 0.6, 0.8):
        for number in range(1, nodes + 1):
            yield Fault(round(at + share * seconds, 3), "snapshot", (f"n{number}",))


def _isolated(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    """Isolate a member while the others compact their logs, so that the snapshot offer is lost."""
    yield _cut(random.randint(1, nodes), nodes, random.choice(DIRECTIONS), at, seconds)
    yield from _snapshots(nodes, at, seconds)


def _stopped(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    member = f"n{random.randint(1, nodes)}"
    yield Fault(at, "kill", (member,))
    yield from _snapshots(nodes, at, seconds)
    yield Fault(round(at + seconds, 3), "start", (member,))


def _leader_cut(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    yield Fault(at, "leader-cut", (random.choice((*DIRECTIONS, "one", "one")),), round(2 * seconds, 3))


def _leader_stopped(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    kind, *words = random.choice((("leader-crash", "all"), ("leader-freeze",)))
    yield Fault(at, kind, tuple(words), seconds)


def _stuck_transfer(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    number = random.randint(1, nodes)
    yield _cut(number, nodes, "both", at, round(2 * seconds, 3))
    yield Fault(round(at + random.uniform(0.01, 1), 3), "transfer", (f"n{number}",))


def _removed_unaware(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    number = random.randint(1, nodes)
    yield _cut(number, nodes, random.choice(DIRECTIONS), at, seconds)
    yield Fault(round(at + 0.1, 3), "remove", (f"n{number}",))


def _lagging_learner(random: Random, nodes: int, at: float, seconds: float) -> Iterator[Fault]:
    yield _cut(nodes + 1, nodes, random.choice(DIRECTIONS), at, seconds)
    yield Fault(at, "add", (f"n{nodes + 1}",))
    yield from _snapshots(nodes, at, seconds)


_SHAPES: tuple[Callable[[Random, int, float, float], Iterator[Fault]], ...] = (
    *(_isolated, _isolated, _stopped, _leader_cut, _leader_cut, _leader_stopped),
    *(_stuck_transfer, _removed_unaware, _lagging_learner),
)


def with_learner(scenario: Scenario) -> Scenario:
    """Add a learner right at the start, so that all faults of the run meet a cluster that has one."""
    addition = Fault(LEARNER_SECONDS, "add", (f"n{scenario.nodes + 1}",))
    return replace(scenario, faults=tuple(sorted([*scenario.faults, addition], key=lambda fault: fault.at)))


def with_calls_to_newcomers(scenario: Scenario) -> Scenario:
    """Repeat a few of the API's requests at each member that is added, while it may still be a learner."""
    random = Random(f"{scenario.seed}:newcomers")
    requests = [operation.words for operation in scenario.operations if operation.words[0] in NEWCOMER_VERBS]
    if scenario.workload not in API_WORKLOADS or not requests:
        return scenario
    operations, verbs = list(scenario.operations), sorted({words[0] for words in requests})
    for fault in scenario.faults:
        if fault.kind == "add":
            newcomer = fault.words[0]
            at = round(fault.at + random.uniform(0.1, 0.6), 3)
            for client in NEWCOMER_CLIENTS:
                verb = random.choice(verbs)  # first, so that rare verbs are as likely
                words = random.choice([words for words in requests if words[0] == verb])
                operations.append(Operation(at, client, newcomer, words))
    return replace(scenario, operations=tuple(sorted(operations, key=lambda operation: operation.at)))


def with_cold_start(scenario: Scenario) -> Scenario:
    """Sometimes kill all members, start one before the others, and send it requests without a login.

    If the scenario has users, authentication is enabled just before. The member that starts first may have
    been killed before that.
    """
    random = Random(f"{scenario.seed}:cold start")
    if scenario.workload not in API_WORKLOADS or random.random() >= COLD_START_SHARE:
        return scenario
    names = [f"n{number}" for number in range(1, scenario.nodes + 1)]
    random.shuffle(names)
    first, *others = names
    at = random.uniform(0.1, 0.6) * scenario.safety_end
    power_cut = at + random.choice((0.1, 0.3))
    first_start = power_cut + 0.2
    later_start = first_start + random.uniform(0.2, 2)
    events = [(random.choice((at - 0.2, power_cut, power_cut)), "kill", first), (first_start, "start", first)]
    for name in others:
        events += [(power_cut, "kill", name), (later_start, "start", name)]
    faults = [Fault(round(time, 3), kind, (name,)) for time, kind, name in events]

    has_users = any(operation.words[0] == "auth-enable" for operation in scenario.operations)
    last_writes = ["put key=a value=last", *(("auth-disable", *ENABLING_AUTH) if has_users else ())]
    operations = [
        Operation(round(at, 3), COLD_START_CLIENT, names[-1], (*line.split(), "as=root"))
        for line in last_writes
    ]
    for client, line in enumerate(STRANGERS_REQUESTS, FIRST_STRANGER):
        asked_at = round(random.uniform(first_start + 0.1, later_start + 0.5), 3)
        operations.append(Operation(asked_at, f"c{client}", first, tuple(line.split())))
    return replace(
        scenario,
        faults=tuple(sorted([*scenario.faults, *faults], key=lambda fault: fault.at)),
        operations=tuple(sorted([*scenario.operations, *operations], key=lambda operation: operation.at)),
    )


def with_operator_requests(scenario: Scenario) -> Scenario:
    """Add requests at any member, several at a time and often during other faults, if there is time."""
    random = Random(f"{scenario.seed}:operator")
    last = scenario.safety_end - LAST_SECONDS
    if last <= FIRST_SECONDS:
        return scenario
    last_start = last - 1  # a burst takes up to a second
    fault_times = [fault.at for fault in scenario.faults if FIRST_SECONDS <= fault.at < last_start]
    bursts = _Burst(random, scenario.nodes)
    faults = list(scenario.faults)
    faults += _starting_at(VALID_CHANGES_SECONDS, bursts.valid_changes())
    for _ in range(random.randint(3, 8)):
        at = random.uniform(FIRST_SECONDS, last_start)
        if fault_times and random.random() < DURING_FAULT_SHARE:
            at = random.choice(fault_times) + random.choice((0.0, 0.1, 0.3))
        faults += _starting_at(at, bursts.draw())
    options = {**scenario.options, "max-learners": random.choice(("1", "2", "2"))}
    return replace(scenario, faults=tuple(sorted(faults, key=lambda fault: fault.at)), options=options)


def _starting_at(start: float, burst: Iterator[Fault]) -> Iterator[Fault]:
    return (fault._replace(at=round(start + fault.at, 3)) for fault in burst)


class _Burst:
    """Generates a few related requests of an operator. Their times count from the start of the burst."""

    def __init__(self, random: Random, nodes: int) -> None:
        self._random = random
        self._founders = [f"n{number}" for number in range(1, nodes + 1)]
        self._joiners = [f"n{number}" for number in range(nodes + 1, nodes + 3)]

    def valid_changes(self) -> Iterator[Fault]:
        """Yield a valid series of membership changes.

        A learner is added. It gets two updates of its peer URL, and a voter gets one. The learner is then
        promoted or removed, and finally a member is asked to move the leadership.
        """
        random, learner = self._random, self._joiners[0]
        yield Fault(0.0, "add", (learner,))
        updated = random.sample((learner, learner, random.choice(self._founders)), 3)  # in random order
        for turn, target in enumerate(updated, start=1):
            # An update names the member whose peer URL it sets: the target itself, or one that never exists.
            stranger = f"n{len(self._founders) + len(self._joiners) + turn}"
            yield self._request_after(0.4 * turn, "update", target, random.choice((target, stranger)))
        yield self._request_after(1.6, random.choice(("promote", "promote", "remove")), learner)
        via, target = random.choice(self._founders), random.choice((learner, *self._founders))
        yield Fault(2.0, "move-leader", (via, target))

    def draw(self) -> Iterator[Fault]:
        """Choose one burst of an operator's requests at random, and return it, including any cut."""
        percent_by_burst = {
            self._promote_lagging_learner: 15,
            self._change_without_quorum: 20,
            self._remove_all_voters: 7,
            self._add_removed_id: 13,
            self._move_leader_from_everywhere: 15,
            self._any_changes: 30,
        }
        joiner = self._random.choice(self._joiners)
        (burst,) = self._random.choices(list(percent_by_burst), list(percent_by_burst.values()))
        return burst(joiner)

    def _promote_lagging_learner(self, joiner: str) -> Iterator[Fault]:
        yield Fault(0.0, "cut", tuple(f"{founder}>{joiner}" for founder in self._founders), seconds=1.5)
        yield self._request_after(0.0, "add-learner", joiner)
        yield self._request_after(self._random.uniform(0.2, 1), "promote", joiner)

    def _change_without_quorum(self, joiner: str) -> Iterator[Fault]:
        """Cut off a minority of the voters, and then request a change that may leave no reachable quorum."""
        away = self._random.sample(self._founders, (len(self._founders) - 1) // 2)
        others = [name for name in self._founders if name not in away]
        links = []
        for unreachable, other in product(away, others):
            links += [f"{unreachable}>{other}", f"{other}>{unreachable}"]
        if links:
            yield Fault(0.0, "cut", tuple(links), seconds=1.0)
        change = self._random.choice((("remove", self._anyone()), ("add-voter", joiner)))
        yield self._request_after(0.2, *change)

    def _remove_all_voters(self, _joiner: str) -> Iterator[Fault]:
        for turn, name in enumerate(self._random.sample(self._founders, len(self._founders))):
            yield Fault(0.2 * turn, "remove", (name,))
            yield Fault(1.0, "member", (name, "remove", name))

    def _add_removed_id(self, joiner: str) -> Iterator[Fault]:
        yield self._request_after(0.0, "add-learner", joiner)
        yield self._request_after(0.3, "remove", joiner)
        yield self._request_after(self._random.choice((0.3, 0.6)), "add-learner", joiner)

    def _move_leader_from_everywhere(self, joiner: str) -> Iterator[Fault]:
        """Add a learner, ask every initial member to move the leadership, and request an invalid compaction.

        The target of the move may be the learner, or a node that is not a member.
        """
        yield self._request_after(0.0, "add-learner", joiner)
        target = self._random.choice((joiner, self._anyone()))
        for via in self._founders:
            yield Fault(0.4, "move-leader", (via, target))
        yield Fault(0.0, "compact-future", (self._random.choice(self._founders),))

    def _any_changes(self, _joiner: str) -> Iterator[Fault]:
        for _ in range(self._random.randint(2, 4)):
            yield self._request_after(self._random.choice((0.0, 0.0, 0.002, 0.05)), *self._any_change())

    def _anyone(self) -> str:
        return self._random.choice(self._founders + self._joiners)

    def _any_change(self) -> OperationWords:
        """Return the words of a random membership request, which may well be invalid."""
        random = self._random
        change = random.choice(("add-learner", "add-learner", "add-voter", "promote", "remove", "update"))
        target = random.choice((self._anyone(), random.choice(self._joiners)))
        if change == "update" or (change.startswith("add") and random.random() < OTHER_URL_SHARE):
            url_owner = self._anyone()
            return change, target, url_owner
        return change, target

    def _request_after(self, delay: float, *words: str) -> Fault:
        """Return a membership request, such as ``promote n4``, that goes to a random initial member."""
        return Fault(delay, "member", (self._random.choice(self._founders), *words))
