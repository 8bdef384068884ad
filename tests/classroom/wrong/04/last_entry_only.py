# breaks takes_new_entries
"""The entry before must be our last one."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return (prev_index, prev_term) == (self.log.last_index, self.log.last_term)

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            term = self.log.term(entry.index)
            if term != entry.term:
                if term is not None:
                    self.truncate_from(entry.index)
                self.append_entry(entry)
