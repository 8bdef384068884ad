"""The options of a run, and the function that executes them."""

import os
import platform
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.chaos.checks.coverage import MIN_OPS
from raftkv.lab.chaos.nemesis.schedule import Schedule
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.report import write_reports
from raftkv.lab.chaos.report.run_dir import make_run_directory, write_run_directory
from raftkv.lab.chaos.run import Clock, Components, Progress, Run, Settings
from raftkv.lab.chaos.systems.builtin import make_system
from raftkv.lab.chaos.systems.custom.run import CustomRun
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.etcd.credentials import INSECURE, Security
from raftkv.lab.core_loader import absolute, core_named
from raftkv.lab.workloads import make
from raftkv.raft import Part

CLIENTS_PER_NODE = 16
QUEUEING_CLIENTS_PER_NODE = 2
QUEUEING = frozenset({"lock", "unfenced", "election"})
"""Workloads whose clients all wait in one queue. With many clients, leases would expire in the queue."""


NEVER = "1000000000"
"""A ``--snapshot-count`` that is never reached, for cores that do not support snapshots."""


class RunOptions(NamedTuple):
    """The options of ``chaos run``.

    ``faults`` is all, none, or comma-separated groups. ``clients`` 0 chooses a number that suits the
    workload. ``core`` replaces raftkv's consensus core, as with ``raftkv serve --core``.
    ``system`` may be a user's ``FILE.py:CLASS``, and then ``model`` may be one too.
    """

    system: str
    nodes: int
    workload: str
    faults: str
    seconds: float
    seed: int
    out: Path
    endpoints: Sequence[str] = ()
    through: str = "http"
    clients: int = 0
    security: Security = INSECURE
    core: str = ""
    min_ops: int = MIN_OPS
    model: str = ""

    def command(self) -> list[str]:
        """Return the command that repeats the run, from any directory. It leaves out ``--out``."""
        words = ["raftkv", "chaos", "run", "--system", absolute(self.system), "--nodes", str(self.nodes)]
        words += ["--workload", self.workload, "--faults", self.faults, "--time", f"{self.seconds:.12g}s"]
        words += ["--seed", str(self.seed)]
        if self.through != "http":
            words += ["--through", self.through]
        if self.clients:
            words += ["--clients", str(self.clients)]
        words += [f"--{name}" for name, enabled in self.security._asdict().items() if enabled]
        if self.core:
            words += ["--core", absolute(self.core)]
        if self.model:
            words += ["--model", absolute(self.model)]
        if self.min_ops != MIN_OPS:
            words += ["--min-ops", str(self.min_ops)]
        for endpoint in self.endpoints:
            words += ["--endpoints", endpoint]
        return words


async def execute(options: RunOptions, on_progress: Callable[[Progress], None]) -> Record:
    """Execute a run, and write its directory whatever the outcome. A harness error goes into the record.

    Raises ``ConfigError`` or ``ChaosError``, before starting anything, if the options cannot be run.
    """
    record = Record(run_facts(options))
    run = _prepare(options, record, on_progress)
    make_run_directory(options.out)
    try:
        await run.run()
    except RaftKvError as error:
        record.error = record.error or str(error)
    finally:
        write_run_directory(options.out, record)
        write_reports(options.out, record)
    return record


def is_custom(system: str) -> bool:
    """Return whether ``--system`` names a user's class, or tries to."""
    return ":" in system or system.endswith(".py")


def _prepare(options: RunOptions, record: Record, on_progress: Callable[[Progress], None]) -> Run:
    if is_custom(options.system):
        if options.core or any(options.security) or options.through != "http":
            raise ConfigError("--core, --tls, --auth and --through do not apply to your own --system")
        settings = Settings(options.seconds, options.seed, options.clients, min_ops=options.min_ops)
        return CustomRun(
            options.system,
            options.model,
            directory=options.out,
            settings=settings,
            record=record,
            on_progress=on_progress,
        )
    if options.model:
        raise ConfigError("--model needs your own system: --system FILE.py:CLASS")
    clock = Clock()
    system = make_system(
        options.system,
        options.nodes,
        options.out,
        seed=options.seed,
        endpoints=options.endpoints,
        security=options.security,
        flags=_core_flags(options),
    )
    each = QUEUEING_CLIENTS_PER_NODE if options.workload in QUEUEING else CLIENTS_PER_NODE
    clients = options.clients or each * len(options.endpoints or range(options.nodes))
    random = Random(f"{options.seed}/{options.workload}")  # noqa: S311
    workload = make(options.workload, clients=clients, random=random)

    def seen() -> int:
        return run.seen()

    faults = Schedule(system, options.faults, options.seed, clock=clock, safe_revision=seen)
    crashes: Callable[[], Sequence[tuple[str, str]]] = (
        (lambda: system.crashes) if isinstance(system, Cluster) else tuple
    )
    record.facts |= {"clients": clients, "kinds": [[kind.name, kind.group] for kind in faults.kinds]}
    parts = Components(system, workload, faults, clock, on_progress, crashes)
    run = Run(
        parts, Settings(options.seconds, options.seed, clients, options.through, options.min_ops), record
    )
    return run


def _core_flags(options: RunOptions) -> Sequence[str]:
    """Return the flags that make a node run another core. Raises ``ConfigError`` if it does not exist."""
    if not options.core:
        return ()
    if options.system != "raftkv":
        raise ConfigError(f"--core {options.core}: only raftkv can run another core, not {options.system}")
    parts = getattr(core_named(options.core), "parts", frozenset(Part))
    snapshots = () if Part.SNAPSHOTS in parts else ("--snapshot-count", NEVER)
    return ("--core", options.core, "--check-rules", "true", *snapshots)


def run_facts(options: RunOptions) -> dict[str, Any]:
    """Return the facts of a run that is about to start."""
    return {
        "system": options.system,
        "version": "",
        "nodes": len(options.endpoints) or options.nodes,
        "workload": options.workload,
        "faults": options.faults,
        "seed": options.seed,
        "time": options.seconds,
        "through": options.through,
        "min_ops": options.min_ops,
        "command": options.command(),
        "started": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": machine(),
    }


def machine() -> str:
    """Describe the hardware and Python version, on which the statistics depend."""
    return (
        f"{platform.system()} {platform.machine()}, {os.cpu_count()} processors, "
        f"Python {platform.python_version()}"
    )
