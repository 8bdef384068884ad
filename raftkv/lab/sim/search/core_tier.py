"""The core tier of a campaign: runs, replays and shrinks schedules on bare cores.

A seed stands for a batch of schedules, so that it costs about as much as a light run. The batch ends at its
first failure, and the commands of the failing schedule are the script that is replayed and shrunk.
"""

import hashlib
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count, groupby
from random import Random

from raftkv.lab.invariants.twists import twist_of
from raftkv.lab.rafttest.cluster import CoreMaker, NotLive
from raftkv.lab.rafttest.playback import Playback
from raftkv.lab.rafttest.script import Setup
from raftkv.lab.rafttest.shrink import Script, shrink
from raftkv.lab.rafttest.swarm import first_command, play_random
from raftkv.lab.sim.failure import Facts
from raftkv.lab.sim.run import Result
from raftkv.lab.sim.search.shrink import LimitReached, Limits
from raftkv.lab.sim.world.endless import interrupting_endless_loops
from raftkv.lab.sim.world.limits import RUN_LOCK, applied
from raftkv.lab.sim.world.world import check_of, describe_error, facts_of
from raftkv.raft import make_core

BATCH = 10
"""The number of schedules in a seed."""

LIVENESS = "liveness of the core"
"""The check that fails if ``settle`` does."""

DIGEST_BYTES = 16


def run_batch(seed: int, make: CoreMaker = make_core, nodes: int = 0) -> tuple[Result, Sequence[str]]:
    """Run a seed's schedules until one fails. Return the result and the commands of the last one.

    ``nodes``, unless 0, is the number of members in every schedule.
    """
    begun, digests = time.perf_counter(), ""
    for number in range(BATCH):
        random = Random(f"{seed}:schedule {number}")
        result, commands = run_schedule(
            first_command(random, nodes), partial(play_random, random=random), make
        )
        digests += result.digest
        if not result.passed:
            break
    result.seed, result.digest, result.seconds = seed, _digest(digests), time.perf_counter() - begun
    return result, commands


def run_commands(commands: Sequence[str], make: CoreMaker = make_core) -> tuple[Result, Sequence[str]]:
    """Run one schedule. Return the result and the commands that were executed."""

    def play(playback: Playback) -> None:
        for command in commands[1:]:
            playback.do(command)

    result, executed = run_schedule(commands[0], play, make)
    skipped = len(commands) - len(executed)
    if result.passed and skipped:
        which = ", ".join(Counter(commands) - Counter(executed))
        result.note = f"skipped {skipped} of {len(commands)} commands, which were not possible then: {which}"
    return result, executed


def run_schedule(
    first: str, play: Callable[[Playback], None], make: CoreMaker
) -> tuple[Result, Sequence[str]]:
    """Call ``play`` on a new cluster of bare cores. Return the result and the executed commands.

    ``first`` is the schedule's first command, which creates the cluster. Raises ConfigError if that is too
    small for the core's twist.
    """
    if twist := twist_of(make):
        twist.check_size(Setup.parse(first).size)
    begun = time.perf_counter()
    result = Result(seed=0)
    playback: Playback | None = None  # stays None if the cluster cannot be created
    try:
        with RUN_LOCK, ExitStack() as limits:

            def set_limit(name: str, value: str) -> None:
                """Keep a limit in force until the schedule ends."""
                limits.enter_context(applied({name: value}))

            with interrupting_endless_loops(lambda: first):
                playback = Playback(first, make, set_limit)
            with interrupting_endless_loops(partial(len, playback.commands)):
                play(playback)
    except NotLive as error:
        result.check, result.detail = LIVENESS, str(error)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - any exception of a core is a finding
        result.check, result.detail = check_of(error), describe_error(error)
        result.facts = Facts(**facts_of(error))
    commands = playback.commands if playback is not None else [first]
    members = playback.group.members if playback is not None else {}
    states = [(*member.disk.hard_state, len(member.applied)) for member in members.values()]
    result.step = 0 if result.passed else len(commands)
    result.digest, result.seconds = _digest(f"{commands} {states}"), time.perf_counter() - begun
    return result, commands


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=DIGEST_BYTES).hexdigest()


@dataclass(slots=True)
class ShrunkSchedule:
    """A shrunk schedule and the result of running it. The other fields are those of ``shrink.Shrunk``."""

    commands: tuple[str, ...]
    result: Result
    runs: int = 1
    seconds: float = 0.0
    complete: bool = False


def shrink_schedule(
    commands: Sequence[str],
    result: Result,
    make: CoreMaker,
    limits: Limits,
    progress: Callable[[int, int], None] = lambda runs, lines: None,
) -> ShrunkSchedule:
    """Remove commands from a schedule for as long as it fails the same check as in ``result``.

    A schedule is far cheaper than a scenario, so ``BATCH`` attempts count as one of ``limits.runs``.
    """
    best = ShrunkSchedule(tuple(commands), result)
    begun = time.perf_counter()
    attempts = count(1)

    def begin_attempt() -> None:
        """Report the progress, and count one more attempt. Raises LimitReached if none is left."""
        if best.runs >= limits.runs or time.perf_counter() - begun >= limits.seconds:
            raise LimitReached
        progress(best.runs, len(best.commands))
        best.runs = 1 + next(attempts) // BATCH

    def attempt(candidate: Script) -> Script | None:
        """Run a candidate. If it fails the same check, keep and return the commands that it executed."""
        begin_attempt()
        outcome, executed = run_commands(candidate, make)
        if outcome.check != result.check:
            return None
        best.commands, best.result = tuple(executed), outcome
        return best.commands

    with suppress(LimitReached):
        # ``attempt`` keeps each success in ``best``, so nothing is lost when a limit ends the search.
        shrink(best.commands, attempt, _plainer_cluster, tries=BATCH * limits.runs)
        attempt(_with_merged_passes(best.commands))
        best.complete = True
    best.seconds = time.perf_counter() - begun
    return best


def _plainer_cluster(command: str, _script: Script) -> list[str]:
    """Return a ``cluster`` command without its slow disks or lease reads, as replacements to try."""
    if not command.startswith("cluster "):
        return []
    setup = Setup.parse(command)
    plainer = setup._replace(slow_disks=False), setup._replace(lease_reads=False)
    return [str(variant) for variant in plainer if variant != setup]


def _with_merged_passes(commands: Sequence[str]) -> tuple[str, ...]:
    """Merge consecutive ``pass`` commands: ``pass 2`` and ``pass 3`` become ``pass 5``."""
    merged: list[str] = []
    for is_pass, run in groupby(commands, lambda command: command.startswith("pass ")):
        if is_pass:
            total = sum(int(command.split()[1]) for command in run)
            merged.append(f"pass {total}")
        else:
            merged += run
    return tuple(merged)
