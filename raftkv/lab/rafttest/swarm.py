"""Generator of the core-only schedules that the default campaign runs.

Each schedule draws its own cluster, limits and subset of the actions (swarm testing). Besides the single
steps of ``schedules``, there are compound actions such as a whole election or one round of replication.
Single steps rarely get through several terms; compound ones do, and leave divergent logs, uncommitted
membership changes and stale messages behind for the single steps to work on.

As in ``schedules``, an action gets two random numbers: ``who`` selects a member or a link, and ``detail`` all
else, by its remainders or as a seed. It executes commands itself, and may return one more. The probabilities
only serve to mix the variants of an action; no check depends on their values.
"""

# ruff: noqa: D401 (the docstring of an action says what happens)

from collections.abc import Sequence
from itertools import permutations
from random import Random

from raftkv.lab.rafttest import schedules
from raftkv.lab.rafttest.cluster import ELECTION_TICKS
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.playback import LIMITS, Playback
from raftkv.lab.rafttest.schedules import MAX_MEMBERS, Choice, Kind, Schedule, weighted
from raftkv.lab.rafttest.script import Setup
from raftkv.raft import Part

SIZES = (3, 3, 3, 3, 3, 3, 5, 5, 5, 5, 4, 4, 2, 1)
"""Weighted choices for the number of members."""

LENGTHS = (40, 80, 160)
"""Choices for the number of actions in a schedule."""

LIMIT_SHARE = 0.3
"""The fraction of schedules in which a given limit is small."""

LEASE_SHARE = 0.2
"""The fraction of schedules that use lease reads."""

COPY_SHARE = 0.1
"""The fraction of deliveries in a compound action that leave a held copy behind."""

SLOW_DISK_SHARE = 0.6
"""The fraction of schedules in which a write waits for ``persist``."""

LAST_ACTIONS, LAST_LOSS_SHARE = 4, 0.6
"""See ``_last_actions``."""

CAREER = (
    "change {leader} add-learner {newcomer}",
    "change {leader} promote {newcomer}",
    "transfer {leader} {newcomer}",
    "change {leader} remove {anyone}",
)
"""The steps with which an operator replaces a member."""

ENDINGS = {"settle": 47, "settle among {}": 35, "settle without hints": 15, "settle around {}": 3}
"""The weights of the liveness checks that end a schedule. The rarer ones cost more."""


def first_command(random: Random, size: int = 0) -> str:
    """Return the ``cluster`` command of a schedule. ``size``, unless 0, is its number of members."""
    drawn = random.choice(SIZES)  # even if unused, so that ``size`` does not shift the later draws
    slow_disks = random.random() < SLOW_DISK_SHARE
    lease_reads = random.random() < LEASE_SHARE
    return str(Setup(size or drawn, slow_disks, lease_reads, seed=random.randrange(1000)))


def play_random(playback: Playback, random: Random) -> None:
    """Draw limits and actions, execute them, then check liveness."""
    for limit, values in LIMITS.items():
        if random.random() < LIMIT_SHARE:
            playback.do(f"limit {limit} {random.choice(values)}")
    # Each schedule stresses some actions threefold, and leaves some of the optional ones out.
    weights = {kind: weight * random.choice((1, 1, 3)) for kind, weight in ESSENTIAL.items()}
    for group in OPTIONAL:
        factor = random.choice((0, 0, 1, 1, 3))
        weights |= {kind: weight * factor for kind, weight in group.items()}
    playback.kinds = weighted(weights)
    elect(playback, who=0, detail=0)
    for _ in range(random.choice(LENGTHS)):
        playback.choose(Choice(*(random.getrandbits(16) for _ in Choice._fields)))
    _last_actions(playback, random)
    (ending,) = random.choices(list(ENDINGS), list(ENDINGS.values()))
    playback.do(ending.format(random.randrange(60)))
    if not playback.commands[-1].startswith("settle"):  # the core lacks the parts for that ending
        playback.do("settle")


def _last_actions(schedule: Schedule, random: Random) -> None:
    """End with a few optional actions, each as likely, and sometimes lose all that is then in flight.

    The next election or message usually repairs what a rare action has done, before any check depends on it.
    """
    for kind in random.sample([kind for group in OPTIONAL for kind in group], LAST_ACTIONS):
        if command := kind(schedule, random.getrandbits(16), random.getrandbits(16)):
            schedule.do(command)
    if random.random() < LAST_LOSS_SHARE:
        for source, target in permutations(schedule.group.members, 2):
            _drop(schedule, source, target, random)


# ---------------------------------------------------------------- time


