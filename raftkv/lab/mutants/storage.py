"""Mutants of the WAL and of snapshots (thesis §3.8, §5)."""

from contextlib import suppress
from typing import Any, cast

from raftkv.errors import StorageError
from raftkv.lab.mutants.families import (
    ELECTION_SAFETY,
    LEADER_COMPLETENESS,
    LOG_MATCHING,
    LOST_WRITE,
    QUORUM_DURABLE,
    REFUSED_START,
    SENT_IS_DURABLE,
    SNAPSHOT,
    STATE_MACHINE_SAFETY,
)
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.raft.core import Raft
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import Entry, EntryKind, Status
from raftkv.server.node.loop import ReadyLoop
from raftkv.server.node.snapshots import installer
from raftkv.server.node.snapshots.snapshotter import Snapshotter
from raftkv.server.storage import recovery, segments
from raftkv.server.storage.disk import Disk, File
from raftkv.server.storage.records import BadFrame, Batch, decode_batch_header
from raftkv.server.storage.segments import Segment
from raftkv.server.storage.snapshots import UnpublishedSnapshot
from raftkv.server.storage.wal import Wal


def w1_checksum_ignored(patch: Patch) -> None:
    """Accept a WAL batch without verifying its checksum."""

    def believe(data: bytes, offset: int, marker: bytes) -> Batch:
        batch = decode_batch_header(data, offset, marker)
        if batch.end > len(data):
            raise BadFrame("a batch extends beyond its segment")
        return batch

    patch.set(recovery, "decode_batch", believe)


def w2_corruption_as_torn_tail(patch: Patch) -> None:
    """Treat every corrupt batch as a torn tail, and drop everything after it."""
    patch.set(recovery, "_proves_durable", lambda *_: False)


def w3_torn_tail_as_corruption(patch: Patch) -> None:
    """Treat a torn tail as corruption, and refuse to start."""
    patch.set(recovery, "_proves_durable", lambda *_: True)


def w4_directory_not_synced(patch: Patch) -> None:
    """Rename a new segment without syncing the directory."""
    publish = segments.publish_segment

    class Unsynced:
        def __init__(self, disk: Disk) -> None:
            self._disk = disk

        def __getattr__(self, name: str) -> Any:
            return getattr(self._disk, name)

        async def sync_directory(self, _path: str) -> None:
            """Skip the directory fsync."""

    async def unsynced(disk: Any, directory: str, sequence: int, size: int, content: bytes) -> None:
        await publish(disk if sequence == 1 else Unsynced(disk), directory, sequence, size, content)

    patch.set(segments, "publish_segment", unsynced)


def w6_sync_error_ignored(patch: Patch) -> None:
    """Ignore errors from WAL writes and fsyncs."""
    write = Wal._write

    class Deaf:
        """A segment file that swallows write errors."""

        def __init__(self, file: File) -> None:
            self._file = file

        def __getattr__(self, name: str) -> Any:
            return getattr(self._file, name)

        async def write(self, offset: int, data: bytes, *, sync: bool) -> None:
            with suppress(StorageError):
                await self._file.write(offset, data, sync=sync)

    async def ignore(self: Wal, segment: Segment, data: bytes) -> None:
        file, segment.file = segment.file, cast("File", Deaf(segment.file))
        try:
            await write(self, segment, data)
        finally:
            segment.file = file

    patch.set(Wal, "_write", ignore)


def s1_snapshot_over_newer_log(patch: Patch) -> None:
    """Install any snapshot newer than the local one, even if the log extends beyond it."""

    def is_newer(mine: Any, message: InstallSnapshot) -> bool:
        return mine is None or message.snapshot.index > mine.index

    def needs_file(status: Status, offer: InstallSnapshot) -> bool:
        return offer.term >= status.term and is_newer(status.snapshot, offer)

    def install(self: Raft, message: InstallSnapshot) -> None:
        self.follow(message.source)
        if is_newer(self.snapshot, message):
            self.install_snapshot(message.snapshot)
        index = max(message.snapshot.index, self.commit_index)
        self._send_append_reply(message.source, index, success=True)

    patch.set(installer, "needs_file", needs_file)
    patch.set(Raft, "on_install_snapshot", install)


