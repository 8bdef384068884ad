"""A rejection deletes entries of terms after prevLogTerm, and the merge relies on the check."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        self.checked = prev_index
        if self.log.term(prev_index) == prev_term:
            return True
        while self.log.last_term > prev_term:
            self.truncate_from(self.log.last_index)
        return False

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for index, entry in enumerate(entries, self.checked + 1):
            term = self.log.term(index)
            if term == entry.term:
                continue
            if term is not None:
                self.truncate_from(entry.index)
            self.append_entry(entry)
