# breaks conflict_goes
"""Entries are replaced only if the message reaches further than our log."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        if not entries or entries[-1].index < self.log.last_index:
            return
        for entry in entries:
            term = self.log.term(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                self.truncate_from(entry.index)
            self.append_entry(entry)
