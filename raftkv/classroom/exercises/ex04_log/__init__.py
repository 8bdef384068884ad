"""Exercise 4: the AppendEntries receiver."""

from collections.abc import Sequence
from pathlib import Path

from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Exercise, NotWritten
from raftkv.classroom.exercises.ex04_log.spec import SPECS
from raftkv.classroom.spec.states import common_prefix
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntries, AppendEntriesReply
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

    def on_append_entries(self, message: AppendEntries) -> None:
        """Handle the message, and then do the bookkeeping for an answer that changes ``self.log`` directly.

        After ``append_entry`` and ``truncate_from``, there is nothing left to do.
        """
        # A rejection may delete uncommitted entries before prevLogIndex too.
        start = max(min(message.prev_index, self.commit_index + 1), self.log.first_index)
        before = self.log.slice(start, self.log.last_index)
        super().on_append_entries(message)
        after = self.log.slice(start, self.log.last_index)
        kept = common_prefix(before, after)
        if kept < len(before):
            self._drop_stale_replies(start + kept)
        if before != after:
            self._replace_configurations(start + kept, after[kept:])

    def _drop_stale_replies(self, index: int) -> None:
        """Drop the unsent replies to earlier leaders that acknowledge deleted entries, from ``index`` on."""

        def is_stale(reply: AppendEntriesReply) -> bool:
            return reply.success and reply.term < self.current_term and reply.index >= index

        self._after = [
            one for one in self._after if not (isinstance(one, AppendEntriesReply) and is_stale(one))
        ]

    def _replace_configurations(self, index: int, entries: Sequence[Entry]) -> None:
        """Replace the configurations from ``index`` on with those in ``entries``."""
        if self.configurations.truncate_from(index):
            self._configuration_changed = True
        for entry in entries:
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
