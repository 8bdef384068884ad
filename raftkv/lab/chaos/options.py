"""The options of a run, and the function that executes them."""

import os
import platform
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.chaos.analysis.coverage import MIN_OPS
from raftkv.lab.chaos.clients.credentials import OPEN, Doors
from raftkv.lab.chaos.cluster import Cluster
from raftkv.lab.chaos.report.folder import make_folder, write_folder
from raftkv.lab.chaos.report.record import Record
from raftkv.lab.chaos.report.report import write_reports
from raftkv.lab.chaos.runner import Clock, Parts, Run, Settings, State
from raftkv.lab.chaos.schedule import Schedule
from raftkv.lab.chaos.systems import make_system
from raftkv.lab.core_loader import core_named
from raftkv.lab.workloads import make
from raftkv.raft import Part

CLIENTS_A_NODE = 16
FEW_CLIENTS_A_NODE = 2
QUEUEING = frozenset({"lock", "unfenced", "election"})
"""Workloads whose clients all wait in one queue. With many clients, leases would expire in the queue."""


NEVER = "1000000000"
"""A ``--snapshot-count`` that is never reached, for cores that do not support snapshots."""


class Order(NamedTuple):
    """The options of ``chaos run``.

    ``faults`` is all, none, or comma-separated groups. ``clients`` 0 chooses a number that suits the
    workload. ``core`` replaces raftkv's consensus core, as with ``raftkv serve --core``.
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
    doors: Doors = OPEN
    core: str = ""
    min_ops: int = MIN_OPS

    def command(self) -> list[str]:
        """Return the command that repeats the run, from any directory. It leaves out ``--out``."""
        words = ["raftkv", "chaos", "run", "--system", self.system, "--nodes", str(self.nodes)]
        words += ["--workload", self.workload, "--faults", self.faults, "--time", f"{self.seconds:.12g}s"]
        words += ["--seed", str(self.seed)]
        if self.through != "http":
            words += ["--through", self.through]
        if self.clients:
            words += ["--clients", str(self.clients)]
        words += [f"--{name}" for name, is_there in self.doors._asdict().items() if is_there]
        if self.core:
            place, _, name = self.core.rpartition(":")
            words += ["--core", f"{Path(place).absolute()}:{name}" if place.endswith(".py") else self.core]
        if self.min_ops != MIN_OPS:
            words += ["--min-ops", str(self.min_ops)]
        for endpoint in self.endpoints:
            words += ["--endpoints", endpoint]
        return words


async def carry_out(order: Order, tell: Callable[[State], None]) -> Record:
    """Execute a run, and write its directory whatever the outcome. A harness error goes into the record.

    Raises ``ConfigError`` or ``ChaosError``, before starting anything, if the options cannot be run.
    """
    record = Record(_facts(order))
    run = _prepare(order, record, tell)
    make_folder(order.out)
    try:
        await run.run()
    except RaftKvError as error:
        record.error = record.error or str(error)
    finally:
        write_folder(order.out, record)
        write_reports(order.out, record)
    return record


def _prepare(order: Order, record: Record, tell: Callable[[State], None]) -> Run:
    clock = Clock()
    system = make_system(
        order.system,
        order.nodes,
        order.out,
        seed=order.seed,
        endpoints=order.endpoints,
        doors=order.doors,
        flags=_core_flags(order),
    )
    each = FEW_CLIENTS_A_NODE if order.workload in QUEUEING else CLIENTS_A_NODE
    clients = order.clients or each * len(order.endpoints or range(order.nodes))
    random = Random(f"{order.seed}/{order.workload}")  # noqa: S311
    workload = make(order.workload, clients=clients, random=random)

    def seen() -> int:
        return run.seen()

    faults = Schedule(system, order.faults, order.seed, clock=clock, safe_revision=seen)
    crashes: Callable[[], Sequence[tuple[str, str]]] = (
        (lambda: system.crashes) if isinstance(system, Cluster) else tuple
    )
    record.facts |= {"clients": clients, "kinds": [[kind.name, kind.group] for kind in faults.kinds]}
    parts = Parts(system, workload, faults, clock, tell, crashes)
    run = Run(parts, Settings(order.seconds, order.seed, clients, order.through, order.min_ops), record)
    return run


def _core_flags(order: Order) -> Sequence[str]:
    """Return the flags that make a node run another core. Raises ``ConfigError`` if it does not exist."""
    if not order.core:
        return ()
    if order.system != "raftkv":
        raise ConfigError(f"--core {order.core}: only raftkv can run another core, not {order.system}")
    parts = getattr(core_named(order.core), "parts", frozenset(Part))
    snapshots = () if Part.SNAPSHOTS in parts else ("--snapshot-count", NEVER)
    return ("--core", order.core, "--check-rules", "true", *snapshots)


def _facts(order: Order) -> dict[str, Any]:
    return {
        "system": order.system,
        "version": "",
        "nodes": len(order.endpoints) or order.nodes,
        "workload": order.workload,
        "faults": order.faults,
        "seed": order.seed,
        "time": order.seconds,
        "through": order.through,
        "min_ops": order.min_ops,
        "command": order.command(),
        "started": datetime.now(UTC).isoformat(timespec="seconds"),
        "machine": machine(),
    }


def machine() -> str:
    """Describe the hardware and Python version, on which the statistics depend."""
    return (
        f"{platform.system()} {platform.machine()}, {os.cpu_count()} processors, "
        f"Python {platform.python_version()}"
    )
