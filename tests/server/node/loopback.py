"""A cluster of real nodes in one event loop, with a real WAL, core and state machine and a fake network.

Messages pass through the codec and arrive one event-loop iteration later, unless their link is cut.

The cluster runs on virtual time, and its disks take none. On real time, one slow fsync on a busy machine
would outlast the short election timeout, and depose a leader in the middle of a test.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from typing import Any

from raftkv.errors import PeerUnavailable, SnapshotGone
from raftkv.lab.cores.checked import CheckedCore
from raftkv.lab.sim.search.campaign import InlineExecutor
from raftkv.raft import HardState, Message, PeerEvent, Role, bootstrap_entry, make_core
from raftkv.raft.messages import InstallSnapshot
from raftkv.server.config import Config
from raftkv.server.node.background import standard_tasks
from raftkv.server.node.node import Identity, Node
from raftkv.server.node.snapshots.restore import restore
from raftkv.server.node.transport import Connection, Receiver, SnapshotChunk
from raftkv.server.peer.codec import decode_message, encode_message
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL, WITH_STORAGE_IDS
from raftkv.server.state.membership import MemberInfo, encode_bootstrap
from raftkv.server.storage.disk import Disk, FileDisk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.snapshots import SnapshotDirectory
from raftkv.server.storage.wal import Recovered, Wal
from raftkv.trace import Event
from tests.virtual_time import skip_waits

CLUSTER_ID = 77


class Network:
    """The running members, and the links that are cut."""

    def __init__(self) -> None:
        self.receivers: dict[int, Receiver] = {}
        self.cut: set[tuple[int, int]] = set()
        self.isolated: set[int] = set()
        self.levels: dict[int, int] = {}
        self.offers: list[InstallSnapshot] = []
        self.fetched: list[tuple[int, int, int]] = []
        self.rpcs: list[tuple[int, int, bytes]] = []
        self.on_chunk: Callable[[SnapshotChunk], SnapshotChunk] = lambda chunk: chunk

    def isolate(self, member: int) -> None:
        """Cut every link of ``member``, including those to members that join later."""
        self.isolated.add(member)

    def heal(self) -> None:
        """Restore every link."""
        self.cut.clear()
        self.isolated.clear()

    def deliver(self, frame: bytes, link: tuple[int, int]) -> None:
        """Deliver a frame if its target is running and the link is up."""
        receiver = self.receivers.get(link[1])
        if receiver is not None and self.is_up(link):
            message = decode_message(frame)
            if isinstance(message, InstallSnapshot):
                self.offers.append(message)
            receiver.receive(message)

    def is_up(self, link: tuple[int, int]) -> bool:
        """Return whether messages pass from the first member of ``link`` to the second."""
        return link not in self.cut and not self.isolated & set(link)

    async def fetch(self, link: tuple[int, int], index: int, term: int, offset: int) -> SnapshotChunk:
        """Fetch a chunk from the second member of ``link``; ``on_chunk`` may raise or alter it."""
        await asyncio.sleep(0)
        receiver = self.receivers.get(link[1])
        if receiver is None or not self.is_up(link) or not self.is_up(link[::-1]):
            raise PeerUnavailable(f"no route from {link[0]} to {link[1]}")
        self.fetched.append((*link, offset))
        chunk = await receiver.serve_snapshot(index, term, offset)
        if chunk is None:
            receiver.peer_event(link[0], PeerEvent.SNAPSHOT_FAILED)
            raise SnapshotGone(f"{link[1]} has no snapshot {index}-{term} at {offset}")
        return self.on_chunk(chunk)

    async def call(self, link: tuple[int, int], request: bytes) -> bytes:
        """Send an RPC from the first member of ``link`` to the second."""
        await asyncio.sleep(0)
        receiver = self.receivers.get(link[1])
        if receiver is None or not self.is_up(link):
            raise PeerUnavailable(f"no route from {link[0]} to {link[1]}")
        self.rpcs.append((*link, request))
        answer = await receiver.serve_rpc(request)
        if not self.is_up(link[::-1]):
            raise PeerUnavailable(f"no route from {link[1]} to {link[0]}")
        return answer


def info(member: int, *, is_learner: bool = False) -> MemberInfo:
    """Return a member's description for a configuration entry."""
    return MemberInfo(member, "", (f"http://n{member}:1",), (), is_learner)


class LoopbackTransport:
    """One member's side of the ``Network``."""

    def __init__(self, member: int, network: Network) -> None:
        self._member = member
        self._network = network
        self.peers: dict[int, Sequence[str]] = {}

    def start(self, receiver: Receiver) -> None:
        loop = asyncio.get_running_loop()
        for number, other in self._network.receivers.items():
            loop.call_soon(other.stream_opened, self._member, receiver.handshake.introduction)
            loop.call_soon(receiver.stream_opened, number, other.handshake.introduction)
            loop.call_soon(other.peer_event, self._member, PeerEvent.CONNECTED)
        self._network.receivers[self._member] = receiver

    def set_peers(self, peers: Mapping[int, Sequence[str]]) -> None:
        self.peers = dict(peers)

    def send(self, messages: Sequence[Message]) -> None:
        loop = asyncio.get_running_loop()
        for message in messages:
            link = (self._member, message.target)
            loop.call_soon(self._network.deliver, encode_message(message), link)

    async def fetch_snapshot(self, peer: int, index: int, term: int, offset: int) -> SnapshotChunk:
        return await self._network.fetch((self._member, peer), index, term, offset)

    def has_stream_from(self, peer: int) -> bool:
        return peer in self._network.receivers

    def connection(self, peer: int) -> Connection | None:
        whole = peer in self._network.receivers and self._network.is_up((self._member, peer))
        return Connection(since=0.0, level=self._network.levels.get(peer, SUPPORTED_LEVEL)) if whole else None

    async def call(self, peer: int, request: bytes, seconds: float) -> bytes:
        return await self._network.call((self._member, peer), request)

    async def close(self) -> None:
        self._network.receivers.pop(self._member, None)


