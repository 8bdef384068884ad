"""Rebuilds the Raft log and hard state by applying WAL records in order. No I/O.

If the oldest segments were deleted, replay starts at a later segment, whose *checkpoint* summarizes them.
Their entries are unknown, so a truncation may reach back into the deleted part. That is harmless as long as
all missing entries are covered by the oldest registered snapshot, which ``is_covered`` checks.
"""

from collections.abc import Iterable
from typing import assert_never

from raftkv.raft.types import Entry, HardState
from raftkv.server.storage.records import BadFrame, Boot, Checkpoint, Record, Snapshots, Truncate
from raftkv.server.storage.snapshot_format import SnapshotRef


class Replay:
    """The state after the records applied so far.

    ``entries`` follow ``base_index``. ``snapshots`` are the registered snapshots, oldest first.
    """

    def __init__(self) -> None:
        self.boot = 0
        self.hard_state = HardState()
        self.base_index = 0
        self.entries: list[Entry] = []
        self.snapshots: tuple[SnapshotRef, ...] = ()

    @property
    def last_index(self) -> int:
        """Index of the last entry, or ``base_index`` if there are no entries."""
        return self.base_index + len(self.entries)

    @property
    def is_covered(self) -> bool:
        """Whether the entries continue from every registered snapshot without a gap."""
        oldest = self.snapshots[0].snapshot.index if self.snapshots else 0
        return self.base_index <= oldest

    def apply(self, hard_state: HardState, records: Iterable[Record]) -> None:
        """Apply the records of one batch. Raises ``BadFrame`` if they contradict earlier records."""
        expected = self.last_index + 1
        for record in records:
            if type(record) is Entry:
                if record.index != expected:
                    raise BadFrame(f"entry {record.index} follows entry {expected - 1}")
                self.entries.append(record)
                expected += 1
            else:
                self._apply_control_record(record)
                expected = self.last_index + 1
        self.hard_state = hard_state

    def _apply_control_record(self, record: Record) -> None:
        match record:
            case Truncate():
                self._truncate(record.from_index)
            case Boot():
                if record.number != self.boot + 1:
                    raise BadFrame(f"boot record {record.number} follows boot record {self.boot}")
                self.boot = record.number
            case Snapshots():
                self._set_snapshots(record)
            case Checkpoint():
                self._apply_checkpoint(record)
            case Entry():
                raise AssertionError("the caller handles entries")
            case _:
                assert_never(record)

    def _truncate(self, index: int) -> None:
        newest = self.snapshots[-1].snapshot.index if self.snapshots else 0
        if not newest < index <= self.last_index + 1:
            msg = f"truncation at index {index}, the log ends at {self.last_index}, a snapshot at {newest}"
            raise BadFrame(msg)
        if index <= self.base_index:  # the truncation reaches into deleted segments
            self.base_index = index - 1
        del self.entries[index - 1 - self.base_index :]

    def _set_snapshots(self, record: Snapshots) -> None:
        if record.reset and record.refs:
            self.base_index = record.refs[-1].snapshot.index
            self.entries.clear()
        self.snapshots = record.refs
        self._check_snapshots(min_count=1)

    def _apply_checkpoint(self, checkpoint: Checkpoint) -> None:
        if self.boot == 0:  # replay starts here: any earlier segment would have had a boot record
            self.boot, self.base_index, self.snapshots = checkpoint
            self._check_snapshots(min_count=0)
        if checkpoint != (self.boot, self.last_index, self.snapshots) or self.boot == 0:
            raise BadFrame(f"a checkpoint contradicts the records before it: {checkpoint!r:.200}")

    def _check_snapshots(self, min_count: int) -> None:
        indexes = [ref.snapshot.index for ref in self.snapshots]
        ordered = indexes == sorted(set(indexes)) and 0 not in indexes
        if not ordered or len(indexes) < min_count or (indexes and indexes[-1] > self.last_index):
            raise BadFrame(f"invalid snapshot indexes {indexes} in a log that ends at {self.last_index}")
