# breaks refusal_keeps_earlier
"""A rejection deletes the whole conflicting term, down to commitIndex."""

from collections.abc import Sequence

from raftkv.classroom.exercises.ex04_log import RaftWithoutMerge
from raftkv.raft import Entry


class MyRaft(RaftWithoutMerge):
    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        term = self.log.term(prev_index)
        if term not in (None, prev_term):
            first = prev_index
            while first - 1 > self.commit_index and self.log.term(first - 1) == term:
                first -= 1
            self.truncate_from(first)
        return term == prev_term

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            term = self.log.term(entry.index)
            if term == entry.term:
                continue
            if term is not None:
                self.truncate_from(entry.index)
            self.append_entry(entry)
