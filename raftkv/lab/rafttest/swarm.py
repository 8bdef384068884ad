"""Generator of the core-only schedules that the default campaign runs.

Each schedule draws its own cluster, limits and subset of the actions (swarm testing). Besides the single
steps of ``schedules``, there are compound actions such as a whole election or one round of replication.
Single steps rarely get through several terms; compound ones do, and leave divergent logs, uncommitted
membership changes and stale messages behind for the single steps to work on.
"""

# ruff: noqa: D401 (the docstring of an action says what happens)

from collections.abc import Sequence
from random import Random

from raftkv.lab.rafttest import schedules
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.playback import LIMITS, Playback
from raftkv.lab.rafttest.schedules import Kind, Schedule, random_choices, weighted
from raftkv.raft import Part

SIZES = (3, 3, 3, 3, 3, 3, 5, 5, 5, 5, 4, 4, 2, 1)
"""Weighted choices for the number of members."""

LENGTHS = (60, 120, 200)
"""Choices for the number of actions in a schedule."""

LIMIT_VALUES = (0, 0, 1, 1, 2, 5)
"""Weighted choices for each limit; 0 keeps the default."""

LEASE_SHARE = 0.2
"""The fraction of schedules that use lease reads."""

AROUND_SHARE = 0.04
"""The fraction of schedules that end with ``settle around``, which costs as much as several schedules."""


def first_command(random: Random, size: int = 0) -> str:
    """Return the ``cluster`` command of a schedule. ``size``, unless 0, is its number of members."""
    drawn = random.choice(SIZES)
    disks = " slow disks" if random.random() < 0.6 else ""
    lease = " lease reads" if random.random() < LEASE_SHARE else ""
    return f"cluster {size or drawn}{disks}{lease} chance {random.randrange(1000)}"


def play_random(playback: Playback, random: Random) -> None:
    """Draw limits and actions, execute them, then check liveness."""
    for limit in LIMITS:
        if value := random.choice(LIMIT_VALUES):
            playback.do(f"limit {limit} {value}")
    weights = {kind: weight * random.choice((1, 1, 3)) for kind, weight in ESSENTIAL.items()}
    for group in OPTIONAL:
        factor = random.choice((0, 0, 1, 1, 3))
        weights |= {kind: weight * factor for kind, weight in group.items()}
    playback.kinds = weighted(weights)
    elect(playback, 0, 0)
    for choice in random_choices(random, random.choice(LENGTHS)):
        playback.choose(choice._replace(kind=random.randrange(len(playback.kinds))))
    playback.do(f"settle around {random.randrange(60)}" if random.random() < AROUND_SHARE else "settle")


# ---------------------------------------------------------------- time


def tick(schedule: Schedule, who: int, detail: int) -> str | None:
    """One member's clock advances; with lease reads, all clocks do, or one is a tick ahead."""
    if not schedule.lease_reads:
        return schedules.tick(schedule, who, detail)
    node = schedule.running(who)
    return f"ahead {node}" if node and detail % 2 else f"pass {(1, 2, 4)[detail % 3]}"


def timeout(schedule: Schedule, who: int, detail: int) -> str | None:
    """An election timer fires; with lease reads, up to an election timeout passes."""
    return f"pass {4 + detail % 7}" if schedule.lease_reads else schedules.timeout(schedule, who, detail)


def pause_or_resume(schedule: Schedule, who: int, detail: int) -> str | None:
    """The leader is paused, or resumed and at once asked for a read."""
    if schedule.paused:
        node = name(min(schedule.paused))
        schedule.do(f"resume {node}")
        return f"read {node}"
    leader = schedule.leader(who)
    return f"pause {name(leader)}" if leader and schedule.lease_reads else None


# ---------------------------------------------------------------- old messages


def hold(schedule: Schedule, who: int, detail: int) -> str | None:
    """A message, or a copy of it, is held back."""
    links = schedule.group.busy_links()
    if not links:
        return None
    source, target = links[who % len(links)]
    _hold(schedule, source, target, detail % len(schedule.group.links[source, target]), copy=detail % 3 > 0)
    return None


def _hold(schedule: Schedule, source: int, target: int, position: int, *, copy: bool) -> None:
    link = f"{name(source)}->{name(target)}"
    if copy:
        schedule.do(f"duplicate {link} {position + 1}")
        position = len(schedule.group.links[source, target]) - 1
    schedule.do(f"hold m{len(schedule.commands)} {link} {position + 1}")


def release(schedule: Schedule, who: int, detail: int) -> str | None:
    """A held message arrives: usually one of an earlier term, and preferably at a leader."""
    group, awake = schedule.group, schedule.awake()
    held = [(label, message) for label, message in group.held.items() if message.target in awake]
    if detail % 3:
        held = [one for one in held if one[1].term < group.members[one[1].target].status.term]
    if detail % 2:
        leaders = group.leaders()
        held = [one for one in held if one[1].target in leaders] or held
    return f"release {held[who % len(held)][0]}" if held else None


# ---------------------------------------------------------------- compound actions


def _persist(schedule: Schedule, node: int) -> None:
    if node in schedule.group.members and schedule.group.members[node].writes:
        schedule.do(f"persist {name(node)}")


