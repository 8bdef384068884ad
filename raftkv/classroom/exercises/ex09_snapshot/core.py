"""Base class for the second part of exercise 9: the core without snapshot handling."""

from raftkv.classroom.exercise import NotWritten
from raftkv.raft.core import Raft
from raftkv.raft.messages import InstallSnapshot
from raftkv.raft.types import Snapshot


class RaftWithoutSnapshots(Raft):
    """raftkv's core without the two methods that replace log entries with a snapshot."""

    def take_snapshot(self, snapshot: Snapshot) -> None:
        """Handle a snapshot that the leader sent with InstallSnapshot."""
        raise NotWritten("take_snapshot")

    def keep_own_snapshot(self, snapshot: Snapshot, first_index: int) -> None:
        """Handle a snapshot that this server took, now that it is on disk."""
        raise NotWritten("keep_own_snapshot")

    def replace_log(self, snapshot: Snapshot) -> None:
        """Discard the log and reset the state machine from the snapshot. For the student to call."""
        self.install_snapshot(snapshot)

    def commit_up_to(self, index: int) -> None:
        """Advance commitIndex to ``index``. For the student to call."""
        self.follow_commit(index, index)

    def drop_entries_before(self, index: int) -> None:
        """Discard the log entries before ``index``. For the student to call."""
        self.log.compact(index)
        self.configurations.compact(index - 1)

    def on_install_snapshot(self, message: InstallSnapshot) -> None:
        """Call ``take_snapshot``, and acknowledge the snapshot or commitIndex, whichever is higher."""
        self.follow(message.source)
        snapshot = message.snapshot
        lacked_it = self.log.term(snapshot.index) != snapshot.term
        self.take_snapshot(snapshot)
        if lacked_it and self.log.term(snapshot.index) == snapshot.term and self._restored != snapshot:
            self.replace_log(snapshot)  # the answer called ``log.restore``, which does only a part of this
        self._send_append_reply(message.source, max(snapshot.index, self.commit_index), success=True)

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        """Call ``keep_own_snapshot``."""
        self.keep_own_snapshot(snapshot, first_index)
