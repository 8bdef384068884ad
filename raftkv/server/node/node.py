"""One member: the pump between the core and the world.

The pump is the one place where the core's wishes become effects. Everything else only feeds it: the
transport puts messages into the inbox, clients put proposals into the core, the clock ticks, the writer
reports what is durable; each then wakes the pump. Nothing here knows HTTP or files.

A handful of tasks live as long as the node (pump, clock, writer, compaction, watch, snapshotter, installer,
publisher); none is made for a message or an entry. When one of them fails, the node stops: an own bug or
a broken disk must not go on answering.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import asdict, dataclass
from typing import Any

from raftkv.errors import (
    MemberRemoved,
    NodeStopped,
    NoLeader,
    PeerUnavailable,
    RequestError,
    RequestTimedOut,
)
from raftkv.raft import (
    NO_NODE,
    Change,
    ChangeKind,
    Configuration,
    Consensus,
    Entry,
    EntryKind,
    Message,
    PeerEvent,
    Ready,
    Role,
    Snapshot,
    Status,
    Write,
    decode_configuration,
)
from raftkv.raft.messages import ForwardProposals, InstallSnapshot, ReadIndex
from raftkv.server.auth.tokens import SimpleTokens, Tokens
from raftkv.server.compaction_policy import policy_of
from raftkv.server.config import Config
from raftkv.server.node.bell import Bell
from raftkv.server.node.leader_rpc import ChangeMembers, HashAt, KeepAlive, LeaderRpc, RpcRequest, TimeToLive
from raftkv.server.node.membership import CHANGE_OF, MembershipChanges
from raftkv.server.node.notices import Notices
from raftkv.server.node.peer_gate import PeerGate
from raftkv.server.node.peers import AddressBook, PeerAdmission
from raftkv.server.node.proposals import Proposals, Waiters
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.snapshots.installer import FetchedSnapshot, SnapshotFetcher, needs_file
from raftkv.server.node.snapshots.restore import Restored
from raftkv.server.node.snapshots.snapshotter import Backup, Snapshotter
from raftkv.server.node.tasks.cluster_version import ClusterVersionMonitor
from raftkv.server.node.tasks.compactor import PhysicalCompactor, compact_automatically
from raftkv.server.node.tasks.corruption import CorruptionCheck
from raftkv.server.node.tasks.leader_proposals import LeaderProposals
from raftkv.server.node.tasks.lessor import Lessor, lease_id_of
from raftkv.server.node.tasks.publisher import publish
from raftkv.server.node.tasks.quota import Quota
from raftkv.server.node.transfer import LeadershipTransfer
from raftkv.server.node.transport import Introduction, PeerAccess, SnapshotChunk, Transport
from raftkv.server.node.writer import Writer
from raftkv.server.runtime.gc import freezing
from raftkv.server.runtime.metrics import LATENCY_BUCKETS_SECONDS, LoopLatency, Metrics
from raftkv.server.runtime.scheduler import Scheduler
from raftkv.server.runtime.streams import OpenStreams
from raftkv.server.state.auth.store import ANONYMOUS, MEMBER, Principal
from raftkv.server.state.commands import decode_command, is_command
from raftkv.server.state.machine import Applied
from raftkv.server.state.membership import MemberChange, MemberInfo, encode_change
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced
from raftkv.server.state.watch.watchers import WATCH_STEP_SIZE, Watches
from raftkv.server.storage.disk import File
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.wal import Wal
from raftkv.trace import Emit, PeerRefused, SnapshotInstalled

MAX_UNWRITTEN_BYTES = 128 * 1024 * 1024
"""The data of the entries for which a leader's disk has no room, when it takes other members' proposals."""

LOST_AFTER = 2
"""Election time-outs after which a proposal sent to the leader is sent once more."""

SLICE_SECONDS = 0.004
"""The pump lets others run after this long."""

SLOW_APPLY_SECONDS = 0.1
"""A slice of entries that took longer counts as slow, as in etcd."""


@dataclass(slots=True)
class Identity:
    """The identity of this member, fixed for one start of it.

    ``boot`` counts the starts on this data directory. ``started`` is the wall-clock time in microseconds,
    which tells two starts apart even if the directory was rolled back between them.
    """

    member_id: int
    cluster_id: int
    boot: int
    started: int = 0


class Node:
    """One member of a cluster, from its core to its state machine."""

    slice_keys: int = SLICE_KEYS
    slice_pause: float = 0.0
    """Keys in one slice of a large command, and seconds between two slices; the simulator changes both."""

    _applying: Sliced[Applied] | None = None
    """The remaining slices of the first entry in ``_committed``, if it is half applied."""

    def __init__(
        self,
        config: Config,
        identity: Identity,
        *,
        core: Consensus,
        wal: Wal,
        restored: Restored,
        transport: Transport,
        emit: Emit,
        stopwatch: Callable[[], float] | None = None,
    ) -> None:
        """``core`` comes from ``restored``, which ``wal`` goes on from; ``stopwatch`` measures finely."""
        self._loop = loop = asyncio.get_running_loop()
        self._wake = Bell()
        self.config = config
        self.member_id = identity.member_id
        self.cluster_id = identity.cluster_id
        self.machine = restored.machine
        self.watches = Watches(restored.machine)
        self.streams = OpenStreams(config.election_timeout / 1000, config.max_streams)
        self.wal = wal
        self.scheduler = Scheduler(loop, config.max_pending_writes, config.request_timeout)
        self.latency = LoopLatency(loop.time, emit)
        self._emit = emit
        self._core = core
        self.tokens = self._make_tokens()
        self._transport = transport
        self._notices = Notices(loop, transport.send)
        self.metrics = Metrics(stopwatch or loop.time)
        self._writer = Writer(wal, transport.send, self._persisted, self.metrics)
        self._waiters = self._make_waiters(identity)
        self._proposals = self._make_proposals()
        self._own_commands = LeaderProposals(core, wal, self._waiters, self._wake.ring)
        self._barrier = self._make_barrier(identity)
        self.handshake = self._make_handshake(identity)
        self._leader_calls = self._make_leader_calls()
        self._changes, self._expiry = self._make_changes(), self._make_expiry()
        self._level = self._make_level()
        self._corruption = self._make_corruption_check()
        self._addresses = AddressBook(self.machine.membership.members(), restored.entries)
        self._peers: Mapping[int, Sequence[str]] = {}
        self._standings = PeerAdmission(core, config.election_ticks, emit)
        self.quota = Quota(config.quota_bytes, identity.member_id, self.machine, self._propose_own)
        self.slice_seconds = SLICE_SECONDS  # a simulation, where steps take no time, tries the shortest
        self._inbox: list[Message] = []
        self._committed: deque[Entry] = deque()  # not applied yet
        self._peer_events: list[tuple[int, PeerEvent]] = []
        self._removal = PhysicalCompactor(self.machine, self.latency)
        self._watching = asyncio.Event()
        self._applied = restored.snapshot or Snapshot(0, 0, Configuration(()))
        self._arrived: FetchedSnapshot | None = None
        self._stepped: FetchedSnapshot | None = None
        self._replaced_by = 0  # number of the Write that makes an installed snapshot durable
        self._store = restored.store
        self._snapshotter, self._installer = self._make_snapshotter(), self._make_installer()
        self._ticked_at = loop.time()
        self._led_by = (NO_NODE, core.status().term)
        self._hand_over = self._make_hand_over()
        self._stopping = self._has_new_stream = False
        self._recovered, self._recovered_index = asyncio.Event(), core.status().commit_index

    def _make_tokens(self) -> Tokens:
        last = self._core.status().log.last_index
        return SimpleTokens(self.machine, self.config.auth_token_ttl, self._loop.time, last)

    def _make_waiters(self, identity: Identity) -> Waiters:
        timeout = self.config.request_timeout
        return Waiters(identity.member_id, identity.boot, self._loop, timeout, identity.started)

    def _make_handshake(self, identity: Identity) -> PeerGate:
        introduction = Introduction(self.wal.storage_id, identity.started, self.wal.last_index)
        return PeerGate(introduction, self._core, self.machine, self._emit)

    def _make_barrier(self, identity: Identity) -> ReadBarrier:
        timeout = self.config.request_timeout
        return ReadBarrier(
            self._loop,
            identity.boot,
            timeout,
            self._core.read_index,
            self._wake.ring,
            started=identity.started,
        )

    def _make_proposals(self) -> Proposals:
        return Proposals(
            self._loop,
            self._core,
            self.wal,
            self._waiters,
            self.metrics,
            max_pending=self.config.max_pending_writes,
            max_bytes=self.config.max_uncommitted_bytes,
            retry_seconds=LOST_AFTER * self.config.election_timeout / 1000,
            wake=self._wake.ring,
        )

    def _make_changes(self) -> MembershipChanges:
        return MembershipChanges(
            self.machine,
            self._waiters,
            status=self._core.status,
            applied_index=lambda: self.applied_index,
            read_barrier=self.read_barrier,
            max_learners=self.config.max_learners,
        )

    def _make_snapshotter(self) -> Snapshotter:
        return Snapshotter(
            self.cluster_id,
            self.config.snapshot_count,
            core=self._core,
            machine=self.machine,
            store=self._store,
            wal=self.wal,
            writer=self._writer,
            applied=lambda: self._applied,
            installing=lambda: self._installer.is_fetching,
            wake=self._wake.ring,
            latency=self.latency,
            emit=self._emit,
        )

    def _make_leader_calls(self) -> LeaderRpc:
        return LeaderRpc(
            self.member_id,
            self._transport,
            lambda: self._core.leader,
            self._answer,
            timeout=self.config.request_timeout,
            pause=self.config.heartbeat_interval / 1000,
        )

    def _make_expiry(self) -> Lessor:
        return Lessor(
            self.config,
            self._loop,
            self.machine,
            self.latency,
            leader_term=self._own_commands.leader_term,
            read_barrier=self.read_barrier,
            propose=self._own_commands.propose,
            propose_and_wait=self._own_commands.propose_and_wait,
        )

    def _make_hand_over(self) -> LeadershipTransfer:
        return LeadershipTransfer(
            self._core,
            self._loop.time,
            self._emit,
            connected_for=self.connected_for,
            wake=self._wake.ring,
            timeout=self.config.election_timeout / 1000,
        )

    def _make_level(self) -> ClusterVersionMonitor:
        return ClusterVersionMonitor(
            self.machine,
            self._transport,
            status=self._core.status,
            storage_id_of=self.handshake.storage_id_of,
            propose=self._own_commands.propose,
        )

    def _make_corruption_check(self) -> CorruptionCheck:
        return CorruptionCheck(
            self.member_id,
            self.machine,
            self._transport,
            self.latency,
            peers=lambda: [member for member in self._peers if member != self.member_id],
            is_leader=lambda: self._core.status().role is Role.LEADER,
            propose=self._propose_own,
        )

    def _make_installer(self) -> SnapshotFetcher:
        return SnapshotFetcher(
            store=self._store,
            transport=self._transport,
            status=self._core.status,
            on_fetched=self._take_arrived,
            discard=self._removal.discard,
            latency=self.latency,
            emit=self._emit,
        )

    # ---------------------------------------------------------------- for services

    @property
    def applied_index(self) -> int:
        """Index of the last entry applied here."""
        return self._applied.index

    @property
    def term(self) -> int:
        """The term that this member is in."""
        return self._led_by[1]

    def status(self) -> Status:
        """Return the consensus core as seen from outside."""
        return self._core.status()

    @property
    def has_leader(self) -> bool:
        """Whether this member knows a leader."""
        return self._core.leader != NO_NODE

    @property
    def is_disk_stalled(self) -> bool:
        """Whether a write to the log has been in flight for longer than an election timeout."""
        return self._writer.writing_for > self.config.election_timeout / 1000

    def counters(self) -> dict[str, Any]:
        """Return what this member did since it started: its log, its progress, its longest steps."""
        status = self._core.status()
        return {
            **asdict(self.wal.counters),
            "durable_index": status.durable_index,
            "commit_index": status.commit_index,
            "applied_index": self.applied_index,
            "cluster_level": self.cluster_level,
            "first_index": status.log.first_index,
            "snapshot_index": status.snapshot.index if status.snapshot is not None else 0,
            "log_bytes": self.wal.log_bytes,
            "waiting": self.waiting,
            "steps": dict(
                zip([*map(str, LATENCY_BUCKETS_SECONDS), "more"], self.latency.histogram, strict=True)
            ),
            "longest_step": {"name": self.latency.longest_name, "seconds": self.latency.longest},
        }

    @property
    def reads_slow_and_failed(self) -> tuple[int, int]:
        """How many rounds for linearizable reads got no answer for long, and how many reads timed out."""
        return self._barrier.slow, self._barrier.failed

    @property
    def waiting(self) -> int:
        """How many proposals of this member's clients are under way."""
        return len(self._waiters)

    async def propose(self, request: Any, principal: Principal = ANONYMOUS) -> Any:
        """Replicate a request and return the state machine's response to it; ``principal`` is who wants it.

        Waits for a leader up to the request time-out. Raises RequestError (refused by the state
        machine), RequestTimedOut (outcome unknown), TooManyRequests, NoSpace and NotCapable (certainly not
        appended), NodeStopped (outcome unknown).
        """
        if self._stopping:
            raise NodeStopped("the member is stopping")
        self._proposals.check_capacity()
        self._level.check(request)
        if self.machine.auth.enabled:
            is_large = self.machine.is_large(request, SLICE_KEYS)
            await (self._check_large_request if is_large else self._check_asker)(request, principal)
        return await self._proposals.propose(request, principal)

    async def _check_asker(self, request: Any, principal: Principal) -> None:
        """Refuse here what would be refused when it is applied: strangers must not fill the log.

        This member may be behind, so its no counts after a barrier only.
        """
        try:
            self.machine.authorize(request, principal)
        except RequestError:
            await self.read_barrier()
            self.machine.authorize(request, principal)

    async def _check_large_request(self, request: Any, caller: Principal) -> None:
        """Do the same in slices: the request may need permission for all keys of a large lease."""
        try:
            await self.scheduler.run(self.machine.authorize_in_slices(request, caller, SLICE_KEYS))
        except RequestError:
            await self.read_barrier()
            await self.scheduler.run(self.machine.authorize_in_slices(request, caller, SLICE_KEYS))
        if self._stopping:
            raise NodeStopped("the member is stopping")

    async def _propose_own(self, request: Any) -> Any:
        """Replicate what this member itself wants."""
        return await self.propose(request, MEMBER)

    async def change_members(self, kind: ChangeKind, member: MemberInfo) -> list[MemberInfo]:
        """Change the cluster by one member (thesis §4.1) and return its members once that is applied here.

        Any member may be asked; the leader appends it. A second voter counts as added once the first one has
        that on its disk. Raises ChangeRefused, NoLeader and NotCapable (certainly not appended),
        RequestError (it does not fit the members), RequestTimedOut and NodeStopped (outcome unknown).
        """
        if self._stopping:
            raise NodeStopped("the member is stopping")
        request_id = self._waiters.next_id()
        waiter = self._waiters.open(request_id, b"")
        waiter.future.add_done_callback(_look_at)  # nobody awaits it when the change is refused
        self._changes.waiting += 1
        try:
            context = encode_change(MemberChange(request_id, CHANGE_OF[kind], member))
            with suppress(PeerUnavailable, RequestTimedOut):  # it may have been appended: applying it tells
                await self.forward_to_leader(ChangeMembers(kind, member.id, context))
            waiter.proposed = True
            members: list[MemberInfo] = await waiter.future
            self.metrics.promoted_learners += kind is ChangeKind.PROMOTE
            return members
        finally:
            self._changes.waiting -= 1
            self._waiters.close(waiter)
            del waiter  # see ``propose``

    async def forward_to_leader(self, question: RpcRequest) -> Any:
        """Return the leader's answer to a question, wherever it is; raises what ``LeaderRpc.ask`` does."""
        return await self._leader_calls.call(question)

    async def forward_to_leader_with_retry(self, question: RpcRequest) -> Any:
        """Return the leader's answer to a question that may be repeated: see ``LeaderRpc.ask_again``.

        When no leader is known at the end, that is what is raised.
        """
        try:
            return await self._leader_calls.call_with_retry(
                question, LOST_AFTER * self.config.election_timeout / 1000
            )
        except RequestTimedOut:
            if self.has_leader:
                raise
            raise NoLeader("no leader is known") from None

    def new_lease_id(self) -> int:
        """Return an id for a new lease, above 0 and not in use."""
        while True:
            lease = lease_id_of(self._waiters.next_id())
            if lease not in self.machine.leases:
                return lease

    async def leases_by_deadline(self) -> list[int]:
        """Return the ids of all leases, on the leader by the time at which they are over."""
        return await self._expiry.by_deadline()

    async def _answer(self, question: RpcRequest) -> Any:
        """Answer a question as the leader.

        Raises NotLeader, LeaderMoving, ChangeRefused, RequestError, and what ``read_barrier`` raises.
        """
        match question:
            case ChangeMembers(change, member, context):
                await self._changes.check(change, member, context)
                self._core.propose_change(Change(change, member), context)
                self._wake.ring()
            case KeepAlive(lease):
                seconds = await self._expiry.keep_alive(lease)
                self.metrics.renewed_leases += seconds > 0
                return seconds
            case TimeToLive(lease):
                return await self._expiry.time_to_live(lease)
            case HashAt(revision):
                return await self._corruption.checksum(revision)
        return None

    def members(self) -> list[MemberInfo]:
        """Return the members as this member's log has them: a change counts as soon as it is in force."""
        return self._changes.members()

    @property
    def is_learner(self) -> bool:
        """Whether this member has no vote: it has applied its addition, and no promotion is in force."""
        if self.member_id not in self._applied.configuration.learners:
            return False
        return self.member_id in self.status().configuration.learners

    @property
    def cluster_level(self) -> int:
        """What all members of the cluster understand, as far as it is applied here: ``raftkv.server.state.cluster_version``."""
        return self.machine.level.number

    def connected_for(self, peer: int) -> float | None:
        """Return for how many seconds a stream to a peer has been up; None while none is."""
        connection = self._transport.connection(peer)
        return None if connection is None else self._loop.time() - connection.since

    async def read_barrier(self) -> None:
        """Return when a linearizable read may be served here. Raises RequestTimedOut, NodeStopped."""
        if self._stopping:
            raise NodeStopped("the member is stopping")
        await self._barrier.wait()

    async def snapshot_now(self) -> None:
        """Take a snapshot and give up the log before it. Raises NoSpace, NodeStopped."""
        await self._snapshotter.snapshot_now()

    def backup(self) -> AbstractAsyncContextManager[Backup]:
        """Make a snapshot file of what is applied now, for one reader; it is removed at the end.

        Raises NoSpace, StorageError.
        """
        return self._snapshotter.backup()

    def snapshots(self) -> Sequence[SnapshotRef]:
        """Return the snapshots that count, oldest first."""
        return self._store.kept

    def open_snapshot(self, ref: SnapshotRef) -> AbstractAsyncContextManager[File]:
        """Open the file of a snapshot that counts, to read. Raises StorageError."""
        return self._store.opened(ref)

    # ---------------------------------------------------------------- for the transport

    def receive(self, message: Message) -> None:
        """Take a message from a peer."""
        self._inbox.append(message)
        self._wake.ring()

    def stream_opened(self, peer: int, introduction: Introduction) -> None:
        """Take note of a new stream; messages that a restarted peer sent before its restart are void."""
        if self.handshake.introduce(peer, introduction):
            self._inbox = [message for message in self._inbox if message.source != peer]
        self._has_new_stream = True
        self._wake.ring()

    def peer_event(self, peer: int, event: PeerEvent) -> None:
        """Take a hint about a peer."""
        self._peer_events.append((peer, event))
        self._wake.ring()

    def peer_access(self, peer: int) -> PeerAccess:
        """Return what a peer may do here now: see ``raftkv.server.node.peer_access``."""
        return PeerAccess.REJECTED if peer in self.handshake.rejected else self._standings.access(peer)

    async def serve_snapshot(self, index: int, term: int, offset: int) -> SnapshotChunk | None:
        """Return a piece of a snapshot file of this member, None where it has none."""
        return await self._store.serve(index, term, offset)

    async def serve_rpc(self, question: bytes) -> bytes:
        """Answer a question of another node."""
        return await self._leader_calls.serve(question)

    # ---------------------------------------------------------------- life

    async def run(self) -> None:
        """Run until cancelled, or until something fails: then raise what failed."""
        if self._recovered_index <= self._applied.index:
            self._recovered.set()
        self._transport.start(self)
        self._connect_peers()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._pump(), name="pump")
                tasks.create_task(self._writer.run(), name="writer")
                tasks.create_task(self._clock(), name="clock")
                tasks.create_task(self._removal.run(), name="compaction")
                tasks.create_task(self._tell_watchers(), name="watch")
                tasks.create_task(self._snapshotter.run(), name="snapshotter")
                tasks.create_task(self._installer.run(), name="installer")
                tasks.create_task(self._publish(), name="publisher")
                tasks.create_task(self._watch_quota(), name="quota")
                tasks.create_task(self._expiry.run(), name="expiry")
                tasks.create_task(self._compact_automatically(), name="auto-compaction")
                tasks.create_task(self._look_for_corruption(), name="corruption")
        finally:
            self.stop()
            await self._transport.close()
            await self._store.close()

    def stop(self) -> None:
        """Take no more requests; whoever waits is told so. The tasks end when ``run`` is cancelled."""
        self._stopping = True
        self._waiters.stop()
        self._barrier.stop()
        self._leader_calls.stop()
        self._notices.stop()
        self._expiry.stop()
        self._snapshotter.stop()
        self.streams.stop()

    async def transfer_before_stop(self, seconds: float) -> None:
        """Before a stop: let the voter that is furthest lead (thesis §3.10), so that writes go on.

        Returns when another member leads, when there is nobody to hand over to, or after ``seconds``.
        """
        await self._hand_over.transfer_and_wait(seconds)

    def transfer_leadership(self, target: int) -> None:
        """Ask that ``target`` leads (thesis §3.10). Raises NotLeader, BadTransferee."""
        self._hand_over.transfer_to(target)

    async def recovered(self) -> None:
        """Return when all that was known to be committed at the start is applied again."""
        await self._recovered.wait()

    async def ready(self) -> None:
        """Return when clients may be served: when ``recovered``, and compared with the others if wanted.

        Raises DataDiffers. Without a quorum there is nobody to compare with.
        """
        await self.recovered()
        if self.config.experimental_initial_corrupt_check:
            with suppress(RequestTimedOut, NodeStopped):
                await self.read_barrier()
                await self._corruption.check_own()

    # ---------------------------------------------------------------- the pump

    async def _pump(self) -> None:
        while True:
            await self._wake.wait()
            if self._proposals.unbatched:
                await self._proposals.wait_for_batch()
            self._wake.clear()
            begin = heard = self._loop.time()
            self._take_in()
            while (ready := self._next_ready()) is not None or self._committed:
                if ready is not None:
                    await self._carry_out(ready)
                    if not self._committed and not ready.reads:
                        break  # nothing was done that could have further effects
                self._apply_some()
                begin = self._loop.time()  # applying is timed on its own
                if begin - heard > self.slice_seconds:
                    self._notice_leader()
                    await asyncio.sleep(0 if self._applying is None else self.slice_pause)
                    begin = heard = self._loop.time()
                    self._take_in()  # with much to apply, a member still leads, votes and acknowledges
            self._notice_leader()
            self.latency.took("pump", self._loop.time() - begin)

    def _next_ready(self) -> Ready | None:
        """Ask the core; a leader that may read by its clock is told the time first (§6.4.1).

        The reads it may serve were all asked before this look at the clock, so a pause after it can
        not make them stale.
        """
        if self.config.lease_reads:
            overdue = (self._loop.time() - self._ticked_at) * 1000 >= self.config.heartbeat_interval
            if overdue and self._core.status().role is Role.LEADER:
                self._tick()
        return self._core.ready()

    def _take_in(self) -> None:
        if self._has_new_stream:
            self._has_new_stream = False
            self.handshake.report_restarts()
            self._advance_level()
        inbox, self._inbox = self._inbox, []
        for message in inbox:
            peer_access = self.peer_access(message.source)
            if peer_access is PeerAccess.REJECTED:
                continue  # it was a guest when its stream began
            if isinstance(message, ForwardProposals):
                self._notices.hurry(message.source)
                self._core.step(self._only_commands(message, peer_access))
            elif isinstance(message, ReadIndex):
                self._notices.tell(message.source)
                self._core.step(message)
            elif isinstance(message, InstallSnapshot) and needs_file(self._core.status(), message):
                self._installer.offer(message)
            else:
                self._core.step(message)
        self._take_peer_events()
        self._barrier.start_round()
        if self._arrived is not None:
            self._step_arrived(self._arrived)  # last: the next Write tells whether it was taken

    def _take_peer_events(self) -> None:
        events, self._peer_events = self._peer_events, []
        for peer, event in events:
            self._core.report(peer, event)
            if event is PeerEvent.CONNECTED:
                # It may have restarted, and forgotten the snapshot that it was offered.
                self._core.report(peer, PeerEvent.SNAPSHOT_FAILED)
                self._advance_level()
            if peer == self._led_by[0] and event is not PeerEvent.SNAPSHOT_FAILED:
                # What was on its way to the leader may be lost.
                self._proposals.resubmit_all()

    def _only_commands(self, message: ForwardProposals, peer_access: PeerAccess) -> ForwardProposals:
        """Leave out what is no command known here: once in the log it would stop every member.

        Who asks for a command is in it, so only members are believed: they have checked their clients, and a
        leader knows them all.
        """
        if peer_access is not PeerAccess.MEMBER:
            self._standings.log_refused_proposals(message.source)
            return message._replace(commands=())
        if not self.wal.has_space and self._writer.waiting_bytes > MAX_UNWRITTEN_BYTES:
            # The others commit them without this disk, so nothing else bounds what waits for it in memory.
            return message._replace(commands=())
        commands = tuple(data for data in message.commands if is_command(data))
        dropped = len(message.commands) - len(commands)
        if dropped:
            self._emit(PeerRefused(message.source, f"{dropped} proposals that are no command known here"))
        return message._replace(commands=commands)

    async def _carry_out(self, ready: Ready) -> None:
        if ready.write is not None:
            self._addresses.learn_from(ready.write.entries)
        if ready.configuration is not None:
            self._addresses.learn(self.members())  # also those that a change had which was rolled back
            self._connect_peers()
        if ready.messages:
            self._notices.send(ready.messages)
        if ready.write is not None and ready.write.snapshot is not None:
            self._install(ready.write)
        elif ready.write is not None:
            self._writer.submit(ready.write)
        if self._stepped is not None:
            stepped, self._stepped = self._stepped, None
            self._give_up(stepped)
        if ready.committed:
            if ready.write is not None and ready.write.entries and self._core.leader != self.member_id:
                await asyncio.sleep(0)  # the log first: a leader waits for it, and nobody for the applying
            self._committed += ready.committed
        for state in ready.reads:
            self._barrier.set_read_index(state, self.applied_index)

    def _apply_some(self) -> None:
        """Apply what is committed, in order, until a slice of time is over."""
        begin, began = self._loop.time(), self.metrics.now()
        applied: list[Entry] = []
        is_over = False
        while self._committed and not is_over:
            self._apply(self._committed[0])
            if self._applying is None:
                applied.append(self._committed.popleft())
            is_over = self._loop.time() - begin > self.slice_seconds
        if applied:
            self._applied_to(applied[-1])
            self._snapshotter.applied(applied)
        elif not is_over:
            return
        took = self.metrics.now() - began
        self.metrics.applies.observe(took)
        if is_over:
            self.latency.took("apply", took)
            self.metrics.slow_applies += took > SLOW_APPLY_SECONDS

    def _apply(self, entry: Entry) -> None:
        """Apply an entry, or the next slice of it: ``_applying`` is set while slices are left."""
        match entry.kind:
            case EntryKind.COMMAND if self._applying is not None:
                self._apply_slice(self._applying)
            case EntryKind.COMMAND:
                waiters, machine = self._waiters, self.machine
                command = waiters.command_of(entry.data) or decode_command(entry.data)
                if machine.is_large(command.request, self.slice_keys):
                    work = machine.apply_in_slices(
                        entry.index, command, entry.term, waiters.awaits, self.slice_keys
                    )
                    self._applying = freezing(work)
                else:
                    waiters.resolve(machine.apply_command(entry.index, command, entry.term, waiters.awaits))
            case EntryKind.CONFIGURATION:
                configuration, context = decode_configuration(entry.data)
                answer = self.machine.apply_configuration(entry.index, context)
                self._applied = self._applied._replace(configuration=configuration)
                if answer is not None:
                    self._waiters.resolve(answer)
                self._stop_if_removed()
            case EntryKind.NOOP:
                pass
            case _:
                raise AssertionError(f"entry {entry.index} is of unknown kind {entry.kind}")

    def _apply_slice(self, applying: Sliced[Applied]) -> None:
        try:
            next(applying)
        except StopIteration as end:
            self._applying = None
            self._waiters.resolve(end.value)

    def _stop_if_removed(self) -> None:
        """End this member once its removal is applied: nobody will tell it anything more (§4.2.2)."""
        if self.member_id in self._applied.configuration.removed:
            raise MemberRemoved(f"member {self.member_id:x} was removed from the cluster")

    def _applied_to(self, entry: Entry) -> None:
        self._applied = Snapshot(entry.index, entry.term, self._applied.configuration)
        self._now_at(entry.index)

    def _now_at(self, index: int) -> None:
        """Tell those who wait that all up to ``index`` is applied."""
        self._core.applied(index)
        self._barrier.release(index)
        self._expiry.applied(self._applied.term)
        self._removal.applied()
        if self.watches.behind:
            self._watching.set()
        if index >= self._recovered_index and not self._recovered.is_set():
            self._waiters.stay_ahead_of(*self.machine.sessions.newest(self.member_id))
            self._recovered.set()

    # ---------------------------------------------------------------- a leader's snapshot

    def _take_arrived(self, arrived: FetchedSnapshot) -> None:
        """Take a snapshot that is here, for the next turn of the pump."""
        self._give_up(self._arrived)
        self._arrived = arrived
        self._wake.ring()

    def _step_arrived(self, arrived: FetchedSnapshot) -> None:
        """Tell the core of a snapshot that is here."""
        self._give_up(self._stepped)
        self._stepped, self._arrived = arrived, None
        self._core.step(arrived.message)

    def _give_up(self, arrived: FetchedSnapshot | None) -> None:
        """Forget a snapshot that the core did not take: the log caught up with it, or the term is over."""
        if arrived is not None:
            self._store.unpin(arrived.ref)
            self._removal.discard(arrived.loader)
            self._snapshotter.clean_up()

    def _install(self, write: Write) -> None:
        """Go on with a leader's snapshot: all of it is committed, so it may be served at once."""
        arrived, self._stepped = self._stepped, None
        assert arrived is not None, f"no file is here for {write.snapshot}"
        snapshot = arrived.message.snapshot
        assert write.snapshot == snapshot == arrived.ref.snapshot, f"{arrived.ref} for {write.snapshot}"
        self._committed.clear()  # the snapshot has it
        self._applying = None  # its changes stay hidden in the content that is replaced
        self.machine.restore(arrived.loader)
        self._removal.discard(arrived.loader)
        self._applied = snapshot
        self._snapshotter.replaced(arrived.ref)
        self._replaced_by = write.number
        self._writer.submit(write, arrived.ref)
        self._addresses.learn(self.machine.membership.members())
        self._connect_peers()
        self._now_at(snapshot.index)
        self._proposals.resubmit_all()  # what the snapshot covers turns out to be a duplicate
        self._emit(SnapshotInstalled(arrived.message.source, snapshot.index, arrived.ref.size))
        self._stop_if_removed()

    # ---------------------------------------------------------------- small things

    def _connect_peers(self) -> None:
        """Reach whom the core wants reached, from the moment on at which an entry names them (§4.1)."""
        status = self._core.status()
        self._standings.learn(status)
        peers = self._addresses.peers(status)
        if peers != self._peers:
            self._peers = peers
            self._transport.set_peers(peers)

    def _advance_level(self) -> None:
        """Record the level and storage ids as early as possible: until then a wiped disk goes unnoticed."""
        if self._recovered.is_set():
            self._level.advance()

    def _persisted(self, number: int) -> None:
        self._core.persisted(number)
        if self._changes.waiting:
            self._changes.complete_second_voter()
        if 0 < self._replaced_by <= number:
            self._replaced_by = 0
            self._snapshotter.confirm()
        self._wake.ring()

    # ---------------------------------------------------------------- leadership

    def _leadership(self) -> tuple[int, int]:
        return self._core.leader, self._core.current_term

    def _notice_leader(self) -> None:
        """Under a new leader propose again what the one before may have lost."""
        core = self._core
        if (core.leader, core.current_term) == self._led_by:
            return
        led_by = self._leadership()
        self.metrics.leader_changes += led_by[0] not in (NO_NODE, self._led_by[0])
        self._led_by = led_by
        self._hand_over.leader_changed()
        self._leader_calls.leader_changed()
        if led_by[0] == self.member_id:
            self._expiry.promote(led_by[1])
            self._advance_level()
        else:
            self._expiry.demote()
        if led_by[0] == NO_NODE:
            return
        self._proposals.resubmit_all()
        self._barrier.retry_round()
        self._wake.ring()

    # ---------------------------------------------------------------- the other tasks

    async def _clock(self) -> None:
        """Tick once a heartbeat interval; ticks missed in a stall are dropped, not replayed."""
        interval = self.config.heartbeat_interval / 1000
        due = self._loop.time() + interval
        while True:
            await asyncio.sleep(max(0.0, due - self._loop.time()))
            late = self._loop.time() - due
            self.latency.took("loop", late)
            self.metrics.late_heartbeats += late > interval and self._led_by[0] == self.member_id
            due = self._loop.time() + interval - min(late, interval)
            self._tick()
            self._standings.tick()
            self.handshake.tick()
            self._advance_level()
            self._waiters.stay_ahead_of(*self.machine.sessions.newest(self.member_id))
            self._connect_peers()  # a removed member is let go when it knows
            self._hand_over.tick(has_room=self.wal.has_space, writing_for=self._writer.writing_for)
            self._waiters.expire()
            self._notices.calm()
            self._barrier.tick()
            self.streams.tick(self._loop.time(), has_leader=self.has_leader)
            self.tokens.tick()
            if self._led_by == self._leadership() and self._led_by[0] != NO_NODE:
                self._proposals.resubmit_stale(is_leader=self._led_by[0] == self.member_id)
            self._wake.ring()

    def _tick(self) -> None:
        """Tick once, and say how many intervals really passed: a lease must not outlive a stall."""
        interval = self.config.heartbeat_interval / 1000
        passed = int((self._loop.time() - self._ticked_at) / interval)
        self._ticked_at += passed * interval
        self._core.tick(passed)

    async def _tell_watchers(self) -> None:
        """Tell watchers in slices of what was applied: applying never waits for them.

        Where there are so many that one change is long work, each slice has its turn.
        """
        while True:
            await self._watching.wait()
            self._watching.clear()
            more = True
            while more:
                with self.latency.timed("watch"):
                    more = self.watches.step()
                if more and self.watches.synced > WATCH_STEP_SIZE:
                    await self.scheduler.next()
                else:
                    await asyncio.sleep(0)

    async def _publish(self) -> None:
        await self.recovered()
        await publish(self.config, self.member_id, self.machine, self._propose_own)

    async def _watch_quota(self) -> None:
        await self.recovered()
        with suppress(NodeStopped):
            await self.quota.watch()

    async def _look_for_corruption(self) -> None:
        if pause := self.config.corrupt_check_interval:
            await self.recovered()
            await self._corruption.run(pause)

    async def _compact_automatically(self) -> None:
        config = self.config
        policy = policy_of(config.auto_compaction_mode, config.auto_compaction_retention)
        if policy is None:
            return
        await self.recovered()
        await compact_automatically(
            policy,
            revision=lambda: self.machine.store.revision,
            is_leader=lambda: self._core.status().role is Role.LEADER,
            propose=self._propose_own,
        )


def _look_at(future: "asyncio.Future[Any]") -> None:
    """Take an error out of a future, so that the loop does not take it for one that was overlooked."""
    if not future.cancelled():
        future.exception()
