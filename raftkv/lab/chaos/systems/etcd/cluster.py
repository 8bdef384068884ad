"""A cluster of real processes on this machine, with a proxy in front of every address."""

import asyncio
import secrets
import shutil
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosError, as_chaos_error
from raftkv.lab.chaos.proxy.network import Network
from raftkv.lab.chaos.systems.etcd.admin import AdminClient
from raftkv.lab.chaos.systems.etcd.credentials import INSECURE, Security, current_credentials, enable_auth
from raftkv.lab.chaos.systems.interface import Capability, NodeState
from raftkv.lab.cluster.fault_client import FaultClient
from raftkv.lab.cluster.launcher import LAST_LINES, MemberConfig, Program, tail
from raftkv.lab.cluster.layout import CERTS, HOST
from raftkv.lab.cluster.ports import free_ports, holder
from raftkv.lab.cluster.processes import Process
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.faults.spec import TOKEN_VARIABLE
from raftkv.schema.maintenance import StatusResponse

START_SECONDS = 90.0
EXIT_SECONDS = 20.0
POLL_SECONDS = 0.1

NODE_FLAGS = (
    *("--snapshot-count", "1000"),  # few entries, so that a one-minute run takes many snapshots
    *("--experimental-watch-progress-notify-interval", "100ms"),  # the minimum: watches are short-lived
    "--strict-reconfig-check=false",  # Raft must cope with changes while nodes are barely back
)

CAPABILITIES = frozenset(Capability) - {Capability.DISKS, Capability.CLOCKS}
"""The faults that need no cooperation from the nodes, and so also work with etcd."""


@dataclass(slots=True, eq=False)
class Node:
    """One node of the cluster under test.

    ``member`` is its id, or 0 while unknown. ``down`` means that it was stopped on purpose. ``cluster`` is
    its ``--initial-cluster``, which stays the same across restarts, as in an operator's unit file.
    ``existing`` means that it joined a running cluster. While ``joining``, it may exit because it cannot
    reach that cluster.
    """

    config: MemberConfig
    log: Path
    process: Process | None = None
    member: int = 0
    stopped: bool = False
    down: bool = True
    existing: bool = False
    joining: bool = False
    cluster: tuple[MemberConfig, ...] = ()

    @property
    def name(self) -> str:
        """The node's name."""
        return self.config.name

    @property
    def runs(self) -> bool:
        """Whether the node's process exists, paused or not."""
        return self.process is not None and self.process.is_alive()


