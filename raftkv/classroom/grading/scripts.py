"""Runs all scripts of an exercise until one fails. The supervisor and the worker both run this code."""

from collections.abc import Callable
from functools import partial
from itertools import chain
from pathlib import Path
from random import Random
from typing import NamedTuple

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.grading.remote import Channel, RemoteCoreFactory, RemoteObject
from raftkv.classroom.script import Broken, Failure, Found, OnCommand, Stage, StatePosition, play
from raftkv.classroom.script_check import Case, ScriptCheck
from raftkv.classroom.spec_check import failure_in, judge, states_of
from raftkv.errors import RaftKvError
from raftkv.lab.rafttest.cluster import parts_of


class Task(NamedTuple):
    """A grading task: the submission's file name and source, the cases, and the seeds of random scripts.

    With ``only_queries``, the worker runs no states or scripts, and answers queries at once.
    """

    file: str
    source: str
    cases: tuple[Case, ...]
    seeds: tuple[int, ...]
    only_queries: bool = False


def first_failure(check: ScriptCheck, channel: Channel, task: Task, *, judges: bool = True) -> Found | None:
    """Load a submission, run each stage's states and scripts, and return the first failure.

    The worker cannot judge a state, because that would give the answer away. It passes ``judges=False``.
    """
    path = Path(task.file)
    try:
        declared = channel.ask("load", 0, task.source)
    except Broken as error:
        return Found(Failure(error.claim, f"{error}.", error.place, ()))
    code = RemoteObject(channel, 0)
    cores: object = code
    if isinstance(check, CoreRules):
        cores = RemoteCoreFactory(code, frozenset(declared) if check.declares_parts else parts_of(check.own))
    make = partial(check.stage, cores)
    for stage in check.stages:
        if (found := _first_mismatch(check, channel, stage, path, judges=judges)) is not None:
            return found
        for case in (one for one in task.cases if one.stage == stage):
            if (failure := play(make, case.script, path)) is not None:
                return Found(check.named(failure, case), stage=stage)
    short = ((play(partial(make, silent=True), script, path), None) for script in check.short_scripts())
    random = ((check.play_seed(cores, seed, path), seed) for seed in task.seeds)
    return next((Found(failure, seed, stage) for failure, seed in chain(short, random) if failure), None)


def _first_mismatch(
    check: ScriptCheck, channel: Channel, stage: str, path: Path, *, judges: bool
) -> Found | None:
    for number, spec in enumerate(check.specs):
        if spec.stage != stage:
            continue
        for state_number, state in enumerate(states_of(spec)):
            try:
                seen = channel.ask("observe", 0, number, state)
            except (Broken, RaftKvError) as error:
                return Found(failure_in(spec, state, error, path), stage=stage)
            if judges and (failure := judge(spec, state, seen, check.properties)) is not None:
                return Found(failure, stage=stage, position=StatePosition(number, state_number))
    return None


def play_seed(
    check: ScriptCheck,
    make: Callable[[str], Stage],
    seed: int,
    path: Path,
    on_command: OnCommand = lambda command, lines: None,
) -> Failure | None:
    """Run a random script and return its failure, or None."""
    rng = Random(seed)
    return play(
        make, (check.begin(seed),), path, on_command=on_command, draw=lambda stage: check.draw(rng, stage)
    )
