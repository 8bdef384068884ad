"""The systems that the harness can test: raftkv, etcd, or an external cluster."""

from collections.abc import Sequence
from pathlib import Path
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.chaos.clients.credentials import INSECURE, Security
from raftkv.lab.chaos.cluster import Cluster
from raftkv.lab.chaos.external import External
from raftkv.lab.cluster.programs import etcd_program, raftkv_program

SYSTEMS = ("raftkv", "etcd", "external")
SIZES = (3, 5)


def make_system(
    name: str,
    nodes: int,
    directory: Path,
    *,
    seed: int = 0,
    endpoints: Sequence[str] = (),
    flags: Sequence[str] = (),
    fault_endpoint: bool = True,
    security: Security = INSECURE,
) -> Cluster | External:
    """Return a system by name, without starting it.

    ``directory`` is the run directory, which receives the logs. ``seed`` seeds the links' randomness.
    ``endpoints`` are the client URLs of an external system. ``flags`` are appended to each node's command
    line. ``fault_endpoint`` starts raftkv with ``--chaos``, for disk and clock faults; without it the nodes
    run at full speed. ``security`` applies to nodes that the harness starts. Raises ``ConfigError``, and
    ``ChaosError`` if etcd is not installed.
    """
    random = Random(f"{seed}:links")  # noqa: S311  seeded on purpose
    if name == "external":
        return External(endpoints, random)
    if nodes not in SIZES:
        raise ConfigError(f"a cluster under test has {' or '.join(map(str, SIZES))} nodes, not {nodes}")
    if name == "raftkv":
        return Cluster(
            raftkv_program(fault_endpoint=fault_endpoint), nodes, directory, random, flags, security=security
        )
    if name == "etcd":
        return Cluster(etcd_program(), nodes, directory, random, flags, security=security)
    raise ConfigError(f"unknown system {name!r}; choose from: {', '.join(SYSTEMS)}")
