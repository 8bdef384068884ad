"""Exercise 4: the AppendEntries receiver."""

from collections.abc import Sequence
from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex04_log.spec import SPECS
from raftkv.raft.core import Raft
from raftkv.raft.types import Entry


class RaftWithoutMerge(Raft):
    """raftkv's core without the consistency check and the merging of entries."""

    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        """Return whether the log has an entry at prevLogIndex with term prevLogTerm."""
        raise NotWritten("check_previous")

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        """Make the log match the leader's up to the last of ``entries``."""
        raise NotWritten("merge_entries")

    def append_entry(self, entry: Entry) -> None:
        """Append an entry to the log. Provided for the student to call."""
        self.log.append(entry)
        if self.configurations.append(entry):
            self._configuration_changed = True


CHECK = CoreRules(
    RaftWithoutMerge, ("check_previous", "merge_entries"), Path(__file__).with_name("cases.txt"), specs=SPECS
)

EXERCISE = Exercise(
    "AppendEntries on the follower",
    seam="two methods of the core",
    minutes=60,
    check=CHECK,
    claims=CHECK.claims,
    debug=CHECK.debug,
)
