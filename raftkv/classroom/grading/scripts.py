"""Runs all scripts of an exercise until one fails. The supervisor and the worker both run this code."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.answer import no_endless_call
from raftkv.classroom.claims import REPEATABLE
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.grading.remote import Channel, RemoteCoreFactory, RemoteObject
from raftkv.classroom.script import Broken, Failure, Found, StatePosition, play
from raftkv.classroom.script_check import TRACED_SCRIPTS, Case, ScriptCheck
from raftkv.classroom.spec_check import TRACED_STATES, failure_in, judge, states_of
from raftkv.errors import RaftKvError
from raftkv.lab.rafttest.cluster import parts_of

STUDENT_CLASS = 0
"""The number of the student's class among the objects in the sandbox."""


class Task(NamedTuple):
    """A grading task: the submission's file name and source, the cases, and the seeds of hidden scripts.

    With ``only_queries``, the worker runs no states or scripts, and answers queries at once. ``imports`` are
    the further modules that the submission has asked for.
    """

    file: str
    source: str
    cases: tuple[Case, ...]
    seeds: tuple[int, ...]
    only_queries: bool = False
    imports: tuple[str, ...] = ()


def first_failure(check: ScriptCheck, channel: Channel, task: Task, *, judges: bool = True) -> Found | None:
    """Load a submission, run each stage's states and scripts, and return the first failure.

    A stage is a graded part of the exercise, while ``check.stage`` builds the harness for a script. The
    worker passes ``judges=False``: it only runs the states, because the code that judges them would give the
    answer away.
    """
    path = Path(task.file)
    try:
        declared = channel.ask("load", STUDENT_CLASS, task.source)
    except Broken as error:
        return Found(Failure(error.claim, f"{error}.", error.place, ()))
    code = RemoteObject(channel, STUDENT_CLASS)
    cores: object = code
    if isinstance(check, CoreRules):
        # Test the optional features of Raft that the student declares, or else those of the reference.
        cores = RemoteCoreFactory(code, frozenset(declared) if check.declares_parts else parts_of(check.own))
    make = partial(check.stage, cores)
    with no_endless_call(path):
        for stage in check.stages:
            if (found := _first_mismatch(check, channel, stage, path, judges=judges)) is not None:
                return found
            channel.is_traced = not check.specs
            for case in (one for one in task.cases if one.stage == stage):
                if (failure := play(make, case.script, path)) is not None:
                    return Found(check.named(failure, case), stage=stage)
        return _first_generated_failure(check, channel, cores, task.seeds, path)


def _first_generated_failure(
    check: ScriptCheck, channel: Channel, code: object, seeds: Sequence[int], path: Path
) -> Found | None:
    """Run the short scripts and then the random ones, which all belong to the last stage."""
    last_stage = list(check.stages)[-1]
    make = partial(check.stage, code, silent=True)
    for number, script in enumerate(check.short_scripts()):
        channel.is_traced = number < TRACED_SCRIPTS
        if (failure := play(make, script, path)) is not None:
            return Found(failure, stage=last_stage)
    channel.is_traced = False
    for seed in seeds:
        if (failure := check.play_seed(code, seed, path)) is not None:
            return Found(failure, seed, last_stage)
    # The seeds of ``learn check`` are public, and an answer could be fitted to them anyway. So the worker
    # plays them alone, which is much faster. Only a failure is repeated by both.
    for seed in range(check.seeds):
        if channel.ask("fails", STUDENT_CLASS, seed):
            once = Failure(REPEATABLE, "a run failed, but not when it was repeated.", place="", script=())
            return Found(check.play_seed(code, seed, path) or once, seed, last_stage)
    return None


def _first_mismatch(
    check: ScriptCheck, channel: Channel, stage: str, path: Path, *, judges: bool
) -> Found | None:
    """Have the sandbox observe each state of a stage's specifications. Return the first that fails."""
    for spec_number, spec in enumerate(check.specs):
        if spec.stage != stage:
            continue
        trace_every = max(1, len(states_of(spec)) // TRACED_STATES)
        for state_number, state in enumerate(states_of(spec)):
            channel.is_traced = state_number % trace_every == 0
            try:
                seen = channel.ask("observe", STUDENT_CLASS, spec_number, state)
            except (Broken, RaftKvError) as error:
                return Found(failure_in(spec, state, error, path), stage=stage)
            if judges and (failure := judge(spec, state, seen, check.properties)) is not None:
                return Found(failure, stage=stage, position=StatePosition(spec_number, state_number))
    return None
