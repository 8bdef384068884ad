"""Scenarios of the ``state`` tier: short, dense runs of the ``api`` workload, for the state machine.

Elections and idle members are most of the cost of other runs, and do not concern the state machine. These
runs have only the faults that do: snapshots, restarts from them, and installs on a member that lags.
"""

from collections.abc import Iterator
from random import Random

from raftkv.lab.sim.api.auth_model import ROOT
from raftkv.lab.sim.api.generate import API, USERS, generate_dense_operations
from raftkv.lab.sim.faults.operator_requests import BAD_URLS
from raftkv.lab.sim.scenario import Conditions, DiskSpeed, Fault, Heal, Operation, Scenario
from raftkv.lab.sim.search.patterns.overlays import with_calls_to_newcomers
from raftkv.lab.sim.search.patterns.pairs import short_retention
from raftkv.lab.sim.world.limits import LIMITS, MERGING_LIMITS, draw_limits, draw_merging

SECONDS = 7.0
"""Length of the dense part of the safety phase."""

LAG_SECONDS = 1.2
"""Length of each of the quiet episodes that follow it with three members; see ``_short_lag``."""

STATE_LIMITS = (
    *(
        name
        for name, limit in LIMITS.items()
        if limit.constants.startswith(("state.", "service."))
        and not limit.replicated
        and name not in MERGING_LIMITS
    ),
    *("slice-keys", "compaction-revisions", "checkpoint-seconds", "watch-queue-bytes"),
    *("snapshot-write-bytes", "snapshot-sync-bytes"),
)
"""The limits that split the state machine's work into blocks and slices."""

SHARES = (0.4, 0.6, 0.8)
"""Choices for the fraction of ``STATE_LIMITS`` that are small in one seed."""

OPERATOR_REQUESTS = 18

LEARNER_SHARE, LEARNER_SECONDS = 0.6, 4.5
"""The fraction of single members that get a learner, and when: late, since it doubles the cost of a write."""

SLOW_STEPS_SHARE = 0.5
SMALL_REQUEST_SHARE = 0.45
"""The fractions of seeds in which running code takes time, and in which long requests are refused."""

SMALL_TXN_SHARE = 0.3
SMALL_DEDUP_SHARE = 0.3
OTHER_LIMITS_SHARE = 0.3
"""The fractions of seeds with small transactions, a small deduplication window, and other small limits."""

LEASE_RACE_SHARE = 0.35
"""The fraction of seeds in which leases are revoked and granted again while the disks hang."""

HUNG_SECONDS = 1.1
"""Duration of that hang: long enough for the leader to check its leases twice."""

LOST_EXPIRY_SHARE = 0.6
"""The fraction of the other seeds in which a leader is deposed before it has replicated an expiry."""

REORDERING_SHARE = 0.5
"""The fraction of seeds whose network reorders messages."""

INSTALL_SHARE = 0.7
"""The fraction of episodes in which a follower needs the leader's snapshot. The others restart a member."""

ADMISSION_LIMITS = ("pending-writes", "pending-bytes", "streams", "uncommitted-bytes", "unwritten-bytes")
"""Limits that stay large, because they would reject most of a burst before it reaches the state machine."""

_CRASHES = ("kill", "nothing", "torn", "sectors")