def pause_or_resume(schedule: Schedule, who: int, detail: int) -> str | None:
    """A paused member is resumed and at once asked for a read. Otherwise the leader may be paused.

    That tests whether a lease expires during a pause, so only schedules with lease reads pause a leader.
    """
    if schedule.paused:
        node = name(min(schedule.paused))
        schedule.do(f"resume {node}")
        return f"read {node}"
    leader = schedule.leader(who)
    pauses = schedule.lease_reads and detail % 3 == 0
    return f"pause {name(leader)}" if leader and pauses else None


# ---------------------------------------------------------------- old messages


def hold(schedule: Schedule, who: int, detail: int) -> str | None:
    """A message, or usually a copy of it, is taken off its link, for ``release`` to deliver later."""
    links = schedule.group.busy_links()
    if not links:
        return None
    source, target = links[who % len(links)]
    position = detail % len(schedule.group.links[source, target])
    _hold(schedule, source, target, position, copy=detail % 3 > 0)
    return None


def _hold(schedule: Schedule, source: int, target: int, position: int, *, copy: bool) -> None:
    """Hold back the message at ``position`` on a link, or a copy of it, under a new label."""
    link = f"{name(source)}->{name(target)}"
    if copy:
        schedule.do(f"duplicate {link} {position + 1}")
        position = len(schedule.group.links[source, target]) - 1
    # The number of commands so far makes the label unique.
    schedule.do(f"hold m{len(schedule.commands)} {link} {position + 1}")  # a script counts from 1


def release(schedule: Schedule, who: int, detail: int) -> str | None:
    """A held message arrives: usually one of an earlier term, and preferably at a leader."""
    group, awake = schedule.group, schedule.awake()
    held = {label: message for label, message in group.held.items() if message.target in awake}
    wants_old_term, prefers_leader = detail % 3 > 0, detail % 2 > 0
    if wants_old_term:
        held = {label: one for label, one in held.items() if one.term < group.members[one.target].status.term}
    labels = list(held)
    if prefers_leader:
        leaders = group.leaders()
        labels = [label for label in labels if held[label].target in leaders] or labels
    return f"release {labels[who % len(labels)]}" if labels else None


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


def _exchange(schedule: Schedule, node: int, peers: Sequence[int], rounds: int, random: Random) -> None:
    """Run rounds of requests and replies between a member and its peers, and hold copies of a few."""
    for _ in range(rounds):
        for peer in peers:
            _flush(schedule, node, peer, keep_copy=random.random() < COPY_SHARE)
            _flush(schedule, peer, node, keep_copy=random.random() < COPY_SHARE)


def _drop(schedule: Schedule, source: int, target: int, random: Random) -> None:
    """Lose what the source has sent to the target, except that one message may be held instead."""
    _persist(schedule, source)
    count = len(schedule.group.links[source, target])
    holds_one = count > 0 and random.random() < 0.3
    if holds_one:
        _hold(schedule, source, target, random.randrange(count), copy=False)
    if schedule.group.links[source, target]:
        schedule.do(f"drop {name(source)}->{name(target)} all")


def _heartbeat(schedule: Schedule, leader: int) -> None:
    schedule.do("pass 1" if schedule.lease_reads else f"tick {name(leader)} 1")


def _write(schedule: Schedule, leader: int, count: int) -> None:
    for _ in range(count):
        schedule.proposed += 1
        schedule.do(f"propose {name(leader)} c{schedule.proposed}")


def _act(schedule: Schedule, kind: Kind, random: Random) -> None:
    """Execute one action, if the schedule uses actions of its kind."""
    if kind in schedule.kinds and (command := kind(schedule, random.getrandbits(16), random.getrandbits(16))):
        schedule.do(command)


def _newest_leader(schedule: Schedule) -> int | None:
    leaders = [node for node in schedule.group.leaders() if node not in schedule.paused]
    return max(leaders, key=lambda node: schedule.group.members[node].status.term, default=None)


