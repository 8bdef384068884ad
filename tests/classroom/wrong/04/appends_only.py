# breaks conflict_goes
"""A conflicting entry stays; only what is beyond the end is taken (L3)."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.index > self.log.last_index:
                self.append_entry(entry)
