"""Generates faults that follow events: triggers, old messages, and logs that diverge or fall behind.

A situation that is one state of a member plus an event needs no pattern here: ``pairs`` generates those.
The patterns reach what a pair cannot describe, such as a certain message, or the states of two members.

Each pattern is one kind of fault in a profile. Most repeat an *episode* of a few scenario lines
throughout the run. The lines are independent faults, so shrinking can drop any of them.
"""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random

from raftkv.lab.sim.faults.driver import WHEN
from raftkv.lab.sim.faults.trigger_events import EVENTS
from raftkv.lab.sim.scenario import SAFETY_END, Fault
from raftkv.lab.sim.world.held_messages import KINDS
from raftkv.lab.sim.world.states import STATES

SNAPSHOT_INSTALLS = "snapshot installs"
"""The kind whose seeds retain almost no log after a snapshot, so that a short lag requires an install."""

INSTALL_RACES = "install races"
"""Another kind with that short retention, whose installs coincide with other work on snapshots."""

_CRASHES = ("nothing", "nothing", "all", "prefix", "torn", "sectors", "kill")

_FREQUENT_EVENTS = (
    *("appending", "acknowledged", "forwarding", "reading", "read-confirmed", "calling"),
    *("writing", "syncing", "snapshotting", "fetching", "unsynced", "uncommitted", "at-barrier"),
)
"""Events that come in bursts. A trigger picks one of them instead of firing on several in a row."""

_MISLEADING = (
    ("vote-reply pre-vote-reply", "campaigning", "*>it"),
    ("append-reply heartbeat-reply", "elected", "*>it"),
    ("proposal read-index rpc", "elected", "*>it"),
    ("read-index-reply rpc-reply", "reading", "*>it"),
    ("read-index-reply append heartbeat", "started", "*>it"),
    ("append-reply vote-reply proposal read-index", "started", "it>*"),
    ("append heartbeat snapshot-offer chunk-reply", "installed", "*>it"),
    ("append snapshot-offer", "compacted", "*>it"),
    ("append heartbeat", "truncated", "*>it"),
    ("append-reply chunk", "compacted", "*>it"),
    ("timeout-now vote pre-vote append snapshot-offer", "following", "*>it"),
    ("vote pre-vote", "started", "*>it"),
    ("", "change-committed", "*>*"),
)
"""Kinds of message, an event after which an old one could do harm, and the links on which to release it."""


def short_retention(random: Random) -> dict[str, str]:
    """Return the options for ``SNAPSHOT_INSTALLS``. Half of the time, less is retained for an install too."""
    return {"tail-entries": "1"} | ({"installing-tail-bytes": "1"} if random.random() < 0.5 else {})


def _fault(at: float, line: str, seconds: float = 0.0) -> Fault:
    kind, *words = line.split()
    return Fault(round(at, 3), kind, tuple(words), round(seconds, 3))


def _when(at: float, event: str, line: str, seconds: float = 0.0, **options: float | str) -> Fault:
    """Return a trigger. Options that have their default value are left out."""
    words = [
        f"{name} {round(value, 4) if isinstance(value, float) else value}"
        for name, value in options.items()
        if value and (name, value) != ("times", 1)
    ]
    return _fault(at, " ".join([WHEN, event, *words, line]), seconds)


def _episodes(random: Random, *gaps: float) -> Iterator[float]:
    """Yield the start times of episodes, about one of ``gaps`` seconds apart."""
    gap = random.choice(gaps)
    at = random.uniform(0, gap)
    while at < SAFETY_END - 1:
        yield at
        at += gap * random.uniform(0.6, 1.4)


def _soon(random: Random) -> float:
    """Return a delay that is often 0, and otherwise lasts from part of a disk call to a few round trips."""
    return random.choice((0.0, 0.0, 0.002, 0.01, 0.05)) * random.random()


def _new_election(random: Random, at: float) -> Fault:
    """Return a fault that causes an election without the wait for a timeout."""
    if random.random() < 0.5:
        return _fault(at, "transfer follower")
    return _fault(at, f"restart leader {random.choice(_CRASHES)}", random.uniform(0.01, 0.15))