def _campaign(schedule: Schedule, nodes: list[int], random: Random) -> int | None:
    """Let one of ``nodes`` campaign among a bare majority of them. Return it if it wins."""
    group, leaders = schedule.group, schedule.group.leaders()
    random.shuffle(nodes)
    prefers_best_log = random.random() < 0.5  # that member can win
    if prefers_best_log:
        logs = {node: group.members[node].status.log for node in nodes}
        nodes.sort(
            key=lambda node: (logs[node].term(logs[node].last_index) or 0, logs[node].last_index),
            reverse=True,
        )
    node = next((one for one in nodes if one not in leaders), None)
    if node is None:
        return None
    voters = schedule.configuration(node).voters
    spare_votes = 1 if random.random() < 0.2 else 0
    other_voters = [one for one in nodes if one != node and one in voters]
    peers = other_voters[: len(voters) // 2 + spare_votes]  # with its own vote, a majority
    skips_pre_vote = Part.TRANSFER in schedule.parts and random.random() < 0.9
    if skips_pre_vote:
        schedule.do(f"stand {name(node)}")  # a TimeoutNow starts the election at once
    else:
        for peer in peers:  # a peer grants no pre-vote until it has missed the leader for an election timeout
            schedule.do(f"tick {name(peer)} 10")
        schedule.do(f"timeout {name(node)}")
    for peer in (*peers, *peers):  # PreVote, then the vote
        if node not in group.leaders():
            _exchange(schedule, node, [peer], rounds=1, random=random)
    return node if node in group.leaders() else None


def _elect_in_time(schedule: Schedule, nodes: Sequence[int]) -> int | None:
    """Let time pass, with messages flowing only among ``nodes``, until one of them leads. Return it."""
    for _ in range(2 * ELECTION_TICKS):
        for _ in range(2):  # PreVote, then the vote
            for source, target in permutations(nodes, 2):
                _flush(schedule, source, target)
                _flush(schedule, target, source)
        if leaders := [node for node in schedule.group.leaders() if node in nodes]:
            return leaders[0]
        schedule.do("pass 1")
    return None


def elect(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member campaigns. If it wins, few members have its first entry yet.

    With lease reads, no clock may run ahead alone, so time passes for all, and one may be elected. That is
    done in half of the cases in which there is no leader.
    """
    if not schedule.lease_reads:
        _campaign(schedule, schedule.awake(), Random(detail))
    elif schedule.leader(who) is None and detail % 2 == 0:
        _elect_in_time(schedule, schedule.awake())
    return None


def depose(schedule: Schedule, who: int, detail: int) -> str | None:
    """The others replace a leader without its knowledge. It has entries that they lack, or holds a lease.

    Finally the old leader is asked for a read, which it must not serve from its stale state.
    """
    leader, random = _newest_leader(schedule), Random(detail)
    others = [node for node in schedule.awake() if node != leader]
    if leader is None or not others:
        return None
    random.shuffle(others)
    if schedule.lease_reads:
        if who % 3 != 0:  # usually skipped, because it takes two election timeouts, which is expensive
            return None
        # One follower stops hearing the leader. Then time passes without the leader, until another wins.
        _starve(schedule, leader, others, random)
        successor = _elect_in_time(schedule, [node for node in others if node in schedule.awake()])
    else:
        # The leader may replicate its log, and then gets new entries and perhaps a membership change.
        _exchange(schedule, leader, others, rounds=random.choice((0, 2, 3)), random=random)
        _write(schedule, leader, random.randrange(4))
        _act(schedule, schedules.change, random)
        reached = others[: random.choice((0, 0, 1))]  # at most one follower gets the new entries
        _exchange(schedule, leader, reached, rounds=1, random=random)
        loses_output = random.random() < 0.7
        if loses_output:
            for peer in others:
                _drop(schedule, leader, peer, random)
        successor = _campaign(schedule, [node for node in others if node in schedule.awake()], random)
    # The new leader usually commits its first entry, and under lease reads always.
    if successor is not None and (schedule.lease_reads or random.random() < 0.7):
        _exchange(
            schedule, successor, [node for node in others if node != successor], rounds=3, random=random
        )
        compacts = random.random() < 0.3
        if compacts:
            _act(schedule, outrun, random)  # it commits more, and takes a snapshot
    schedule.do(f"resume {name(leader)}")
    return f"read {name(leader)}"


def _starve(schedule: Schedule, leader: int, others: Sequence[int], random: Random) -> None:
    """Keep the leader's messages from the first of ``others``, for a random time or until it campaigns.

    The rest keep renewing the leader's lease. Afterwards, each of them may be told that the leader is gone,
    or may restart, and the leader may be paused.
    """
    starved, *rest = others
    schedule.do("pass 1")
    _exchange(schedule, leader, others, rounds=3, random=random)  # at first, all of them hear the leader
    for _ in range(random.randrange(2 * ELECTION_TICKS)):
        schedule.do("pass 1")
        _drop(schedule, leader, starved, random)
        _exchange(schedule, leader, rest, rounds=1, random=random)
        if schedule.group.links[starved, leader]:  # it has asked for pre-votes
            break
    # The others have promised not to vote during the lease. Neither a hint nor a restart may end that.
    for node in rest:
        gets_hint = random.random() < 0.25
        restarts = not gets_hint and random.random() < 0.3
        if gets_hint:
            schedule.do(f"gone {name(node)} {name(leader)}")
        if restarts:
            schedule.do(f"crash {name(node)}")
            schedule.do(f"restart {name(node)}")
    pauses_leader = random.random() < 0.3
    if pauses_leader:
        schedule.do(f"pause {name(leader)}")


def outrun(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader commits and compacts without hearing from one follower, and then offers it the snapshot.

    That follower is ``slow``. In half of the cases it has received the entries but its replies were lost, so
    that it is offered a snapshot of entries that it already has.
    """
    leader, random = _newest_leader(schedule), Random(detail)
    if leader is None or not (others := _peers(schedule, leader, MAX_MEMBERS, who)):
        return None
    slow, *rest = sorted(others, key=lambda node: node not in schedule.group.leaders())  # a deposed one first
    slow_gets_entries = random.random() < 0.5
    if slow_gets_entries:
        _heartbeat(schedule, leader)
        _exchange(schedule, leader, others, rounds=3, random=random)
    _write(schedule, leader, random.randint(1, 3))
    for peer in rest:
        _flush(schedule, leader, peer)
    _write(schedule, leader, random.randrange(3))  # these entries will usually follow the snapshot
    if slow_gets_entries:  # the follower gets all entries, but not their commit index
        _flush(schedule, leader, slow)
        _drop(schedule, slow, leader, random)
    for peer in rest:
        _flush(schedule, peer, leader)
    # The rest have answered for the first entries. Further rounds can commit the later ones too.
    rounds = random.choice((0, 0, 1) if slow_gets_entries else (1, 3))
    _exchange(schedule, leader, rest, rounds, random)
    _drop(schedule, leader, slow, random)
    schedule.do(f"snapshot {name(leader)} keeping {random.choice((0, 0, 1))}")
    # Now the leader reaches the slow follower again, perhaps after a hint that it was unreachable.
    gets_hint = random.random() < 0.7
    if gets_hint:
        schedule.do(f"unreachable {name(leader)} {name(slow)}")
    _heartbeat(schedule, leader)
    _exchange(schedule, leader, [slow], rounds=random.randrange(4), random=random)
    return None


def overtake(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member that took no part in an election gets entries of the old and the new leader in one step."""
    leader, random = _newest_leader(schedule), Random(detail)
    others = _peers(schedule, leader, MAX_MEMBERS, who) if leader else ()
    # The electors must be a majority without the leader and the bystander, which takes five members.
    if leader is None or schedule.lease_reads or len(others) < 4:
        return None
    # Bring everyone up to date. Then the leader appends entries, which stay in flight to the bystander and do
    # not reach the electors.
    _heartbeat(schedule, leader)
    _exchange(schedule, leader, others, rounds=3, random=random)
    _write(schedule, leader, random.randint(1, 2))
    bystander, *electors = others
    for peer in electors:
        _drop(schedule, leader, peer, random)
    voters = [peer for peer in electors if peer in schedule.awake()]  # one may have learned of its removal
    if (successor := _campaign(schedule, voters, random)) is not None:
        _persist(schedule, successor)
        sends_snapshot = random.random() < 0.4  # in place of its entries
        if sends_snapshot:
            _exchange(
                schedule, successor, [peer for peer in voters if peer != successor], rounds=3, random=random
            )
            _drop(schedule, successor, bystander, random)
            schedule.do(f"snapshot {name(successor)}")
    # The bystander receives all that is in flight to it, and only then handles the effects.
    return f"batch {name(bystander)}"


def career(schedule: Schedule, who: int, detail: int) -> str | None:
    """A new member goes through some steps of ``CAREER``, in order. Any other action may follow each.

    Each step needs the one before to be committed, so independent actions seldom get to the third.
    """
    if Part.MEMBERSHIP not in schedule.parts or len(schedule.group.members) >= MAX_MEMBERS:
        return None
    random, newcomer = Random(detail), max(schedule.group.members) + 1
    for step in CAREER[: random.randint(2, len(CAREER))]:
        if (leader := _newest_leader(schedule)) is None:
            break
        anyone = random.choice(schedule.configuration(leader).members)
        _catch_up(schedule, leader, random.choice((0, 4, 4, 4)), random)
        schedule.do(step.format(leader=name(leader), newcomer=name(newcomer), anyone=name(anyone)))
        if command := schedules.start(schedule, who, detail):
            schedule.do(command)
        _catch_up(schedule, leader, random.randrange(4), random)
        _act(schedule, random.choice([kind for kind in schedule.kinds if kind is not career]), random)
    return None


def _catch_up(schedule: Schedule, leader: int, rounds: int, random: Random) -> None:
    if rounds and leader in schedule.awake():
        _heartbeat(schedule, leader)
        _exchange(schedule, leader, _peers(schedule, leader, MAX_MEMBERS, 0), rounds, random)


def misdirect(schedule: Schedule, who: int, detail: int) -> str | None:
    """Any member, usually the leader, is asked to promote, update or hand over to anyone at all."""
    random = Random(detail)
    leader = schedule.leader(who) if random.random() < 0.8 else None
    asked = name(leader) if leader else schedule.running(who)
    target = name(random.randint(1, max(schedule.group.members) + 1))
    form = random.choice(
        ("change {} promote {}", "change {} promote {}", "change {} update {}", "transfer {} {}")
    )
    return form.format(asked, target) if asked else None


def replicate(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader exchanges a few rounds of messages with some of its followers."""
    leader = schedule.leader(who)
    if leader is None:
        return None
    followers = (1, 1, 2, 2, 6)[detail % 5]  # how many; 6 is all that a cluster can have
    peers = _peers(schedule, leader, followers, first=who // 2)
    if not all(schedule.group.links[leader, peer] for peer in peers):  # nothing is in flight to one of them
        _heartbeat(schedule, leader)
    _exchange(schedule, leader, peers, rounds=1 + detail % 4, random=Random(detail))
    return None


def write(schedule: Schedule, who: int, detail: int) -> str | None:
    """A leader appends a few entries."""
    if (leader := schedule.leader(who)) is not None:
        _write(schedule, leader, 1 + detail % 3)
    return None


def batch(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member receives everything that is in flight to it before it handles the effects."""
    links = schedule.group.busy_links()
    if not links:
        return None
    _, target = links[who % len(links)]
    return f"batch {name(target)}"


def hint(schedule: Schedule, who: int, detail: int) -> str | None:
    """The transport gives a member a hint about a peer, which may be wrong."""
    node, members = schedule.running(who), list(schedule.group.members)
    verbs = ("unreachable", "connected", "failed", "gone", "restarted")
    peer_number, verb_number = divmod(detail, len(verbs))
    peer, verb = name(members[peer_number % len(members)]), verbs[verb_number]
    return None if node in (None, peer) else f"{verb} {node} {peer}"  # no member is up, or it is the peer


def lose_output(schedule: Schedule, who: int, detail: int) -> str | None:
    """Everything that a member, usually a leader, has in flight is lost."""
    any_member = 1 + who % len(schedule.group.members)
    node = any_member if detail % 4 == 0 else schedule.leader(who)
    for source, target in schedule.group.busy_links():
        if source == node:
            schedule.do(f"drop {name(source)}->{name(target)} all")
    return None


def bounce(schedule: Schedule, who: int, detail: int) -> str | None:
    """A member crashes, keeping some of its writes in flight, and restarts at once."""
    nodes = schedule.awake()
    if not nodes:
        return None
    node = nodes[who % len(nodes)]
    kept_writes = detail % (len(schedule.group.members[node].writes) + 1)
    schedule.do(f"crash {name(node)} keeping {kept_writes}")
    return f"restart {name(node)}"


ESSENTIAL: dict[Kind, int] = {
    schedules.deliver: 12,
    schedules.persist: 5,
    elect: 2,
    depose: 2,
    replicate: 8,
    write: 4,
    schedules.tick: 2,
}
"""The actions of every schedule, with their weights."""

OPTIONAL: tuple[dict[Kind, int], ...] = (
    {schedules.deliver_later_one: 4, schedules.duplicate: 2},
    {schedules.drop: 2, lose_output: 3},
    {schedules.deliver_round: 3},
    {batch: 5, overtake: 2},
    {hold: 2},
    {release: 5},
    {schedules.propose: 3},
    {schedules.read: 5, pause_or_resume: 2},
    {schedules.timeout: 2, schedules.stand: 1},
    {schedules.crash_or_restart: 1, schedules.restart_at_once: 2},
    {bounce: 2},
    {schedules.partition_or_heal: 1},
    {hint: 3},
    {schedules.snapshot: 2, outrun: 3},
    {schedules.change: 5, schedules.start: 4, misdirect: 3},
    {career: 1},
    {schedules.transfer: 2},
)
"""Groups of actions. A schedule leaves each group out, or multiplies its weights by a random factor."""
