"""A ``Cluster`` whose nodes run the commands of a user's system class."""

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

from raftkv.lab.chaos.custom import Node
from raftkv.lab.chaos.errors import ChaosError, as_chaos_error
from raftkv.lab.chaos.systems.custom.adapter import Adapter
from raftkv.lab.chaos.systems.etcd import cluster
from raftkv.lab.chaos.systems.interface import Capability, NodeState
from raftkv.lab.cluster.launcher import MemberConfig, Program, environment
from raftkv.lab.cluster.layout import HOST
from raftkv.lab.cluster.ports import free_ports, holder
from raftkv.lab.cluster.processes import ProcessGroup
from raftkv.lab.cluster.watchdog import Watchdog
from raftkv.lab.core_loader import in_words

START_SECONDS = 60.0
"""Seconds for all nodes to become ready. After that the run is aborted."""

ROLE_SECONDS = 2.0
"""Timeout in seconds of one status poll. A slower node counts as not responding."""


class CustomCluster(cluster.Cluster):
    """The user's nodes, behind proxies. ``views`` has each node as the user's class sees it.

    Terms are unknown, so a node's ``term`` counts the nodes that had newly become leader when it was polled.
    """

    def __init__(self, adapter: Adapter, size: int, directory: Path, random: Random) -> None:
        version = str(getattr(adapter.user, "version", ""))
        super().__init__(Program(adapter.name, version, (), environment(os.environ)), size, directory, random)
        self.capabilities = frozenset({Capability.PROCESSES, Capability.LINKS, Capability.CLIENT_LINKS})
        self.views: dict[str, Node] = {}
        self._adapter = adapter
        self._commands: dict[str, list[str]] = {}
        self._problems: dict[str, str] = {}
        self._led: dict[str, int] = {}
        self._leaders = 0

    async def start(self) -> None:
        """See ``System``."""
        (self._directory / "logs").mkdir(parents=True, exist_ok=True)
        self._watchdog = Watchdog("raftkv-chaos-")
        nodes: list[Node] = []
        for number in range(1, self._size + 1):
            nodes.append(self._add(f"n{number}", self._watchdog.directory, nodes))
        self._commands = {node.name: self._adapter.command(node) for node in nodes}
        for name in self.nodes:
            await self.launch(name)
        await self._wait_for_leader()

    async def stop(self) -> None:
        """See ``System``."""
        self._adapter.close()
        await super().stop()

    def _add(self, name: str, parent: Path, nodes: list[Node]) -> Node:
        port, peer_port, proxy, peer_proxy = free_ports(4)
        if getattr(self._adapter.user, "shared_port", False):
            peer_port = port
        (parent / name).mkdir()
        self.network.add_clients_proxy(name, proxy, HOST, port)
        self.network.add_peers_proxy(name, peer_proxy, HOST, peer_port, announced=False)
        self.network.node_stopped(name)
        self._logs[name] = self._directory / "logs" / f"{name}.log"
        config = MemberConfig(name, f"tcp://{HOST}:{port}", f"tcp://{HOST}:{peer_port}", parent / name)
        self.by_name[name] = cluster.Node(config, self._logs[name])
        self.views[name] = Node(
            name, parent / name, HOST, port, peer_port, (HOST, proxy), (HOST, peer_proxy), nodes
        )
        return self.views[name]

    async def launch(self, name: str) -> None:
        """See ``Cluster``. Signals reach the node's child processes too."""
        assert self._watchdog is not None
        node = self.node(name)
        if node.runs:
            return
        arguments = self._commands[name], node.log, self._program.environment
        with as_chaos_error():
            node.process = ProcessGroup(*await asyncio.to_thread(self._watchdog.start, *arguments))  # noqa: TID251
        node.down = node.stopped = False

    async def poll(self) -> Sequence[NodeState]:
        """See ``System``. Of several nodes that claim to lead, the most recent one counts."""
        roles = dict(zip(self.nodes, await asyncio.gather(*map(self._role, self.nodes)), strict=True))
        for name, role in roles.items():
            if role == "leader" and name not in self._led:
                self._led[name] = self._leaders = self._leaders + 1
            elif role not in ("leader", ""):
                self._led.pop(name, None)
        claimants = [name for name, role in roles.items() if role == "leader"]
        leader = max(claimants, key=self._led.__getitem__, default="")
        return [
            NodeState(
                name,
                self.node(name).runs and not self.node(name).stopped,
                role,
                self._led.get(name, self._leaders) if role else 0,
                {"leader": name, "follower": leader}.get(role, ""),
            )
            for name, role in roles.items()
        ]

    async def responds(self, name: str, seconds: float) -> bool:
        """See ``Cluster``."""
        deadline = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < deadline and self.node(name).runs:
            if await self._role(name):
                return True
            await asyncio.sleep(cluster.POLL_SECONDS)
        return False

    async def _role(self, name: str) -> str:
        """Return leader, follower, candidate for any other answer, or "" for none. Bypasses the proxies."""
        if self.node(name).stopped or not self.node(name).runs:
            return ""
        direct = replace(self.views[name], address=(HOST, self.views[name].port))
        method = self._adapter.user.role if self._adapter.has_roles else _role_by_position
        try:
            role = await self._adapter.call(method, direct, seconds=ROLE_SECONDS)
        except Exception as error:  # noqa: BLE001  the user's code may raise anything for a node that is down
            self._problems[name] = in_words(error)
            return ""
        self._problems[name] = f"its role is {role!r}"
        return str(role) if role in ("leader", "follower") else "candidate"

    async def _wait_for_leader(self) -> None:
        deadline = asyncio.get_running_loop().time() + START_SECONDS
        while not all(state.leader for state in await self.poll()):
            if self.record_crashes():
                name, lines = self.crashes[0]
                self.crashes.clear()  # a failed startup is a harness error, not a finding
                raise ChaosError(f"{name} exited during startup; it must stay in the foreground\n{lines}")
            if asyncio.get_running_loop().time() > deadline:
                problems = "".join(f"\n{name}: {text}" for name, text in sorted(self._problems.items()))
                raise ChaosError(f"no leader with all followers within {START_SECONDS:g} s{problems}")
            await asyncio.sleep(cluster.POLL_SECONDS)

    def _owner(self, port: int) -> str:
        """Return the node whose process, or one of its children, has a local port."""
        if owner := super()._owner(port):
            return owner
        groups = {node.process.pid: node.name for node in self.by_name.values() if node.process is not None}
        children = {}
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # it has exited
                if (group := os.getpgid(int(path.name))) in groups:
                    children[int(path.name)] = groups[group]
        return children.get(holder(port, children) or 0, "")


async def _role_by_position(node: Node) -> str:
    """Stand in for ``role``: a node is ready when it accepts connections, and n1 counts as the leader."""
    _, writer = await asyncio.open_connection(*node.address)
    writer.close()
    return "leader" if node.name == node.cluster[0].name else "follower"
