"""Exercise 4: reference solution."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    """Deletes only entries that conflict with the leader's."""

    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        """Compare the terms. A missing entry has the term None, which never matches."""
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        """Truncate only on a conflict, because a stale message may cover fewer entries than the log has."""
        for entry in entries:
            term = self.log.term(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                self.truncate_from(entry.index)
            self.append_entry(entry)