class Running:
    """A running node, with its events and resources."""

    def __init__(self, node: Node, events: list[Event], resources: AsyncExitStack) -> None:
        self.node = node
        self.events = events
        self._resources = resources
        self._task = asyncio.create_task(node.run())

    @property
    def ended(self) -> bool:
        """Whether the node has stopped by itself."""
        return self._task.done()

    def reason(self) -> BaseException | None:
        """Return the exception that stopped the node; None if it was cancelled."""
        return None if self._task.cancelled() else self._task.exception()

    async def until_ended(self) -> None:
        """Wait until the node stops by itself, and raise its exception."""
        await asyncio.shield(self._task)

    async def end(self) -> None:
        """Cancel the node's tasks, as the end of its process would."""
        self._task.cancel()
        await asyncio.wait({self._task})
        await self._resources.aclose()


class LoopbackCluster:
    """Members 1..n on one ``Network``, each with its own WAL under ``root``."""

    segment_bytes = 1 << 20
    level = WITH_STORAGE_IDS

    def __init__(self, root: Path, size: int = 3, **settings: Any) -> None:
        self.root = root
        self.ids = range(1, size + 1)
        self.network = Network()
        self.running: dict[int, Running] = {}
        self._settings = {"heartbeat_interval": 10, "election_timeout": 100, **settings}

    async def __aenter__(self) -> LoopbackCluster:
        for member in self.ids:
            await self.start(member)
        return self

    async def __aexit__(self, *_: object) -> None:
        for member in list(self.running):
            await self.stop(member)

    def node(self, member: int) -> Node:
        return self.running[member].node

    def open_disk(self, member: int) -> Disk:
        """Return the disk that a start of ``member`` uses."""
        disk = FileDisk()
        disk._worker = InlineExecutor()
        return disk

    async def start(self, member: int) -> Node:
        """Start a member from its WAL, or bootstrap it. On failure nothing stays open."""
        skip_waits()
        async with AsyncExitStack() as resources:
            node, events = await self._build(member, resources)
            self.running[member] = Running(node, events, resources.pop_all())
        return node

    async def _open_log(self, member: int, disk: Disk) -> tuple[Wal, Recovered]:
        name = f"n{member}"
        directory = str(self.root / name / "wal")
        if await Wal.exists(disk, directory):
            return await Wal.open(disk, directory, segment_bytes=self.segment_bytes)
        hard_state, entries = HardState(), []
        if member in self.ids:  # other members join with an empty log
            members = [info(m) for m in self.ids]
            hard_state, entries = (
                HardState(1, 0, 1),
                [bootstrap_entry(self.ids, encode_bootstrap(members, self.level))],
            )
        metadata = Metadata(CLUSTER_ID, member, name)
        return await Wal.create(
            disk, directory, metadata, hard_state, entries, segment_bytes=self.segment_bytes
        )

    async def _build(self, member: int, resources: AsyncExitStack) -> tuple[Node, list[Event]]:
        name = f"n{member}"
        disk = self.open_disk(member)
        resources.push_async_callback(disk.close)
        wal, recovered = await self._open_log(member, disk)
        resources.push_async_callback(wal.close)
        events: list[Event] = []
        config = Config(
            name=name,
            initial_cluster={name: ("http://localhost:2380",)},
            advertise_client_urls=(f"http://{name}:2",),
            **self._settings,
        )
        folder = SnapshotDirectory(disk, str(self.root / name / "snap"))
        restored = await restore(wal, recovered, folder, events.append)
        core = make_core(
            member,
            restored.entries,
            recovered.hard_state,
            rng=Random(member),
            snapshot=restored.snapshot,
            election_ticks=config.election_ticks,
            emit=events.append,
        )
        # Every node test checks all single-member invariants at every call of the core.
        core = CheckedCore(core, recovered.hard_state, restored.entries, restored.snapshot)
        node = Node(
            config,
            Identity(member, CLUSTER_ID, recovered.boot, started=recovered.boot),
            core=core,
            wal=wal,
            restored=restored,
            transport=LoopbackTransport(member, self.network),
            tasks=standard_tasks(),
            emit=events.append,
        )
        return node, events

    async def stop(self, member: int) -> None:
        """Stop a member and keep its data."""
        await self.running.pop(member).end()

    async def leader(self) -> int:
        """Wait for a leader that a majority follows, and return its id."""
        while True:
            leaders = [m for m, r in self.running.items() if r.node.status().role is Role.LEADER]
            for leader in leaders:
                followers = [r for r in self.running.values() if r.node.status().leader == leader]
                if len(followers) > len(self.ids) // 2:
                    return leader
            await asyncio.sleep(0.01)

    async def converged(self) -> None:
        """Wait until all running members have the same log, and have applied and saved all of it.

        A member applies entries and snapshots before its WAL has them, so ``stop`` could lose them.
        """
        while True:
            states = [r.node.status() for r in self.running.values()]
            marks = {
                (s.log.last_index, s.commit_index, r.node.applied_index)
                for s, r in zip(states, self.running.values(), strict=True)
            }
            is_saved = not any(r.node._writer._queue for r in self.running.values())
            if is_saved and len(marks) == 1 and len(set(next(iter(marks)))) == 1:
                return
            await asyncio.sleep(0.01)


__all__ = ["LoopbackCluster", "Network", "PeerEvent"]
