"""Exercise 4: AppendEntries. Run ``raftkv learn check 4`` to test it, ``raftkv learn hint 4`` for help."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    """A Raft core that uses your AppendEntries receiver (paper §5.3, thesis §3.5)."""

    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        """Return whether the log has an entry at prevLogIndex with term prevLogTerm.

        ``self.log.term(index)`` returns the term of an entry: 0 for index 0, and None if there is no entry.
        """
        raise NotImplementedError

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        """Make the log match the leader's up to the last of ``entries``, which may be empty.

        This is called only after ``check_previous`` has passed. Each entry has a ``term`` and an ``index``.
        ``self.append_entry(entry)`` appends one to the log. ``self.truncate_from(index)`` deletes the entry
        at ``index``, which must exist, and all later ones.
        """
        raise NotImplementedError
