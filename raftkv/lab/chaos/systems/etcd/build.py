"""Builds the components of a run against raftkv, etcd or an external cluster."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.chaos.clients.traffic import Traffic
from raftkv.lab.chaos.clients.workers import PortFactory, Workers
from raftkv.lab.chaos.errors import as_chaos_error
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.run import Components
from raftkv.lab.chaos.systems.etcd.cluster import Cluster, EtcdSystem, External
from raftkv.lab.chaos.systems.etcd.core_rules import name_broken_rule
from raftkv.lab.chaos.systems.etcd.credentials import INSECURE, Security
from raftkv.lab.chaos.systems.etcd.ports import ClientPort, HttpPort, SeenRevision
from raftkv.lab.chaos.systems.etcd.replicas import Replicas
from raftkv.lab.cluster.launcher import etcd_program, raftkv_program
from raftkv.lab.cores.loader import core_named
from raftkv.lab.user_classes import absolute
from raftkv.lab.workloads import make
from raftkv.lab.workloads.append import AppendWorkload
from raftkv.lab.workloads.lock import FENCED, LockWorkload
from raftkv.raft import Part
lazy from raftkv.lab.chaos.systems.etcd.simulated_core import simulate_core

SYSTEMS = ("raftkv", "etcd", "external")
SIZES = (3, 5)

CLIENTS_PER_NODE = 16
QUEUEING_CLIENTS_PER_NODE = 2
QUEUEING = frozenset({"lock", "unfenced", "election"})
"""Workloads whose clients all wait in one queue. With many clients, leases would expire in the queue."""


NEVER = "1000000000"
"""A ``--snapshot-count`` that is never reached, for cores that do not support snapshots."""


def build(options: RunOptions) -> Components:
    """Return the components, without starting anything. Raises ``ConfigError`` or ``ChaosError``."""
    system = make_system(
        options.system,
        options.nodes,
        options.out,
        seed=options.seed,
        endpoints=options.endpoints,
        security=Security(options.tls, options.auth),
        flags=_core_flags(options),
    )
    return components(system, options)


def components(system: EtcdSystem, options: RunOptions) -> Components:
    """Return the clients and checks for a system."""
    per_node = QUEUEING_CLIENTS_PER_NODE if options.workload in QUEUEING else CLIENTS_PER_NODE
    count = options.clients or per_node * len(system.nodes)
    has_fixed_clients = options.clients or options.has_fixed_pace or options.workload in QUEUEING
    extra = 0 if has_fixed_clients else count // 2  # for busy spells
    random = Random(f"{options.seed}/{options.workload}")  # noqa: S311
    workload = make(options.workload, clients=count + extra, random=random)
    replicas = Replicas(system)
    if isinstance(workload, AppendWorkload):
        workload.consistency = options.consistency or workload.consistency
    if isinstance(workload, LockWorkload) and workload.name == FENCED:
        workload.has_long_holds = True  # its answers must outweigh the waiting acquires that kills cut off
    if isinstance(system, Cluster):
        system.safe_revision = replicas.seen  # compact only what is in the change log
    traffic = Traffic(system.clock, options.seconds, options.rate)
    make_port = _port_factory(options.through, system, replicas.seen)
    clients = Workers(system, workload, make_port, traffic, count=count, seed=options.seed, extra=extra)
    clients.change_log = replicas.change_log
    parts = Components(system, clients, (replicas,))
    if options.core and isinstance(system, Cluster):
        core = absolute(options.core)
        return parts._replace(
            facts={"core": core},
            explain=partial(name_broken_rule, system),
            last_check=None if options.skips_simulator else partial(simulate_core, core),
        )
    return parts


def _port_factory(through: str, system: EtcdSystem, seen: SeenRevision) -> PortFactory:
    def make_port(node: str, timeout: float) -> HttpPort | ClientPort:
        """Return a port to a node: plain HTTP, or raftkv's client, which fails over to the other nodes."""
        if through == "http":
            return HttpPort(system.client_url(node), system.clock, timeout, seen)
        fallbacks = [other for other in system.nodes if other != node]
        urls = [system.client_url(name) for name in (node, *fallbacks)]
        return ClientPort(urls, system.clock, timeout, seen)

    return make_port


def _core_flags(options: RunOptions) -> Sequence[str]:
    """Return the flags that make a node run another core. Raises ``ConfigError`` if it does not exist."""
    if not options.core:
        return ()
    if options.system != "raftkv":
        raise ConfigError(f"--core {options.core}: only raftkv can run another core, not {options.system}")
    # A core lists the optional parts of Raft that it implements. By default it has all.
    parts = getattr(core_named(options.core), "parts", frozenset(Part))
    snapshots = () if Part.SNAPSHOTS in parts else ("--snapshot-count", NEVER)
    return ("--core", options.core, "--check-rules", "true", *snapshots)


def make_system(
    name: str,
    nodes: int,
    directory: Path,
    *,
    seed: int = 0,
    endpoints: Sequence[str] = (),
    flags: Sequence[str] = (),
    security: Security = INSECURE,
) -> EtcdSystem:
    """Return a system by name, without starting it.

    ``directory`` is the run directory, which receives the logs. ``seed`` seeds the links' randomness.
    ``endpoints`` are the client URLs of an external system. ``flags`` are appended to each node's command
    line. ``security`` applies to nodes that the harness starts. Raises ``ConfigError``, and ``ChaosError``
    if etcd is not installed.
    """
    random = Random(f"{seed}:links")  # noqa: S311  seeded on purpose
    if name == "external":
        return External(endpoints, random)
    if nodes not in SIZES:
        raise ConfigError(f"--nodes {nodes}: choose 3 or 5")
    if name == "raftkv":
        return Cluster(
            raftkv_program(), nodes, directory, random, flags, security=security, fault_endpoint=True
        )
    if name == "etcd":
        with as_chaos_error():
            return Cluster(etcd_program(), nodes, directory, random, flags, security=security)
    raise ConfigError(f"unknown system {name!r}; choose from: {', '.join(SYSTEMS)}")
