"""Executes a run: chooses the kind of system from the options, and runs it under the fault schedule."""

import asyncio
from collections.abc import Callable, Collection
from math import ceil, inf
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.chaos.interface import Capability, System
from raftkv.lab.chaos.nemesis.catalogue import Kind, kinds_for
from raftkv.lab.chaos.nemesis.schedule import FaultSchedule, seconds_for_sequences
from raftkv.lab.chaos.options import RunOptions, is_custom, run_facts, workload_title
from raftkv.lab.chaos.record import Facts, Record
from raftkv.lab.chaos.run import Components, Progress, Run
from raftkv.lab.chaos.systems.etcd import build as etcd
from raftkv.lab.chaos.systems.maelstrom import run as maelstrom
from raftkv.lab.chaos.systems.user_class import build as user_class
from raftkv.lab.outputs import make_result_directory
from raftkv.lab.workloads.record import MAX_CLIENTS

MAX_NODES = 25

TRANSACTIONAL = ("append", "rw-register")
"""The workloads to which ``--consistency`` applies."""


class _Subject(NamedTuple):
    """A kind of system: how the user selects it, its builder, and the flags that not every kind takes."""

    selector: str
    build: Callable[[RunOptions], Components]
    flags: Collection[str]


_KEYED = ("--availability", "--key-count", "--max-txn-length", "--max-writes-per-key")
_ETCD = _Subject("raftkv and etcd", etcd.build, ("--endpoints", "--through", "--tls", "--auth", "--core"))
_CUSTOM = _Subject("--system FILE.py:CLASS", user_class.build, ("--model", *_KEYED))
_NODE = _Subject(
    "--node", maelstrom.build, ("--node-names", "--timeout", "--latency", "--latency-dist", *_KEYED)
)


async def execute(
    options: RunOptions,
    on_progress: Callable[[Progress], None],
    on_interrupt: Callable[[Record], None] = lambda record: None,
) -> Record:
    """Execute a run, and write its directory whatever the outcome. A harness error goes into the record.

    Raises ``ConfigError`` or ``ChaosError``, before starting anything, if the options cannot be run.
    """
    if options.node is not None:
        subject = _NODE
    elif is_custom(options.system):
        subject = _CUSTOM
    else:
        subject = _ETCD
    _validate(options, subject)
    parts = subject.build(options)
    kinds = kinds_for(options.faults, parts.system)
    allows_sequences = bool(kinds) and _allows_sequences(parts.system)
    obstacle = _obstacle_to_sequences(options, parts, kinds) if allows_sequences else ""
    schedule = FaultSchedule(
        parts.system,
        kinds,
        parts.clients.traffic,
        options.seed,
        options.nemesis_interval,
        sequences=allows_sequences and not obstacle,
        with_delays=options.latency is None and not options.availability,
    )
    facts: Facts = {"clients": parts.clients.count, "kinds": [[kind.name, kind.group] for kind in kinds]}
    if parts.clients.extra:
        facts["extra_clients"] = parts.clients.extra
    if obstacle:
        facts["sequences_off"] = obstacle
    run = Run(parts, Record(run_facts(options) | facts))
    make_result_directory(options.out)
    try:
        await run.run_into(options.out, run.under_faults(schedule, on_progress, overtime=options.overtime))
    except asyncio.CancelledError:
        on_interrupt(run.record)
        raise
    return run.record


def _allows_sequences(system: System) -> bool:
    """Return whether a system could elect another leader within a sequence."""
    can_lose_a_node = len(system.nodes) >= 3 and Capability.LINKS in system.capabilities
    return can_lose_a_node and seconds_for_sequences(system) < inf


def _obstacle_to_sequences(options: RunOptions, parts: Components, kinds: Collection[Kind]) -> str:
    """Return the option that turns the sequences off, in words, or "".

    Sequences need requests at every node, and they keep the system without a leader most of the time.
    """
    nodes, seconds = len(parts.system.nodes), seconds_for_sequences(parts.system)
    obstacles = {
        "--faults without partition": not any(kind.group == "partition" for kind in kinds),
        "--availability": options.availability,
        "--rate 0": not options.rate,
        f"--clients under {nodes}": parts.clients.count < nodes,
        f"--time under {ceil(seconds)}s": options.seconds < seconds,
        options.interval_cause or "--nemesis-interval": options.nemesis_interval,
    }
    return next((words for words, applies in obstacles.items() if applies), "")


def _validate(options: RunOptions, subject: _Subject) -> None:
    """Raise ``ConfigError`` for a flag that this kind of system does not take, or a value out of range."""
    for flag in options.given():
        accepted_by = [other.selector for other in (_ETCD, _CUSTOM, _NODE) if flag in other.flags]
        if accepted_by and flag not in subject.flags:
            what = "naming the nodes" if flag == "--node-names" else flag
            raise ConfigError(f"{what} applies only to {' and '.join(accepted_by)}")
    if options.node is not None and options.system != "raftkv":
        raise ConfigError("--system cannot be combined with --node")
    if options.nodes > MAX_NODES or options.clients >= MAX_CLIENTS:
        raise ConfigError(f"a run has at most {MAX_NODES} nodes and {MAX_CLIENTS - 1} clients")
    if options.consistency and workload_title(options.workload) not in TRANSACTIONAL:
        names = " or ".join(TRANSACTIONAL)
        raise ConfigError(f"--consistency applies only to transactions; give --workload {names}")
