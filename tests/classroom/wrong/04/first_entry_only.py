# breaks conflict_goes
"""It looks for a conflict only at the first entry. There it does replace a later term."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return self.log.term(prev_index) == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        if entries and self.log.term(entries[0].index) not in (None, entries[0].term):
            self.truncate_from(entries[0].index)
        for entry in entries:
            if self.log.term(entry.index) is None:
                self.append_entry(entry)
