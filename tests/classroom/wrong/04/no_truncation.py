# breaks log_is_ordered
"""A conflicting entry is not cut off before the new one comes."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if self.log.term(entry.index) != entry.term:
                self.append_entry(entry)
