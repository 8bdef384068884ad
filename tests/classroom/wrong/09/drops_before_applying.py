# breaks unapplied_entries_stay
"""The entries that a matching snapshot covers are dropped, although that snapshot is not loaded."""

from raftkv.classroom.exercises.ex09_snapshot import Disk, RaftWithoutSnapshots, SnapshotsWithoutOrder
from raftkv.raft import Snapshot


class MyRaft(RaftWithoutSnapshots):
    def keep_own_snapshot(self, snapshot: Snapshot, first_index: int) -> None:
        if self.snapshot is None or self.snapshot.index < snapshot.index:
            self.snapshot = snapshot
            self.drop_entries_before(first_index)

    def take_snapshot(self, snapshot: Snapshot) -> None:
        if snapshot.index <= self.commit_index:
            return
        if self.log.term(snapshot.index) == snapshot.term:
            self.commit_up_to(snapshot.index)
            self.keep_own_snapshot(snapshot, snapshot.index + 1)
        else:
            self.replace_log(snapshot)


class MySnapshots(SnapshotsWithoutOrder):
    def save(self, disk: Disk, snapshot: bytes, index: int) -> None:
        disk.write("new", snapshot)
        disk.sync("new")
        disk.rename("new", "snapshot")
        disk.sync_folder()
        disk.cut_log(index)
