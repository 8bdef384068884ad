"""Runs all scripts of an exercise until one fails. The supervisor and the worker both run this code."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from raftkv.classroom.claims import CONTRACT
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.grading.remote import Channel, RemoteCoreFactory, RemoteObject
from raftkv.classroom.script import Broken, Failure, Found, OnCommand, Stage, play
from raftkv.classroom.script_check import Case, ScriptCheck
from raftkv.lab.rafttest.cluster import parts_of


class Task(NamedTuple):
    """A grading task: the submission's file name and source, the cases, and the seeds of random scripts."""

    file: str
    source: str
    cases: tuple[Case, ...]
    seeds: tuple[int, ...]


def first_failure(check: ScriptCheck, channel: Channel, task: Task) -> Found | None:
    """Load a submission, run the cases and then the random scripts, and return the first failure."""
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
    for case in task.cases:
        if (failure := play(make, case.script, path)) is not None:
            return Found(_named(failure, case, task.cases))
    for seed in task.seeds:
        if (failure := play_seed(check, partial(make, silent=True), seed, path)) is not None:
            return Found(failure, seed)
    return None


def _named(failure: Failure, case: Case, cases: tuple[Case, ...]) -> Failure:
    """Label a failure with the same property that ``raftkv learn check`` would report."""
    is_named = failure.claim.section == CONTRACT or failure.claim in [one.claim for one in cases]
    return failure if is_named else failure._replace(claim=case.claim)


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
