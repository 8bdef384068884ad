"""Searches the schedules of a screen's programs for one that does harm, or ends a program with an error.

A *plain* schedule has no fault, and lets each program go on while it can. The search takes the schedules in
the order of the number of points at which they depart from that, as in delay-bounded scheduling. It follows
each to its end, where the programs must have done their work; so a program that does nothing fails too.

A crash, a pause or a cut is tried together with its end. That loses nothing, because a program that is not
stepped afterwards is as good as down.

A coroutine cannot be copied, so every schedule is run from the start. It is dropped as soon as it reaches a
state that an earlier one has reached.
"""

import math
from collections import deque
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftkv.classroom.site.programs.client import ClientProcess
from raftkv.classroom.site.programs.world import FAULTS, Setup, World

MAX_FAULTS = 2
"""Faults in one schedule."""

MAX_MOVES = 40
"""Moves after which a schedule ends with ``run``."""

MAX_SLEEPS = 4
"""Sleeps and timeouts that a schedule ends one by one. Programs that poll would have no last one."""

MAX_STEPS = 16_000
"""Moves of all schedules together, after which the search gives up. A browser needs a few seconds."""

START_STEPS = 4
"""The cost of starting a schedule, in moves."""

ITERATIONS_PER_STEP = 100
"""Iterations of the programs' loops that cost as much as a move."""

MAX_LOOKAHEAD_STEPS = 4_000
"""Moves after which ``is_out_of_reach`` gives up. A reader waits for it after each move."""


class Outcome(NamedTuple):
    """The result of a search. ``moves`` is the schedule that fails, or None.

    Unless it ``is_complete``, it has covered only the schedules with up to ``departures`` departures.
    ``is_cut_short`` means that some have reached ``MAX_MOVES`` or ``MAX_SLEEPS``.
    """

    moves: list[str] | None
    schedules: int
    departures: int
    is_complete: bool = False
    is_cut_short: bool = False


class _Choice(NamedTuple):
    """Moves that the search makes together."""

    moves: tuple[str, ...]
    is_fault: bool = False
    is_sleep: bool = False


class _Schedule(NamedTuple):
    """Moves that have done no harm before, and the choice that follows them."""

    known: tuple[str, ...]
    choice: _Choice
    departures: int
    faults: int
    sleeps: int


_RUN = _Choice(("run",))


def search(setup: Setup) -> Outcome:
    """Return the first schedule that fails, or how far the search has come.

    A departure is a move that differs from the plain schedule, which has no faults. The search is
    breadth-first, so it tries the schedules with fewer departures first.
    """
    queue = deque([_Schedule(known=(), choice=_Choice(moves=()), departures=0, faults=0, sleeps=0)])
    fewest_faults: dict[int, int] = {}  # by the hash of a state: the fewest faults that have led to it
    steps = schedules = 0
    # Whether a schedule has reached a limit, and was ended with the move ``run``.
    is_cut_short = False
    while queue and steps < MAX_STEPS:
        schedule = queue.popleft()
        schedules += 1
        with World(setup) as world:
            moves = _follow(world, schedule, queue, fewest_faults)
            if world.harm or world.failed:
                return Outcome(list(moves), schedules, schedule.departures)
        steps += _cost(world)
        is_cut_short |= world.has_run
    covered_departures = queue[0].departures - 1 if queue else 0
    return Outcome(None, schedules, covered_departures, is_complete=not queue, is_cut_short=is_cut_short)


def is_out_of_reach(setup: Setup, moves: Sequence[str]) -> bool:
    """Return whether no further moves can do harm after these. False can also mean that there are too many.

    Unlike ``search``, this tries every move that a reader has, with any number of faults.
    """
    queue = deque([tuple(moves)])
    states = set()
    steps = 0
    while queue and steps < MAX_LOOKAHEAD_STEPS:
        schedule = queue.popleft()
        with World(setup) as world:
            for position, move in enumerate(schedule, 1):
                world.play(move, is_known=position < len(schedule))
            if world.harm:
                return False
            if not world.failed and (state := world.state()) not in states:
                states.add(state)
                queue += ((*schedule, move) for move, is_possible in world.moves().items() if is_possible)
        steps += _cost(world)
    return not queue


