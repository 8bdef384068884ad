"""etcd's Maintenance service: status, alarms, backups, hashes, defragmentation and leadership transfer."""

import asyncio
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager
from hashlib import sha256
from zlib import crc32

from raftkv.errors import (
    DowngradeImpossible,
    InvalidDowngradeTarget,
    InvalidRequest,
    NoDowngrade,
    TooManyBackups,
    TransferTimedOut,
    UnknownAction,
    WrongVersionFormat,
)
from raftkv.platform.limits import release_memory
from raftkv.raft import NO_NODE, Role
from raftkv.schema.kv import ResponseHeader
from raftkv.schema.maintenance import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    DefragmentRequest,
    DefragmentResponse,
    DowngradeAction,
    DowngradeInfo,
    DowngradeRequest,
    DowngradeResponse,
    HashKVRequest,
    HashKVResponse,
    HashRequest,
    HashResponse,
    MoveLeaderRequest,
    MoveLeaderResponse,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
    StatusResponse,
)
from raftkv.server.auth.principal import current_principal
from raftkv.server.etcd_format import SECTOR_BYTES
from raftkv.server.node.node import Node
from raftkv.server.node.snapshots.snapshotter import Backup
from raftkv.server.service.header import current_header, fill_header, new_header
from raftkv.server.service.kv import wait_for_compaction
from raftkv.server.state.machine import Machine
from raftkv.server.state.sections import Block

ETCD_VERSION = "3.5.30"
"""The etcd version whose API raftkv implements."""

NO_LEADER = "etcdserver: no leader"

EMPTY_BYTES = 4096
"""Size reported for an empty store. etcd's file is never empty, and clients divide by its size."""

BLOB_BYTES = 32 * 1024
"""Size of one chunk of a backup stream, as in etcd."""

LEADER_POLL_SECONDS = 0.01
"""Interval at which ``move_leader`` polls the leader: no event reports an aborted transfer."""

READ_BYTES = 32 * BLOB_BYTES


REPACK_BLOCKS = 16
"""Blocks of the key index rewritten in one slice: well under a millisecond."""

CLUSTER_VERSION = "3.5.0"
"""The lowest API version among the members, in the form that etcd reports it."""

STORAGE_VERSION = "3.5.0"
"""The version of etcd's storage schema in which backups are written."""

VERSIONS = {"etcdserver": ETCD_VERSION, "etcdcluster": CLUSTER_VERSION, "storage": STORAGE_VERSION}
"""The fields of ``GET /version``."""

DOWNGRADE_TARGET = (3, 4)
"""The previous minor version: the only one to which etcd would allow a downgrade."""

_NUMBER = r"([0-9]{1,19})"
_IDENTIFIERS = r"(?:[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*)?"
_SEMVER = re.compile(rf"{_NUMBER}\.{_NUMBER}(?:\.{_NUMBER}(?:-{_IDENTIFIERS})?(?:\+{_IDENTIFIERS})?)?")
_MAX_INT64 = 2**63 - 1


def db_size(machine: Machine) -> int:
    """Return the store's size in bytes, as the status and the metrics report it."""
    return EMPTY_BYTES + machine.size_bytes


def db_size_in_use(machine: Machine) -> int:
    """Return the part of ``db_size`` that a defragmentation would leave."""
    return EMPTY_BYTES + machine.store.size_in_use_bytes + machine.leases.size_bytes


