"""Exercise 9: reference solution."""

from raftkv.classroom.exercises.ex09_snapshot import Disk, RaftWithoutSnapshots, SnapshotsWithoutOrder
from raftkv.raft import Snapshot


class MySnapshots(SnapshotsWithoutOrder):
    """Discards old data only after the new snapshot is durable."""

    def save(self, disk: Disk, snapshot: bytes, index: int) -> None:
        """Make the content durable, then the name, and compact the log last."""
        disk.write("draft", snapshot)
        disk.sync("draft")
        disk.rename("draft", "snapshot")
        disk.sync_folder()
        disk.cut_log(index)


class MyRaft(RaftWithoutSnapshots):
    """Discards only the entries that a snapshot covers or conflicts with."""

    def keep_own_snapshot(self, snapshot: Snapshot, first_index: int) -> None:
        """Ignore the snapshot if the leader has sent a newer one in the meantime."""
        if self.snapshot is None or snapshot.index > self.snapshot.index:
            self.snapshot = snapshot
            self.drop_entries_before(first_index)

    def take_snapshot(self, snapshot: Snapshot) -> None:
        """Keep the log if it has the snapshot's last included entry, and otherwise replace it."""
        if snapshot.index <= self.commit_index:
            return
        if self.log.term(snapshot.index) == snapshot.term:
            self.commit_up_to(snapshot.index)
        else:
            self.replace_log(snapshot)
