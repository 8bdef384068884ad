"""Clusters with etcd's API: raftkv or etcd as local processes, or a cluster that is already running."""

import asyncio
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from raftkv.client.endpoint import Endpoint
from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.interface import Capability, NodeState
from raftkv.lab.chaos.systems.etcd.admin import AdminClient
from raftkv.lab.chaos.systems.etcd.change_log import FIRST_REVISION
from raftkv.lab.chaos.systems.etcd.credentials import INSECURE, Security, current_credentials, enable_auth
from raftkv.lab.chaos.systems.etcd.used_keys import empty_the_store, mark_end
from raftkv.lab.chaos.systems.proxied import LocalNode, LocalSystem, ProxiedSystem
from raftkv.lab.cluster.fault_client import FaultClient
from raftkv.lab.cluster.launcher import MemberConfig, Program
from raftkv.lab.cluster.layout import CERTS, HOST
from raftkv.lab.cluster.ports import free_ports
from raftkv.lab.faults.spec import TOKEN_VARIABLE
from raftkv.schema.maintenance import StatusResponse

NODE_FLAGS = (
    *("--snapshot-count", "1000"),  # few entries, so that a one-minute run takes many snapshots
    *("--experimental-watch-progress-notify-interval", "100ms"),  # the minimum: watches are short-lived
    "--strict-reconfig-check=false",  # Raft must cope with changes while nodes are barely back
)


@dataclass(eq=False)
class EtcdNode(LocalNode):
    """One member.

    ``member`` is its id, or 0 while unknown. ``cluster`` is its ``--initial-cluster``, which stays the same
    across restarts, as in an operator's unit file. ``existing`` means that it joined a running cluster. While
    ``joining``, it may exit because it cannot reach that cluster.
    """

    config: MemberConfig = field(kw_only=True)
    member: int = 0
    existing: bool = False
    joining: bool = False
    cluster: tuple[MemberConfig, ...] = ()

    @property
    def has_crashed(self) -> bool:
        return not self.joining and super().has_crashed


class Cluster(LocalSystem[EtcdNode]):
    """raftkv or etcd on this machine.

    ``flags`` are appended to each command line. ``setup`` sets the credentials for ``security`` in the
    calling task, and tasks created later inherit them. ``fault_endpoint`` runs raftkv with ``--chaos``, for
    disk and clock faults. ``safe_revision`` returns the highest revision that may be compacted, and
    ``compacted`` is the last one that was.
    """

    first_revision = FIRST_REVISION

    def __init__(
        self,
        program: Program,
        size: int,
        directory: Path,
        random: Random,
        flags: Sequence[str] = (),
        *,
        security: Security = INSECURE,
        fault_endpoint: bool = False,
    ) -> None:
        super().__init__(size, directory, random)
        self.name, self.version = program.name, program.version
        self.capabilities |= {Capability.MEMBERS, Capability.TRANSFER, Capability.SNAPSHOTS}
        if fault_endpoint:
            self.capabilities |= {Capability.DISKS, Capability.CLOCKS}
        self.has_fault_endpoint = fault_endpoint
        self.compacted = 0  # the revision of the last compaction
        self.safe_revision: Callable[[], int] = lambda: 0  # the highest that may be compacted
        self._program = program
        self._flags = flags
        self._security = security
        self._token = f"chaos-{secrets.token_hex(8)}"
        self._fault_token = secrets.token_hex(16)
        self._api: AdminClient | None = None

    async def _create(self, parent: Path) -> None:
        current_credentials.set(self._security.create_credentials(parent / CERTS))
        for _ in self._first_nodes:
            self.create_node()
        self._api = AdminClient(self.direct_url(self.nodes[0]))
        await self._api.open()
        for name in self.nodes:
            await self.launch(name)
        await self._wait_until_ready()
        if (login := current_credentials.get().login) is not None:
            _user, password = login
            await enable_auth(self.direct_url(self.nodes[0]), password)

    async def teardown(self) -> None:
        api, self._api = self._api, None
        await super().teardown()
        if api is not None:
            await api.close()

    def client_url(self, node: str) -> str:
        """Return the URL at which clients reach ``node``, through its client proxy."""
        return self.by_name[node].config.advertise_client_url

    def direct_url(self, node: str) -> str:
        """Return the node's own URL, for watchers and status polls, which faults must not affect."""
        return self.by_name[node].config.client_url

    @property
    def api(self) -> AdminClient:
        """The client for the harness's own requests."""
        assert self._api is not None, "the cluster is not started"
        return self._api

    def fault_client(self, name: str) -> FaultClient:
        """Return a client for a node's fault endpoint."""
        return self.api.fault_client(self.direct_url(name), self._fault_token)

    def create_node(self, *, joining: bool = False) -> EtcdNode:
        """Create a node with a new name and its proxies, without starting it."""
        assert self._watchdog is not None
        name = f"n{len(self._logs) + 1}"
        client, peer, client_proxy, peer_proxy = free_ports(4)
        scheme = self._security.scheme
        config = MemberConfig(
            name,
            client_url=f"{scheme}://{HOST}:{client}",
            peer_url=f"{scheme}://{HOST}:{peer}",
            advertise_client_url=f"{scheme}://{HOST}:{client_proxy}",
            advertise_peer_url=f"{scheme}://{HOST}:{peer_proxy}",
            data=self._watchdog.directory / name,
        )
        self.network.add_clients_proxy(name, client_proxy, HOST, client)
        self.network.add_peers_proxy(name, peer_proxy, HOST, peer)
        return self._add(EtcdNode(name, config.data, config=config, existing=joining, joining=joining))

    def _command(self, node: EtcdNode) -> tuple[Sequence[str], Mapping[str, str]]:
        """Return a node's command line and environment. Its initial cluster is fixed once it has joined."""
        assert self._watchdog is not None
        if node.joining or not node.cluster:
            node.cluster = tuple(other.config for other in self.by_name.values())
        command = [
            *self._program.arguments,
            *(("--chaos",) if self.has_fault_endpoint else ()),
            *node.config.flags(node.cluster),
            *("--initial-cluster-state", "existing" if node.existing else "new"),
            *("--initial-cluster-token", self._token),
            *NODE_FLAGS,
            *self._flags,
            *self._security.flags(self._watchdog.directory / CERTS),
        ]
        token = {TOKEN_VARIABLE: self._fault_token} if self.has_fault_endpoint else {}
        return command, {**self._program.environment, **token}

    def _owner(self, port: int) -> str:
        """Spare a joining raftkv member the search for its port, which can outlast its request.

        Only that member connects without announcing its id, unless TLS hides all ids.
        """
        joining = [node.name for node in self.by_name.values() if node.joining]
        if joining and self.has_fault_endpoint and not self._security.tls:
            return joining[0]
        return super()._owner(port)

    async def _state(self, node: EtcdNode) -> NodeState:
        """Poll a node's status, and note its member id, by which the proxies identify its connections."""
        status = await _status(self.api, node.config.client_url) if node.state.up else None
        if status is None or status.header is None:
            return node.state
        node.member = status.header.member_id
        self.network.name(node.member, node.name)
        names = {other.member: other.name for other in self.by_name.values() if other.member}
        return _with_status(node.state, status, names)


