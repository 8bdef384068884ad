"""The systems that the harness can test: raftkv, etcd, or an external cluster."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from random import Random

from raftkv.client.endpoint import Endpoint
from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.chaos.errors import ChaosError, as_chaos_error
from raftkv.lab.chaos.proxy.network import Network
from raftkv.lab.chaos.systems.etcd.admin import AdminClient
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.etcd.credentials import INSECURE, Security
from raftkv.lab.chaos.systems.interface import Capability, NodeState
from raftkv.lab.cluster.launcher import etcd_program, raftkv_program
from raftkv.lab.cluster.layout import HOST
from raftkv.lab.cluster.ports import free_ports
from raftkv.schema.maintenance import StatusResponse

SYSTEMS = ("raftkv", "etcd", "external")
SIZES = (3, 5)


class External:
    """A ``System`` for a cluster that the harness does not run. Its nodes are named e1, e2, ...

    Only the links between the clients and its endpoints can have faults.
    """

    name = "external"
    capabilities = frozenset({Capability.CLIENT_LINKS})

    def __init__(self, endpoints: Sequence[str], random: Random) -> None:
        """Validate the client URLs. Raises ``ConfigError``."""
        try:
            parsed = [Endpoint.parse(url) for url in endpoints]
        except ValueError as error:
            raise ConfigError(str(error)) from error
        if not parsed:
            raise ConfigError("an external system needs --endpoints")
        self.version = ""
        self.network = Network(random, lambda port: "")
        self._direct = {f"e{number}": endpoint for number, endpoint in enumerate(parsed, 1)}
        self._proxied: dict[str, str] = {}
        self._members: dict[int, str] = {}
        self._api = AdminClient(parsed[0].url)

    @property
    def nodes(self) -> Sequence[str]:
        """See ``System``."""
        return tuple(self._direct)

    async def start(self) -> None:
        """Start a proxy for each endpoint. Raises ``ChaosError`` if no endpoint responds."""
        await self._api.open()
        for name, endpoint in self._direct.items():
            port = free_ports(1)[0]
            self.network.add_clients_proxy(name, port, endpoint.host, endpoint.port)
            self._proxied[name] = f"http://{HOST}:{port}"
        states = await self.poll()
        if not any(state.role for state in states):
            raise ChaosError(
                f"none of {', '.join(endpoint.url for endpoint in self._direct.values())} responds"
            )

    async def stop(self) -> None:
        """See ``System``. The cluster keeps running."""
        await self.network.close()
        await self._api.close()

    def client_url(self, node: str) -> str:
        """See ``System``."""
        return self._proxied[node]

    def direct_url(self, node: str) -> str:
        """See ``System``."""
        return self._direct[node].url

    async def poll(self) -> Sequence[NodeState]:
        """See ``System``. Here ``up`` means that the node responds."""
        statuses = await asyncio.gather(*map(self._status, self.nodes))
        for name, status in zip(self.nodes, statuses, strict=True):
            if status is not None and status.header is not None:
                self._members[status.header.member_id] = name
                self.version = self.version or status.version
        return [self._seen(name, status) for name, status in zip(self.nodes, statuses, strict=True)]

    def logs(self) -> Mapping[str, Path]:
        """See ``System``. An external cluster has no logs here."""
        return {}

    async def _status(self, name: str) -> StatusResponse | None:
        try:
            return await self._api.status(self.direct_url(name))
        except RaftKvError:
            return None

    def _seen(self, name: str, status: StatusResponse | None) -> NodeState:
        if status is None or status.header is None:
            return NodeState(name, up=False)
        leader = self._members.get(status.leader, "")
        role = "leader" if leader == name else "follower" if status.leader else "candidate"
        return NodeState(
            name,
            up=True,
            role="learner" if status.isLearner else role,
            term=status.raftTerm,
            leader=leader,
            revision=status.header.revision,
            applied=status.raftAppliedIndex,
        )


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
            raftkv_program(),
            nodes,
            directory,
            random,
            flags,
            security=security,
            fault_endpoint=fault_endpoint,
        )
    if name == "etcd":
        with as_chaos_error():
            return Cluster(etcd_program(), nodes, directory, random, flags, security=security)
    raise ConfigError(f"unknown system {name!r}; choose from: {', '.join(SYSTEMS)}")
