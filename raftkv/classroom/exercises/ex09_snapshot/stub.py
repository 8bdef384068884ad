"""Exercise 9: snapshots. Run ``raftkv learn check 9`` to test it, ``raftkv learn hint 9`` for help."""

from raftkv.classroom.exercises.ex09_snapshot import Disk, RaftWithoutSnapshots, SnapshotsWithoutOrder
from raftkv.raft import Snapshot


class MySnapshots(SnapshotsWithoutOrder):
    """Saves snapshots so that a power failure at any moment loses nothing (thesis §5.1)."""

    def save(self, disk: Disk, snapshot: bytes, index: int) -> None:
        """Save a snapshot of the log up to ``index`` as the file "snapshot", and compact the log.

        Use ``disk.write(name, content)``, ``disk.sync(name)`` (fsync a file), ``disk.rename(old, new)``,
        ``disk.sync_folder()`` (fsync the directory) and ``disk.cut_log(index)`` (discard the entries up to
        that index). Anything that is not fsynced may or may not survive a power failure.
        """
        raise NotImplementedError


class MyRaft(RaftWithoutSnapshots):
    """A Raft core that uses your snapshot handling (paper §7, thesis §5.1)."""

    def keep_own_snapshot(self, snapshot: Snapshot, first_index: int) -> None:
        """Handle a snapshot that this server took some time ago and that has now reached the disk.

        ``self.snapshot`` is the current snapshot, or None; a leader sends it to followers that are behind.
        Keep the log from ``first_index`` on. ``self.drop_entries_before(index)`` discards earlier entries.
        """
        raise NotImplementedError

    def take_snapshot(self, snapshot: Snapshot) -> None:
        """Handle InstallSnapshot: the leader has sent a snapshot of its log up to ``snapshot.index``.

        ``snapshot.term`` is lastIncludedTerm. ``self.log.term(index)`` returns the term of an entry, or None
        if there is no such entry, and ``self.commit_index`` is commitIndex. Call
        ``self.replace_log(snapshot)`` to discard the log and load the snapshot, ``self.commit_up_to(index)``
        to advance commitIndex, or neither.
        """
        raise NotImplementedError