class External(ProxiedSystem):
    """A cluster that the harness does not run. Its nodes are named e1, e2, ...

    Only the links between the clients and its endpoints can have faults. ``up`` means that a node responds.
    """

    first_revision = FIRST_REVISION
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
        if secure := [endpoint.url for endpoint in parsed if endpoint.scheme != "http"]:
            raise ConfigError(f"--endpoints {secure[0]}: the clients reach an external system only over http")
        super().__init__(random)
        self._direct = {f"e{number}": endpoint for number, endpoint in enumerate(parsed, 1)}
        self._proxied: dict[str, str] = {}
        self._members: dict[int, str] = {}
        self._api = AdminClient(parsed[0].url)
        self._checked_url = ""  # the endpoint at which the cluster was found to hold nobody's data

    @property
    def nodes(self) -> Sequence[str]:
        return tuple(self._direct)

    async def setup(self) -> None:
        """Start a proxy for each endpoint. Raises ``ChaosError`` if one is down, or if there is data."""
        await self._api.open()
        for name, endpoint in self._direct.items():
            port = free_ports(1)[0]
            self.network.add_clients_proxy(name, port, endpoint.host, endpoint.port)
            self._proxied[name] = f"http://{HOST}:{port}"
        for endpoint in self._direct.values():
            try:
                await self._api.status_patiently(endpoint.url)
            except RaftKvError as error:
                advice = "start it, or leave it out of --endpoints"
                raise ChaosError(f"{endpoint.url} does not respond ({error}); {advice}") from error
        states = await self.poll()
        serving = next((state for state in states if state.role in ("leader", "follower")), states[0])
        url = self.direct_url(serving.name)
        self.first_revision = await empty_the_store(self._api, url)
        self._checked_url = url

    async def teardown(self) -> None:
        await self.cancel_tasks()
        await self.network.close()
        if self._checked_url:
            await mark_end(self._api, self._checked_url)
        await self._api.close()

    def client_url(self, node: str) -> str:
        """Return the URL of a node's proxy."""
        return self._proxied[node]

    def direct_url(self, node: str) -> str:
        """Return the node's own URL."""
        return self._direct[node].url

    async def poll(self) -> Sequence[NodeState]:
        statuses = await asyncio.gather(*(_status(self._api, one.url) for one in self._direct.values()))
        for name, status in zip(self.nodes, statuses, strict=True):
            if status is not None and status.header is not None:
                self._members[status.header.member_id] = name
                self.version = self.version or status.version
        return [
            _with_status(NodeState(name, up=status is not None), status, self._members)
            for name, status in zip(self.nodes, statuses, strict=True)
        ]


EtcdSystem = Cluster | External


async def _status(api: AdminClient, url: str) -> StatusResponse | None:
    try:
        return await api.status(url)
    except RaftKvError:
        return None


def _with_status(state: NodeState, status: StatusResponse | None, names: Mapping[int, str]) -> NodeState:
    """Add what a node has reported to its state. ``names`` has the nodes by member id."""
    if status is None or status.header is None:
        return state
    leader = names.get(status.leader, "")
    if status.isLearner:
        role = "learner"
    elif leader == state.name:
        role = "leader"
    else:
        role = "follower" if status.leader else "candidate"
    return state._replace(
        role=role,
        term=status.raftTerm,
        leader=leader,
        revision=status.header.revision,
        applied=status.raftAppliedIndex,
    )
