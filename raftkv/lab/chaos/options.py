"""The options of a run, and the command that repeats it."""

import os
import platform
from collections.abc import Sequence
from datetime import UTC, datetime
from math import inf
from pathlib import Path
from typing import Any, NamedTuple

from raftkv.lab.chaos.checks.coverage import FULL_RUN_SECONDS, MIN_OPS
from raftkv.lab.chaos.record import Facts
from raftkv.lab.user_classes import absolute

TIMEOUT_SECONDS = 30.0
"""The default of ``--timeout``: seconds that nodes get to start, and to acknowledge the next request."""

MAELSTROM_NAMES = {"register": "lin-kv", "append": "txn-list-append", "rw-register": "txn-rw-register"}
"""Maelstrom's names of workloads. The options and the files of a run with ``--node`` have these."""


def workload_title(name: str) -> str:
    """Return the name of a workload as people see it: ``register`` for ``lin-kv``."""
    return next((title for title, alias in MAELSTROM_NAMES.items() if alias == name), name)


class RunOptions(NamedTuple):
    """The options of ``chaos run``. Each field with a default is the flag of that name.

    ``system`` may be a user's ``FILE.py:CLASS``, and then ``model`` may be one too. With ``node``, ``system``
    is ignored. Times are in seconds, except ``latency``, which is in milliseconds. ``overtime`` is no flag:
    it means that ``--time`` was not given, so that the run may go on to cover every kind of fault. Nor is
    ``interval_cause``, which names the options that imply a ``nemesis_interval`` that was not given. Nor is
    ``skips_simulator``, for a caller that has simulated the ``core`` itself. Without a ``latency``, busy
    spells may delay messages.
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
    tls: bool = False
    auth: bool = False
    core: str = ""
    model: str = ""
    min_ops: int = MIN_OPS
    node: str | None = None
    node_names: Sequence[str] = ()
    timeout: float = TIMEOUT_SECONDS
    consistency: str = ""
    rate: float = inf
    nemesis_interval: float = 0.0
    latency: float | None = None
    latency_dist: str = "constant"
    availability: float = 0.0
    key_count: int = 0
    max_txn_length: int = 0
    max_writes_per_key: int = 0
    overtime: bool = False
    interval_cause: str = ""
    log_net_send: bool = False
    skips_simulator: bool = False

    def given(self) -> dict[str, Any]:
        """Return the optional flags that differ from their defaults, such as ``{"--min-ops": 5}``."""
        flags = {}
        for name, default in RunOptions._field_defaults.items():
            value = getattr(self, name)
            if value not in (default, []):  # an empty list means the same as the default ()
                flags[f"--{name.replace('_', '-')}"] = value
        return flags

    @property
    def has_fixed_pace(self) -> bool:
        """Whether the user has set a rate, or demands an availability that an overload would spoil."""
        return self.rate < inf or self.availability > 0

    def command(self) -> list[str]:
        """Return the command that repeats the run, without ``--out``.

        Paths are made absolute, except within ``--node``, which works only from the same working directory.
        """
        given = self._replace(interval_cause="", skips_simulator=False).given()
        words = ["raftkv", "chaos", "run"]
        if "--node" in given:
            words += ["--node", given.pop("--node")]
        else:
            words += ["--system", absolute(self.system)]
        words += ["--nodes", ",".join(given.pop("--node-names", ())) or str(self.nodes)]
        words += ["--workload", workload_title(self.workload), "--faults", self.faults]
        if not given.pop("--overtime", False) or self.seconds != FULL_RUN_SECONDS:
            words += ["--time", f"{self.seconds:.12g}s"]
        words += ["--seed", str(self.seed)]
        for flag, value in given.items():
            if flag in ("--core", "--model"):
                words += [flag, absolute(value)]
            elif flag == "--endpoints":
                words += [flag, ",".join(value)]
            elif isinstance(value, float):
                unit = "s" if flag == "--timeout" else ""
                words += [flag, f"{value:.12g}{unit}"]
            else:
                words += [flag] if value is True else [flag, str(value)]
        return words


def is_custom(system: str) -> bool:
    """Return whether ``--system`` names a user's class, or tries to."""
    return ":" in system or system.endswith(".py")


def run_facts(options: RunOptions) -> Facts:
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
        "interval": options.nemesis_interval,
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