def _reaction(random: Random, event: str) -> tuple[str, float]:
    """Return a fault to inject at an event, and its duration."""
    member = random.choice(("it", "it", "it", "peer" if event in EVENTS and EVENTS[event].peer else "leader"))
    short, long = random.uniform(0.01, 0.4), random.uniform(0.3, 2.5)
    restart = f"restart {member} {random.choice(_CRASHES)}"
    link = random.choice((f"{member}>*", f"*>{member}"))
    return random.choice(
        (
            *((restart, short), (restart, short), (restart, long)),
            (f"isolate {member} {random.choice(('in', 'out', 'both', 'both'))}", long),
            (f"hold {link} {' '.join(random.sample(KINDS, len(KINDS) // 2))}", long),
            (f"pause {member}", long),
            (f"slow-disk {member} 100", long),
            (f"full-disk {member}", long),
            (f"stall-apply {member}", long),
            (f"snapshot {member}", 0.0),
            (f"transfer {random.choice((member, 'follower'))}", 0.0),
        )
    )


def _triggers(random: Random, _nodes: int) -> Iterator[Fault]:
    """Combine a few events and states with arbitrary faults."""
    events = random.sample([*EVENTS, *STATES], random.randint(2, 8))
    for at in _episodes(random, 1.0, 2.0, 4.0):
        event = random.choice(events)
        is_frequent = event in _FREQUENT_EVENTS
        skip, times = (random.randrange(8), 1) if is_frequent else (0, random.choice((1, 1, 2, 3)))
        yield _when(at, event, *_reaction(random, event), skip=skip, times=times, after=_soon(random))


def _old_messages(random: Random, nodes: int) -> Iterator[Fault]:
    """Keep copies of all messages and hold some back, then release them when they are most misleading."""
    yield _fault(0.0, "duplicate *>*", SAFETY_END)
    aims = random.sample(_MISLEADING, random.randint(3, len(_MISLEADING)))
    for kinds, event, link in aims:
        release = f"release {link} {kinds} {random.choice((20, 50, 100))}%"
        yield _when(random.uniform(0, 8), event, release, times=20, after=_soon(random))
    for at in _episodes(random, 2.0, 4.0):
        member = random.choice(("leader", "follower", f"n{random.randint(1, nodes)}"))
        link = random.choice((f"{member}>*", f"*>{member}"))
        yield _fault(at, f"hold {link} {random.choice(aims)[0]}", random.uniform(0.05, 1.0))
        yield _fault(at + random.uniform(0.1, 6), f"release {link} {random.choice((10, 30, 100))}%")


def _late_replies(random: Random, nodes: int) -> Iterator[Fault]:
    """Let a member hear only old replies when it asks again: as leader, as candidate or after a restart."""
    for at in _episodes(random, 3.0, 5.0):
        member, length = f"n{random.randint(1, nodes)}", random.uniform(0.2, 0.6)
        event, kinds, back = random.choice(
            (
                ("elected", "append-reply heartbeat-reply", f"transfer {member}"),
                ("campaigning", "vote-reply", f"transfer {member}"),
                ("reading", "read-index-reply", ""),
            )
        )
        end = at + 0.2 + length
        if back:
            yield _fault(at, back)
            yield _fault(end + 0.5, back)
            yield _fault(end + 1.0, back)
        begin = at if event == "campaigning" else at + 0.2
        yield _fault(begin, f"hold *>{member} {kinds}", end - begin)
        if event == "elected":
            yield _fault(end, f"restart {member} {random.choice(_CRASHES)}", 0.3)
        elif event == "reading":
            yield _fault(end, f"restart {member} kill", 0.05)
        yield _when(end, event, f"isolate it {random.choice(('out', 'both'))}", 0.5, on=member, within=2.0)
        yield _when(end, event, f"release *>it {kinds}", on=member, within=2.0, after=_soon(random))


def _divergent_logs(random: Random, _nodes: int) -> Iterator[Fault]:
    """Let leaders append entries that reach few or no followers, and replace those leaders quickly."""
    for at in _episodes(random, 1.0, 1.5, 2.0):
        times, lasts = random.choice((1, 1, 1, 2, 3)), random.uniform(0.05, 0.25)
        yield _new_election(random, at)
        if random.random() < 0.2:
            yield _when(at, "elected", "isolate it both", random.uniform(1, 2), within=2.0, times=times)
            continue
        # The followers still get heartbeats, so they notice the crash of their leader immediately.
        hold = random.choices(("it>* append", "it>follower append", "*>it append-reply"), (6, 1, 1))[0]
        yield _when(at, "campaigning", f"hold {hold}", lasts + 0.1, within=2.0, times=times)
        crash, down = f"restart it {random.choice(('all', 'kill', 'prefix'))}", random.uniform(0.3, 0.7)
        yield _when(at, "elected", crash, down, within=2.0, times=times, after=lasts)