def s4_stale_configuration(patch: Patch) -> None:
    """Write the member's initial configuration into every snapshot."""
    apply = ReadyLoop._apply

    def stale(self: ReadyLoop, entry: Entry) -> None:
        before = self.applied.configuration
        apply(self, entry)
        if entry.kind == EntryKind.CONFIGURATION and before.voters:
            self.applied = self.applied._replace(configuration=before)

    patch.set(ReadyLoop, "_apply", stale)


def s8_snapshot_not_synced(patch: Patch) -> None:
    """Rename a snapshot and compact the log without syncing the snapshot's content."""

    async def forget(_: UnpublishedSnapshot) -> None:
        return None

    patch.set(UnpublishedSnapshot, "_sync", forget)


def a1_index_before_state(patch: Patch) -> None:
    """Record the applied index first, but capture the state only when the file is written."""
    dump = Snapshotter._dump

    class Late:
        """A state machine whose view is taken when its blocks are written, not when it is requested."""

        def __init__(self, snapshotter: Snapshotter) -> None:
            self._snapshotter, self._machine = snapshotter, snapshotter._machine
            self._cut: Any = self._machine.view()

        def __getattr__(self, name: str) -> Any:
            return getattr(self._cut, name)

        def view(self) -> "Late":
            self._snapshotter._machine = self._machine  # only this one call is redirected
            return self

        def blocks(self) -> Any:
            self._cut.close()
            self._cut = self._machine.view()
            return self._cut.blocks()

        def close(self) -> None:
            self._cut.close()

    async def late(self: Snapshotter) -> Any:
        self._machine = Late(self)  # type: ignore[assignment]
        return await dump(self)

    patch.set(Snapshotter, "_dump", late)


MUTANTS = (
    Mutant(
        "W1",
        "checksum not verified on read",
        w1_checksum_ignored,
        # "refused start": a healthy member received corrupt entries from its peers.
        (*STATE_MACHINE_SAFETY, *LOG_MATCHING, *LOST_WRITE, *SNAPSHOT, "refused start"),
    ),
    Mutant(
        "W2",
        "corruption in the middle of the WAL treated as a torn tail",
        w2_corruption_as_torn_tail,
        # "match_is_durable": the leader relies on entries that the member acknowledged and then dropped.
        (*LOST_WRITE, *SENT_IS_DURABLE, "rule match_is_durable"),
    ),
    Mutant("W3", "a torn tail is fatal", w3_torn_tail_as_corruption, REFUSED_START),
    Mutant(
        "W4",
        "directory not synced after a segment is renamed",
        w4_directory_not_synced,
        (*LOST_WRITE, *SENT_IS_DURABLE, *REFUSED_START),
    ),
    Mutant(
        "W6", "fsync error ignored", w6_sync_error_ignored, (*LOST_WRITE, *SENT_IS_DURABLE, *REFUSED_START)
    ),
    Mutant(
        "S1",
        "snapshot install discards newer entries",
        s1_snapshot_over_newer_log,
        (*LEADER_COMPLETENESS, *QUORUM_DURABLE, *SENT_IS_DURABLE, *STATE_MACHINE_SAFETY),
    ),
    Mutant(
        "S4",
        "snapshot with a stale configuration",
        s4_stale_configuration,
        (*ELECTION_SAFETY, *QUORUM_DURABLE, "rule snapshot_is_committed_prefix"),
    ),
    Mutant(
        "S8",
        "snapshot renamed and log compacted before the fsync",
        s8_snapshot_not_synced,
        (*REFUSED_START, *LOST_WRITE),
    ),
    Mutant(
        "A1",
        "applied index not stored atomically with the data",
        a1_index_before_state,
        (*STATE_MACHINE_SAFETY, *SNAPSHOT),
    ),
)
