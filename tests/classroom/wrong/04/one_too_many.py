# breaks committed_stays
"""The cut is one too early."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            term = self.log.term(entry.index)
            if term != entry.term:
                if term is not None:
                    self.truncate_from(entry.index - 1)
                self.append_entry(entry)