def _flush(schedule: Schedule, source: int, target: int, *, keep_copy: bool = False) -> None:
    """Make the source's writes durable and deliver what it has sent to the target."""
    _persist(schedule, source)
    if count := len(schedule.group.links[source, target]):
        if keep_copy:
            _hold(schedule, source, target, count - 1, copy=True)
        schedule.do(f"deliver {name(source)}->{name(target)} all")


def _peers(schedule: Schedule, node: int, count: int, first: int) -> Sequence[int]:
    """Return up to ``count`` of the other members that are awake, starting at position ``first``."""
    others = [other for other in schedule.awake() if other != node]
    return [others[(first + offset) % len(others)] for offset in range(min(count, len(others)))]


def elect(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member campaigns among a bare majority. If it wins, nobody has its first entry yet."""
    group = schedule.group
    leaders = group.leaders()
    nodes = [node for node in schedule.awake() if node not in leaders]
    if not nodes:
        return None
    node = nodes[who % len(nodes)]
    peers = _peers(schedule, node, len(schedule.configuration(node).voters) // 2 + (detail % 5 == 0), detail)
    if schedule.lease_reads:
        _elect_in_time(schedule, [node, *peers])
        return None
    if Part.TRANSFER in schedule.parts and detail % 8:
        schedule.do(f"stand {name(node)}")
    else:
        for peer in peers:
            schedule.do(f"tick {name(peer)} 10")
        schedule.do(f"timeout {name(node)}")
    for _ in range(2):  # PreVote, then the vote
        for peer in peers:
            if node in group.leaders():
                return None
            _flush(schedule, node, peer, keep_copy=detail % 7 == 0)
            _flush(schedule, peer, node, keep_copy=detail % 7 == 1)
    return None


def _elect_in_time(schedule: Schedule, nodes: Sequence[int]) -> None:
    """Let time pass, with messages flowing only among ``nodes``, until one of them leads."""
    for _ in range(12):
        if not set(nodes).isdisjoint(schedule.group.leaders()):
            return
        schedule.do("pass 2")
        for _ in range(3):
            for source in nodes:
                for target in nodes:
                    _flush(schedule, source, target)


def replicate(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader exchanges a few rounds of messages with some of its followers."""
    leader = schedule.leader(who)
    if leader is None:
        return None
    peers = _peers(schedule, leader, (1, 1, 2, 2, 6)[detail % 5], who // 2)
    if not all(schedule.group.links[leader, peer] for peer in peers):
        schedule.do("pass 1" if schedule.lease_reads else f"tick {name(leader)} 1")
    for turn in range(1 + detail % 4):
        for peer in peers:
            _flush(schedule, leader, peer, keep_copy=(detail + turn) % 7 == 0)
            _flush(schedule, peer, leader, keep_copy=(detail + turn) % 7 == 1)
    return None


def write(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader appends a few entries."""
    leader = schedule.leader(who)
    for _ in range(1 + detail % 3 if leader else 0):
        schedule.proposed += 1
        schedule.do(f"propose {name(leader or 0)} c{schedule.proposed}")
    return None


def lose_output(schedule: Schedule, who: int, detail: int) -> str | None:
    """Everything that a member, usually a leader, has in flight is lost."""
    node = schedule.leader(who) if detail % 4 else 1 + who % len(schedule.group.members)
    for source, target in schedule.group.busy_links():
        if source == node:
            schedule.do(f"drop {name(source)}->{name(target)} all")
    return None


def compact_leader(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader compacts its log, so that the followers that lag need its snapshot."""
    leader = schedule.leader(who)
    return f"snapshot {name(leader)}" if leader and not schedule.group.members[leader].making else None


def bounce(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member crashes, keeping some of its writes in flight, and restarts at once."""
    nodes = schedule.awake()
    if not nodes:
        return None
    node = nodes[who % len(nodes)]
    schedule.do(f"crash {name(node)} keeping {detail % (len(schedule.group.members[node].writes) + 1)}")
    return f"restart {name(node)}"


ESSENTIAL: dict[Kind, int] = {
    schedules.deliver: 12,
    schedules.persist: 5,
    elect: 4,
    replicate: 8,
    write: 4,
    tick: 2,
}
"""The actions of every schedule, with their weights."""

OPTIONAL: tuple[dict[Kind, int], ...] = (
    {schedules.deliver_later_one: 4, schedules.duplicate: 2},
    {schedules.drop: 2, lose_output: 3},
    {schedules.deliver_round: 3},
    {hold: 2},
    {release: 5},
    {schedules.propose: 3},
    {schedules.read: 5, pause_or_resume: 2},
    {timeout: 2, schedules.stand: 1},
    {schedules.crash_or_restart: 1, schedules.restart_at_once: 2},
    {bounce: 2},
    {schedules.partition_or_heal: 1},
    {schedules.hint: 2},
    {schedules.snapshot: 2, compact_leader: 3},
    {schedules.change: 5, schedules.start: 4},
    {schedules.transfer: 2},
)
"""Groups of actions. A schedule leaves each group out, or multiplies its weights by a random factor."""