class MaintenanceService:
    """The Maintenance service of one member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._backups = 0

    @property
    def _machine(self) -> Machine:
        return self._node.machine

    async def status(self, request: StatusRequest) -> StatusResponse:
        """Report this member's status from memory. Works without a leader."""
        raft = self._node.status()
        store = self._machine.store
        response = StatusResponse(
            header=ResponseHeader(revision=store.revision),
            version=ETCD_VERSION,
            dbSize=db_size(self._machine),
            leader=raft.leader,
            raftIndex=raft.commit_index,
            raftTerm=raft.term,
            raftAppliedIndex=self._node.applied_index,
            errors=[NO_LEADER] if raft.leader == NO_NODE else [],
            dbSizeInUse=db_size_in_use(self._machine),
            isLearner=self._node.member_id in raft.configuration.learners,
            storageVersion=STORAGE_VERSION,
            dbSizeQuota=self._node.config.quota_bytes,
            downgradeInfo=DowngradeInfo(),
        )
        response.errors += [describe_alarm(alarm) for alarm in self._machine.alarms.raised()]
        fill_header(response.header, self._node)
        return response

    async def alarm(self, request: AlarmRequest) -> AlarmResponse:
        """List alarms (a linearizable read), or activate or deactivate one through the log.

        Raises InvalidRequest for an unknown action or alarm (etcd 3.5 panics), and the errors of
        ``Node.propose``.
        """
        match request.action:
            case AlarmAction.GET:
                await self._node.read_barrier()
                header = ResponseHeader(revision=self._machine.store.revision)
                response = AlarmResponse(header, self._machine.alarms.raised(request.alarm))
            case AlarmAction.ACTIVATE | AlarmAction.DEACTIVATE:
                if request.action == AlarmAction.ACTIVATE and request.alarm not in list(AlarmType):
                    raise InvalidRequest(f"unknown alarm {request.alarm}")
                response = await self._node.propose(request, current_principal())
            case _:
                raise InvalidRequest(f"unknown alarm action {request.action}")
        fill_header(response.header, self._node)
        return response

    async def defragment(self, request: DefragmentRequest) -> DefragmentResponse:
        """Release the space that this member's data does not need. See the function ``defragment``."""
        metrics = self._node.metrics
        metrics.defragmenting += 1
        begin = metrics.now()
        try:
            await defragment(self._node)
        finally:
            metrics.defragmenting -= 1
        metrics.defragmentations.observe(metrics.now() - begin)
        return DefragmentResponse()

    def snapshot(self, request: SnapshotRequest) -> AsyncGenerator[SnapshotResponse]:
        """Stream a backup in raftkv's format. See ``_stream_backup``."""
        return self._stream_backup(self._node.backup)

    def etcd_snapshot(self, request: SnapshotRequest) -> AsyncGenerator[SnapshotResponse]:
        """Stream a backup in etcd's format. See ``_stream_backup``."""
        return self._stream_backup(self._node.etcd_backup, STORAGE_VERSION)

    async def _stream_backup(
        self, write_backup: Callable[[], AbstractAsyncContextManager[Backup]], version: str = ""
    ) -> AsyncGenerator[SnapshotResponse]:
        """Stream a backup of the current state in chunks, padded to a whole sector, followed by its SHA-256.

        ``version`` names the etcd that can restore it, if any can.

        The backup is first written to a file, which is deleted when the generator is closed. So a slow reader
        holds a file rather than memory, and blocks nothing. Raises TooManyBackups, NoSpace, StorageError.
        """
        if self._backups >= self._node.config.max_backups:
            raise TooManyBackups(f"{self._backups} backups are being sent")
        self._backups += 1
        begin = self._node.metrics.now()
        try:
            async with write_backup() as backup:
                hashed, sent = sha256(), 0
                size = backup.size + -backup.size % SECTOR_BYTES
                while sent < size:
                    piece = await backup.file.read(sent, min(READ_BYTES, backup.size - sent))
                    if sent + len(piece) == backup.size:
                        piece += bytes(size - backup.size)
                    hashed.update(piece)
                    for start in range(0, len(piece), BLOB_BYTES):
                        blob = piece[start : start + BLOB_BYTES]
                        sent += len(blob)
                        yield SnapshotResponse(remaining_bytes=size - sent, blob=blob, version=version)
                yield SnapshotResponse(blob=hashed.digest(), version=version)
            self._node.metrics.backups.observe(self._node.metrics.now() - begin)
        finally:
            self._backups -= 1

    async def hash(self, request: HashRequest) -> HashResponse:
        """Return the CRC-32 of a snapshot of the current state.

        It is not comparable between members: compacted versions count until they are physically removed,
        which each member does at its own pace.
        """
        begin = self._node.metrics.now()
        response = HashResponse(ResponseHeader(revision=self._machine.store.revision))
        view = self._machine.view()
        try:
            blocks = view.blocks()
            while (block := self._next_block(blocks)) is not None:
                response.hash = crc32(block.data, response.hash)
                await asyncio.sleep(0)
        finally:
            view.close()
        self._node.metrics.hashes.observe(self._node.metrics.now() - begin)
        fill_header(response.header, self._node)
        return response

    def _next_block(self, blocks: Iterator[Block]) -> Block | None:
        with self._node.latency.timed("hash"):
            return next(blocks, None)

    async def hash_kv(self, request: HashKVRequest) -> HashKVResponse:
        """Return a checksum of the keys and their history up to a revision, for comparing members.

        Raises FutureRevision, Compacted.
        """
        begin, more = self._node.metrics.now(), True
        with self._machine.store.open_hash(request.revision) as hashing:
            while more:
                with self._node.latency.timed("hash"):
                    more = hashing.step()
                await asyncio.sleep(0)
        self._node.metrics.revision_hashes.observe(self._node.metrics.now() - begin)
        header, revision = new_header(self._node, hashing.current), request.revision or hashing.current
        return HashKVResponse(header, hashing.value, hashing.compact_revision, revision)

    async def move_leader(self, request: MoveLeaderRequest) -> MoveLeaderResponse:
        """Transfer leadership to a voter and return once it leads (thesis §3.10).

        Raises NotLeader or BadTransferee (no transfer was started), and TransferTimedOut.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._node.config.request_timeout
        self._node.transfer_leadership(request.targetID)
        while (status := self._node.status()).leader != request.targetID:
            given_up = status.role is Role.LEADER and status.transferee == NO_NODE
            if given_up or loop.time() >= deadline:
                raise TransferTimedOut
            await asyncio.sleep(LEADER_POLL_SECONDS)
        return MoveLeaderResponse()

    async def downgrade(self, request: DowngradeRequest) -> DowngradeResponse:
        """Validate a downgrade request. See ``check_downgrade``."""
        await check_downgrade(request, self._node.read_barrier)
        return DowngradeResponse(current_header(self._node), CLUSTER_VERSION)


def describe_alarm(alarm: AlarmMember) -> str:
    """Format an alarm as etcd does in a status response, including the trailing space."""
    member = f"memberID:{alarm.memberID} " if alarm.memberID else ""
    return f"{member}alarm:{AlarmType(alarm.alarm).name} "


async def defragment(node: Node) -> None:
    """Finish compaction, repack the key index, write a new snapshot and return free memory to the OS.

    etcd rewrites its database file and serves nothing meanwhile. Here every step but the last is sliced, the
    member keeps serving, and no response changes. The new snapshot allows the log before it to be deleted.
    Raises NoSpace (the snapshot does not fit), StorageError, NodeStopped.
    """
    await wait_for_compaction(node, node.machine.store.compact_revision)
    next_key: bytes | None = b""
    while next_key is not None:
        next_key = node.machine.store.repack_step(next_key, REPACK_BLOCKS)
        await asyncio.sleep(0)
    await node.snapshot_now()
    with node.latency.timed("free memory"):
        release_memory()


async def check_downgrade(request: DowngradeRequest, barrier: Callable[[], Awaitable[None]]) -> None:
    """Validate a downgrade request, with the checks of etcd 3.5 in the same order.

    raftkv has only one storage version, so a downgrade can be validated but never started. Raises
    WrongVersionFormat, InvalidDowngradeTarget, NoDowngrade (nothing to cancel), UnknownAction,
    DowngradeImpossible (on an attempt to start one), and the errors of ``barrier``.
    """
    match request.action:
        case DowngradeAction.VALIDATE | DowngradeAction.ENABLE:
            target = _parse_version(request.version)
            await barrier()
            if target != DOWNGRADE_TARGET:
                raise InvalidDowngradeTarget
            if request.action == DowngradeAction.ENABLE:
                raise DowngradeImpossible
        case DowngradeAction.CANCEL:
            await barrier()
            raise NoDowngrade
        case _:
            raise UnknownAction


def _parse_version(text: str) -> tuple[int, int]:
    match = _SEMVER.fullmatch(text)
    if match is None or any(int(number) > _MAX_INT64 for number in match.groups(default="0")):
        raise WrongVersionFormat
    return int(match[1]), int(match[2])
