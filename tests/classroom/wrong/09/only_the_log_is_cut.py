# breaks newer_own_snapshot_counts
"""Entries go, and the snapshot for them is not remembered."""

from raftkv.classroom.exercises.ex09_snapshot import Disk, RaftWithoutSnapshots, SnapshotsWithoutOrder
from raftkv.raft import Snapshot


class MyRaft(RaftWithoutSnapshots):
    def keep_own_snapshot(self, snapshot: Snapshot, first_index: int) -> None:
        self.drop_entries_before(first_index)

    def take_snapshot(self, snapshot: Snapshot) -> None:
        if snapshot.index <= self.commit_index:
            return
        if self.log.term(snapshot.index) == snapshot.term:
            self.commit_up_to(snapshot.index)
        else:
            self.replace_log(snapshot)


class MySnapshots(SnapshotsWithoutOrder):
    def save(self, disk: Disk, snapshot: bytes, index: int) -> None:
        disk.write("new", snapshot)
        disk.sync("new")
        disk.rename("new", "snapshot")
        disk.sync_folder()
        disk.cut_log(index)