def generate_state_scenario(seed: int, nodes: int) -> Scenario:
    """Generate the scenario of a seed."""
    random = Random(f"{seed}:state")
    faults = list(_faults(Random(f"{seed}:faults"), nodes))
    operations = list(generate_dense_operations(Random(f"{seed}:words"), SECONDS, nodes))
    if random.random() < LEASE_RACE_SHARE:
        at = round(random.uniform(3, SECONDS - 2), 3)
        faults = _outside(faults, at - 2, at + HUNG_SECONDS)
        faults += [Fault(at, "hung-disk", (f"n{number}",), HUNG_SECONDS) for number in range(1, nodes + 1)]
        operations += _lease_race(random, at)
    elif nodes > 2 and random.random() < LOST_EXPIRY_SHARE:
        at = round(random.uniform(3, SECONDS - 3), 3)
        faults = _outside(faults, at - 2, at + 2)
        faults += [  # the leader cannot replicate a lease's expiry, and is then deposed
            Fault(at, "hold", ("*>*", "append"), seconds=0.9),
            Fault(at + 0.8, "isolate", ("leader", "both"), seconds=1.0),
        ]
        operations += _late_renewals(at, nodes)
    end = SECONDS
    if nodes > 2:
        for kept_revisions in range(3):
            lag_faults, lag_operations = _short_lag(end, kept_revisions)
            faults += lag_faults
            operations += lag_operations
            end = round(end + LAG_SECONDS, 3)
    faults += _operator_requests(Random(f"{seed}:operator"), nodes)
    members = [f"n{number}" for number in range(1, nodes + 1)]
    healed = random.sample(members, random.choice((nodes // 2 + 1, nodes)))
    scenario = Scenario(
        nodes=nodes,
        seed=seed,
        options=_options(Random(f"{seed}:limits")) | draw_merging(seed),
        network=Conditions(
            shortest=0.0002,
            longest=0.002,
            duplication=random.choice((0.0, 0.05)),
            reordering=random.random() < REORDERING_SHARE,
        ),
        disk=DiskSpeed(0.001, random.choice((0.001, 0.004))),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        workload=API,
        operations=tuple(sorted(operations, key=lambda operation: operation.at)),
        heal=Heal(end, tuple(sorted(healed))),
    )
    return with_calls_to_newcomers(scenario)


def _operator_requests(random: Random, nodes: int) -> Iterator[Fault]:
    """Yield requests about members from any user, nearly all invalid. A single member may get a learner."""
    members = [f"n{number}" for number in range(1, nodes + 1)]
    joiner, stranger = f"n{nodes + 1}", f"n{nodes + 2}"
    if nodes == 1 and random.random() < LEARNER_SHARE:
        yield Fault(LEARNER_SECONDS, "add", (joiner,))
        yield Fault(LEARNER_SECONDS + 1, "member", ("n1", "add-learner", stranger))
    for _ in range(OPERATOR_REQUESTS):
        via, target, url = random.choice(members), random.choice(members), random.choice(list(BAD_URLS))
        kind, *words = random.choice(
            (
                ("member", "add-learner", target),
                ("member", "add-learner", stranger, target),
                ("member", "update", target, url),
                ("member", "update", random.choice((target, stranger))),
                ("member", "promote", random.choice((target, stranger))),
                ("member", "remove", random.choice((target, stranger))),
                ("move-leader", random.choice((target, stranger))),
            )
        )
        at = round(random.uniform(1, LEARNER_SECONDS), 3)
        yield Fault(at, kind, (via, *words, f"as={random.choice((ROOT, *USERS))}"))


def _outside(faults: list[Fault], begin: float, end: float) -> list[Fault]:
    """Return the faults that do not start between ``begin`` and ``end``."""
    return [fault for fault in faults if not begin < fault.at < end]


def _options(random: Random) -> dict[str, str]:
    """Generate options that make many limits small, so that a short run reaches them."""
    share = random.choice(SHARES)
    options = {"election-timeout": "500", "snapshot-count": str(random.choice((50, 100, 100_000)))}
    options |= short_retention(random) | {"served-seconds": "1"}
    options |= {
        name: str(random.choice(LIMITS[name].values)) for name in STATE_LIMITS if random.random() < share
    }
    if random.random() < share:  # without it, no range is long enough to be sliced
        options["range-slice-keys"] = "1"
    if random.random() < share:
        options["tiny-slices"] = "true"
    options["max-learners"] = "1"
    if random.random() < SLOW_STEPS_SHARE:
        options["slow-steps"] = "true"
    if random.random() < SMALL_REQUEST_SHARE:
        options["max-request-bytes"] = "700"
    if random.random() < SMALL_TXN_SHARE:
        options["max-txn-ops"] = str(random.choice((4, 8)))
    if random.random() < SMALL_DEDUP_SHARE:
        options["dedup-window"] = str(random.choice((7, 16)))
    if random.random() < OTHER_LIMITS_SHARE:
        drawn = draw_limits(random, options)
        options |= {name: value for name, value in drawn.items() if name not in ADMISSION_LIMITS}
    return options


def _as_root(at: float, client: str, via: str, request: str) -> Operation:
    return Operation(round(at, 3), client, via, (*request.split(), "as=root"))


def _lease_race(random: Random, at: float) -> Iterator[Operation]:
    """Revoke some leases at ``at``, and grant most of their ids again.

    The disks hang then, so the leader appends expiries and checkpoints of the old grants after the new ones.
    """
    ttl_by_lease = {11: 1, 12: 2, 13: 600, 14: 600}
    for lease, ttl in ttl_by_lease.items():
        owner, successor = f"c{100 + lease}", f"c{110 + lease}"
        yield _as_root(at - random.uniform(0.6, 1.8), owner, "n1", f"grant ID={lease} TTL={ttl}")
        yield _as_root(at + 0.001, owner, "n1", f"revoke ID={lease}")
        is_granted_again = random.choice((False, True, True))
        if is_granted_again:
            yield _as_root(at + 0.002, successor, "n1", f"grant ID={lease} TTL=600")


def _late_renewals(at: float, nodes: int) -> Iterator[Operation]:
    """Grant a lease that expires soon after ``at``, and renew it at every member before the expiry commits.

    The caller holds back all AppendEntries for 0.9 s from ``at``, and isolates the leader after 0.8 s. The
    renewals are sent just before that, by clients whose numbers are arbitrary.
    """
    yield _as_root(at - 0.8, "c111", "n1", "grant ID=11 TTL=1")
    for number in range(3 * nodes):  # three clients for each member
        client, via = f"c{140 + number}", f"n{number % nodes + 1}"
        yield _as_root(at + 0.78, client, via, "keepalive ID=11")


def _short_lag(at: float, kept: int) -> tuple[list[Fault], list[Operation]]:
    """Let a member with a watch miss three revisions, and catch up by installing a snapshot.

    The snapshot's history is compacted to ``kept`` revisions before the last. Under load, a snapshot's
    compact revision is hardly ever so close to the revision that a watch has reached.
    """
    # Each episode has another leader, because one that has just sent a snapshot keeps its log.
    leader, lagging = f"n{kept + 1}", f"n{(kept + 1) % 3 + 1}"
    # The member opens its watch at +0.1 s and is isolated from +0.15 s to +0.35 s. Meanwhile the leader
    # writes three keys, compacts, and takes a snapshot. In a request, "@" is the current revision.
    faults = [
        Fault(at, "transfer", (leader,)),
        Fault(round(at + 0.15, 3), "isolate", (lagging, "both"), seconds=0.2),
        Fault(round(at + 0.3, 3), "snapshot", (leader,)),
    ]
    client = "c130"
    operations = [
        _as_root(at + 0.1, client, lagging, "watch key=a range_end=z"),
        *(_as_root(at + 0.2, client, leader, f"put key={key}") for key in "abc"),
        _as_root(at + 0.2, client, leader, f"compact revision=@-{kept}"),
    ]
    return faults, operations


def _faults(random: Random, nodes: int) -> Iterator[Fault]:
    """Yield episodes that each end with one member loading a snapshot, its own or the leader's."""
    at, numbers = random.uniform(1.5, 2.5), range(1, nodes + 1)
    while at < SECONDS - 1:
        number = random.choice(numbers)
        if nodes > 2 and random.random() < INSTALL_SHARE:
            yield from _install_on_follower(random, at)
        else:
            yield from _restart_from_snapshot(random, at, f"n{number}")
        at += random.uniform(0.7, 2.0)


def _install_on_follower(random: Random, at: float) -> Iterator[Fault]:
    """Isolate a follower while the leader takes enough snapshots to drop the entries that it misses."""
    seconds = round(random.uniform(0.5, 1.0), 3)
    yield Fault(round(at, 3), "isolate", ("follower", "both"), seconds)
    for share in (0.3, 0.6, 0.8):
        yield Fault(round(at + share * seconds, 3), "snapshot", ("leader",))


def _restart_from_snapshot(random: Random, at: float, member: str) -> Iterator[Fault]:
    """Let a member take a snapshot, and restart it soon afterwards."""
    yield Fault(round(at, 3), "snapshot", (member,))
    later = round(at + random.uniform(0.05, 0.4), 3)
    outcome = random.choice(_CRASHES)
    if outcome in ("kill", "nothing"):
        yield Fault(later, "restart", (member, outcome), seconds=0.02)
    else:  # tear a write: crash during an fsync. Bursts of requests make long batches, and so long torn tails
        # "it" is the member, and "skip" lets some fsyncs pass first.
        trigger = f"syncing on {member} within 0.5 skip {random.randrange(3)} restart it {outcome}"
        yield Fault(later, "when", tuple(trigger.split()), seconds=0.02)