def _snapshot_installs(random: Random, nodes: int) -> Iterator[Fault]:
    """Compact the leader's log while a follower or the previous leader is away, and disturb the install."""
    for at in _episodes(random, 1.0, 1.3, 2.0):
        if (which := random.random()) < 0.25:  # the leader collects entries, so its log is longer
            away = random.uniform(0.5, 1.2)
            yield _fault(at, "hold leader>* append", away + 0.1)
            yield _fault(at + away, f"restart leader {random.choice(('all', 'kill'))}", 0.8)
            yield _when(at + away, "campaigning", "hold *>it proposal", 0.3, within=1.0)
            yield _when(at + away, "elected", "snapshot it", within=1.0, after=0.15)
        elif which < 0.35:  # the isolated leader keeps appending, so its log conflicts
            away = random.uniform(1.5, 3.0)
            yield _when(at, "appending", "isolate it both", away, within=1.0)
            yield _when(at, "appending", "snapshot leader", within=1.0, after=away - 0.1)
        else:
            away = random.uniform(0.5, 0.8)
            yield from _left_behind(random, at, away, nodes)
        yield from _disturbed_install(random, at + away - 0.1)


def _left_behind(random: Random, at: float, away: float, nodes: int) -> Iterator[Fault]:
    """Isolate a follower for ``away`` seconds, after which it needs a snapshot."""
    lags, *others = random.sample(range(1, nodes + 1), nodes)
    yield _fault(at, f"transfer n{others[0] if others else lags}")
    yield _fault(at + 0.1, f"isolate n{lags} both", away - 0.1)
    for turn, other in enumerate(others[:2][::-1], 1):  # each leader appends, even if no client writes
        yield _fault(at + 0.15 * turn, f"transfer n{other}")
    yield _fault(at + away - 0.1, "snapshot leader")


def _install_races(random: Random, nodes: int) -> Iterator[Fault]:
    """Let an install meet the member's own snapshot, the end of the term, or a bad file at the sender."""
    for at in _episodes(random, 1.3, 1.6):
        yield from _left_behind(random, at, 0.6, nodes)
        offered = partial(_when, at + 0.5, "offered", within=1.0)
        match random.randrange(8):
            case 0 | 1 | 2 | 3:
                yield offered(f"when snapshotting on it within 1 skip {random.randrange(5)} snapshot it")
                if random.random() < 0.4:
                    crash = f"when writing on it within 1 skip {random.randrange(8)} restart it nothing"
                    yield _when(at + 0.5, "installed", crash, 0.05, within=1.0)
            case 4 | 5:
                yield offered(f"when syncing on it within 1 skip {random.randrange(2)} hung-disk it", 0.4)
                yield offered("transfer follower", after=0.15)
            case 6:
                yield offered(f"damage peer snapshot {random.choice(('flip', 'cut', 'gone'))}")
            case _:
                yield offered("io-error peer read snapshot 0 eio")


def _disturbed_install(random: Random, at: float) -> Iterator[Fault]:
    """Usually disturb the next installation of a snapshot."""
    again = random.uniform(0.4, 1.0)
    match random.randrange(5):
        case 0 | 1:  # a second snapshot right after the first, which is still acknowledged
            yield _when(at, "installed", "isolate it in", again, within=2.0)
            yield _when(at, "installed", "transfer follower", within=2.0, after=again / 3)
            yield _when(at, "installed", "snapshot leader", within=2.0, after=again - 0.1)
        case 2:  # the snapshot is out of date, or from a former leader, before it has arrived
            meanwhile = random.choice(("snapshot peer", "transfer follower"))
            yield _when(at, "offered", "hold peer>it chunk-reply", again, within=2.0)
            yield _when(at, "offered", meanwhile, within=2.0, after=again / 2)
            yield _when(at, "offered", "release peer>it chunk-reply", within=2.0, after=again + 0.01)
        case 3:
            event = random.choice(("offered", "fetching", "installed"))
            yield _when(at, event, *_reaction(random, event), within=2.0, after=_soon(random))


EVENT_PATTERNS: dict[str, tuple[float, Callable[[Random, int], Iterator[Fault]]]] = {
    "triggers": (0.6, _triggers),
    "old messages": (0.5, _old_messages),
    "late replies": (0.2, _late_replies),
    "divergent logs": (0.45, _divergent_logs),
    SNAPSHOT_INSTALLS: (0.5, _snapshot_installs),
    INSTALL_RACES: (0.3, _install_races),
}
"""The patterns by their name in a profile, each with the probability that an ordinary seed uses it."""