def _cost(world: World) -> int:
    return START_STEPS + world.steps + world.interpreter.iterations // ITERATIONS_PER_STEP


def _follow(
    world: World, schedule: _Schedule, queue: deque[_Schedule], fewest_faults: dict[int, int]
) -> tuple[str, ...]:
    """Play a schedule to its end, and queue the alternatives on the way. Return all its moves.

    After the schedule's own moves it takes the plain choice at each point: no fault, and a program goes on
    while it can. Every other choice is a departure, and is queued as a new schedule.
    """
    moves, choice, departures, faults, sleeps = schedule
    for move in moves:
        world.play(move, is_known=True)
    if not choice.moves:  # the first schedule
        world.judge_start()
    while True:
        for move in choice.moves:
            if not world.harm:
                world.play(move)
                moves += (move,)
        faults += 1 if choice.is_fault else 0
        sleeps += 1 if choice.is_sleep else 0
        if world.harm or world.failed or world.has_run:
            return moves
        state = world.state()
        if fewest_faults.get(state, math.inf) <= faults:  # an earlier schedule has gone on from here
            return moves
        fewest_faults[state] = faults
        choices = _choices_within_limits(world, faults, sleeps) if len(moves) < MAX_MOVES else []
        plain = _plain(world, choices)
        queue += (_Schedule(moves, one, departures + 1, faults, sleeps) for one in choices if one != plain)
        if plain is None:
            return moves
        choice = plain


def _choices_within_limits(world: World, faults: int, sleeps: int) -> list[_Choice]:
    """Return the choices that are left to a schedule with this many faults and sleeps."""
    choices = list(_choices(world))
    if faults >= MAX_FAULTS:
        choices = [one for one in choices if not one.is_fault]
    if sleeps >= MAX_SLEEPS:
        choices = [one for one in choices if not one.is_sleep]
    return choices


def _choices(world: World) -> Iterator[_Choice]:
    """Yield the moves that are worth trying next. A cut or a pause comes together with its end."""
    for move, is_possible in world.moves().items():
        kind, _, name = move.partition(" ")
        if not is_possible or kind == "run" or (kind == "wait" and world.next_deadline() == math.inf):
            continue
        if kind in ("cut", "pause"):
            yield from _outages(world, kind, world.processes[name])
        elif kind == "crash" and "restart" in world.setup.allowed:
            yield _Choice((move, f"restart {name}"), is_fault=True)
        else:
            # Such a move ends a program's sleep or timeout. The search limits their number.
            is_sleep = kind == "late" or (kind == "step" and not world.processes[name].is_ready)
            yield _Choice((move,), is_fault=kind in FAULTS, is_sleep=is_sleep)


def _outages(world: World, kind: str, process: ClientProcess) -> Iterator[_Choice]:
    """Yield the cuts or pauses that differ from not stepping a program: they end a watch or a lease.

    Each choice begins the outage, makes some ``wait`` moves, and ends it.
    """
    is_behind = any(watch.next_revision < world.etcd.store.compact_revision for watch in process.watches)
    wait_counts = [0] if kind == "cut" and is_behind else []  # resuming that watch fails at once
    ttls = {lease.ttl for lease in process.leases if lease.is_kept_alive}
    if "wait" in world.setup.allowed and ttls:
        most_waits = len(ttls)  # each lasts until the next lease expires
        if kind == "cut":
            most_waits *= 2  # a client that is cut off first gives the lease up, which also ends a wait
        elif world.next_deadline() < math.inf:
            most_waits += 1  # another lease may expire first
        wait_counts += range(1, most_waits + 1)
    end = "reconnect" if kind == "cut" else "resume"
    for count in wait_counts:
        waits = ["wait"] * count
        yield _Choice((f"{kind} {process.name}", *waits, f"{end} {process.name}"), is_fault=True)


def _plain(world: World, choices: list[_Choice]) -> _Choice | None:
    """Return the next move of a plain schedule, or None at its end.

    It steps a ready program, or else ends a sleep, or else waits. If that is not among ``choices``, the
    schedule has reached a limit, and ends with ``run``.
    """
    if world.is_at_rest:
        return None
    if step := world.next_step(keeps_turn=True):
        choice = _Choice((step,))
    else:
        choice = next((one for one in choices if one.is_sleep), _Choice(("wait",)))
    return choice if choice in choices else _RUN