class Cluster:
    """A ``System`` whose nodes are local processes, with extra methods for the nemesis.

    ``crashes`` lists the nodes that exited unexpectedly, each with its last log lines. ``claims`` holds the
    nodes whose process or membership a fault is using, and ``cut_off`` the isolated ones. ``safe_revision``
    returns the highest revision that may be compacted, and ``compacted`` is the last one that was.

    Logs go to ``logs/NODE.log`` in the run directory, and ``flags`` are appended to each command line.
    ``start`` sets the credentials for ``security`` in the calling task, and tasks created later inherit them.
    ``fault_endpoint`` runs raftkv with ``--chaos``, for disk and clock faults.
    """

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
        self.name = program.name
        self.version = program.version
        self.capabilities = frozenset(Capability) if fault_endpoint else CAPABILITIES
        self.has_fault_endpoint = fault_endpoint
        self.network = Network(random, self._owner)
        self.by_name: dict[str, Node] = {}
        self.crashes: list[tuple[str, str]] = []
        self.claims: set[str] = set()
        self.cut_off: list[str] = []
        self.compacted = 0
        self.safe_revision: Callable[[], int] = lambda: 0
        self._program = program
        self._size = size
        self._directory = directory
        self._flags = flags
        self._security = security
        self._token = f"chaos-{secrets.token_hex(8)}"
        self._fault_token = secrets.token_hex(16)
        self._api: AdminClient | None = None
        self._watchdog: Watchdog | None = None
        self._logs: dict[str, Path] = {}
        self._made = 0

    # ---------------------------------------------------------------- System

    @property
    def nodes(self) -> Sequence[str]:
        """See ``System``."""
        return tuple(self.by_name)

    async def start(self) -> None:
        """See ``System``."""
        assert self._watchdog is None, "a cluster can be started only once"
        (self._directory / "logs").mkdir(parents=True, exist_ok=True)
        try:
            self._watchdog = Watchdog("raftkv-chaos-")
            current_credentials.set(self._security.create_credentials(self._watchdog.directory / CERTS))
            for _ in range(self._size):
                self.create_node()
            self._api = AdminClient(self.direct_url(self.nodes[0]))
            await self._api.open()
            for name in self.nodes:
                await self.launch(name)
            await self._wait_for_leader()
            if (login := current_credentials.get().login) is not None:
                await enable_auth(self.direct_url(self.nodes[0]), login[1])
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """See ``System``."""
        watchdog, self._watchdog = self._watchdog, None
        api, self._api = self._api, None
        await self.network.cancel_tasks()
        if watchdog is not None:
            await asyncio.to_thread(watchdog.close)  # noqa: TID251 - the harness is not simulated
        await self.network.close()
        if api is not None:
            await api.close()

    def client_url(self, node: str) -> str:
        """See ``System``."""
        return self.by_name[node].config.advertise_client_url

    def direct_url(self, node: str) -> str:
        """See ``System``."""
        return self.by_name[node].config.client_url

    async def poll(self) -> Sequence[NodeState]:
        """See ``System``."""
        nodes = list(self.by_name.values())
        statuses = await asyncio.gather(*map(self._status, nodes))
        return [self._seen(node, status) for node, status in zip(nodes, statuses, strict=True)]

    def logs(self) -> Mapping[str, Path]:
        """See ``System``. Removed nodes are included."""
        return dict(self._logs)

    # ---------------------------------------------------------------- nodes

    @property
    def api(self) -> AdminClient:
        """The client for the harness's own requests."""
        assert self._api is not None, "the cluster is not started"
        return self._api

    @property
    def impaired(self) -> int:
        """The number of nodes that faults have disabled, or may have."""
        return len(self.claims | set(self.cut_off))

    def node(self, name: str) -> Node:
        """Return a node by name."""
        return self.by_name[name]

    def create_node(self, *, joining: bool = False) -> Node:
        """Create a node with a new name and its proxies, without starting it."""
        assert self._watchdog is not None
        self._made += 1
        name = f"n{self._made}"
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
        self.network.node_stopped(name)
        self._logs[name] = self._directory / "logs" / f"{name}.log"
        self.by_name[name] = node = Node(config, self._logs[name], existing=joining, joining=joining)
        return node

    async def launch(self, name: str) -> None:
        """Start a node's process unless it is running. Does not wait for it to be ready."""
        assert self._watchdog is not None
        node = self.node(name)
        if node.runs:
            return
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
        environment = self._program.environment | token
        with as_chaos_error():
            node.process = await asyncio.to_thread(self._watchdog.start, command, node.log, environment)  # noqa: TID251
        node.down = node.stopped = False

    async def end(self, names: Iterable[str], number: signal.Signals = signal.SIGKILL) -> int:
        """Signal the nodes together, wait until they have exited, and return how many were running."""
        self.record_crashes()  # a node that had already exited must count as a crash
        nodes = [self.node(name) for name in names]
        ended = 0
        for node in nodes:
            node.down = True
            ended += node.process is not None and node.process.send(number)
        for node in nodes:
            if not await self.wait_exited(node.name, EXIT_SECONDS) and node.process is not None:
                node.process.send(signal.SIGKILL)  # it did not exit in time
                await self.wait_exited(node.name, EXIT_SECONDS)
            node.stopped = False
            self.network.node_stopped(node.name)
        return ended

    def pause(self, name: str) -> None:
        """Pause a node with SIGSTOP."""
        node = self.node(name)
        if node.process is not None and node.process.send(signal.SIGSTOP):
            node.stopped = True

    def is_paused(self, name: str) -> bool:
        """Return whether the operating system reports the node's process as stopped."""
        process = self.node(name).process
        return process is not None and process.is_stopped()

    def resume(self, name: str) -> None:
        """Resume a paused node."""
        node = self.node(name)
        if node.process is not None:
            node.process.send(signal.SIGCONT)
        node.stopped = False

    async def forget(self, name: str) -> None:
        """Delete the process, proxies and data of a node that was removed from the cluster."""
        await self.end([name])
        await self.network.remove(name)
        node = self.by_name.pop(name)
        shutil.rmtree(node.config.data, ignore_errors=True)

    def record_crashes(self) -> list[str]:
        """Record the nodes that have exited unexpectedly since the last call, and return their names."""
        nodes = self.by_name.values()
        found = [node.name for node in nodes if not (node.down or node.joining or node.runs)]
        for name in found:
            self.node(name).down = True
            self.crashes.append((name, self.last_lines(name)))
        return found

    def last_lines(self, name: str) -> str:
        """Return the last lines of a node's log."""
        return "\n".join(tail(self._logs[name], LAST_LINES).lines)

    async def responds(self, name: str, seconds: float) -> bool:
        """Wait until a node responds. Return False on timeout or if it has exited."""
        node = self.node(name)
        deadline = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < deadline and node.runs:
            if await self._status(node) is not None:
                return True
            await asyncio.sleep(POLL_SECONDS)
        return False

    async def wait_exited(self, name: str, seconds: float) -> bool:
        """Wait until a node's process has exited. Return False on timeout."""
        node = self.node(name)
        deadline = asyncio.get_running_loop().time() + seconds
        while node.runs:
            if asyncio.get_running_loop().time() > deadline:
                return False
            await asyncio.sleep(0.01)
        return True

    def fault_client(self, name: str) -> FaultClient:
        """Return a client for a node's fault endpoint."""
        return self.api.fault_client(self.direct_url(name), self._fault_token)

    # ---------------------------------------------------------------- internals

    async def _wait_for_leader(self) -> None:
        deadline = asyncio.get_running_loop().time() + START_SECONDS
        while True:
            states = await self.poll()
            # Status polls bypass the proxies, which may not have noticed yet that their node is up.
            if self.network.listens and all(state.role in ("leader", "follower") for state in states):
                return
            if self.record_crashes():
                name, lines = self.crashes[0]
                self.crashes.clear()  # a failed startup is a harness error, not a finding
                raise ChaosError(f"{name} exited during startup\n{lines}")
            if asyncio.get_running_loop().time() > deadline:
                lines = self.last_lines(self.nodes[0])
                raise ChaosError(f"the nodes did not agree on a leader within {START_SECONDS:g} s\n{lines}")
            await asyncio.sleep(POLL_SECONDS)

    async def _status(self, node: Node) -> StatusResponse | None:
        if node.stopped or not node.runs:
            return None
        try:
            status = await self.api.status(node.config.client_url)
        except RaftKvError:
            return None
        if status.header is not None:
            node.member = status.header.member_id
            self.network.name(node.member, node.name)
        return status

    def _seen(self, node: Node, status: StatusResponse | None) -> NodeState:
        up = node.runs and not node.stopped
        if status is None or status.header is None:
            return NodeState(node.name, up)
        names = {other.member: other.name for other in self.by_name.values()}
        role = "leader" if status.leader == node.member else "follower" if status.leader else "candidate"
        return NodeState(
            node.name,
            up,
            "learner" if status.isLearner else role,
            status.raftTerm,
            names.get(status.leader, ""),
            status.header.revision,
            status.raftAppliedIndex,
        )

    def _owner(self, port: int) -> str:
        pids = {node.process.pid: node.name for node in self.by_name.values() if node.process is not None}
        return pids.get(holder(port, pids) or 0, "")
