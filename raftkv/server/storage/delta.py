"""Combines several Writes into one WAL delta: the records to store and the resulting state. No I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.raft.ready import Write
from raftkv.raft.types import HardState
from raftkv.server.storage.records import encode_entries, encode_snapshots, encode_truncate
from raftkv.server.storage.snapshot_format import SnapshotRef


class LogState(NamedTuple):
    """A summary of the WAL's durable contents.

    ``boot`` counts the times it was opened, ``last_index`` is the index of its last entry, and ``snapshots``
    are the registered snapshots, oldest first.
    """

    boot: int
    hard_state: HardState
    last_index: int
    snapshots: tuple[SnapshotRef, ...]


class Delta(NamedTuple):
    """The records of one batch, the number of entries among them, and the state once they are durable."""

    records: list[bytes]
    entries: int
    state: LogState


def combine_writes(state: LogState, writes: Sequence[Write], refs: Sequence[SnapshotRef]) -> Delta:
    """Return the combined effect of ``writes``, in order. ``refs`` identify their snapshots' files."""
    records: list[bytes] = []
    boot, hard_state, last_index, snapshots = state
    count = 0
    for write in writes:
        if write.hard_state is not None:
            hard_state = _newer(state.hard_state, write.hard_state)
        if write.snapshot is not None:
            snapshots = tuple(ref for ref in refs if ref.snapshot == write.snapshot)
            assert len(snapshots) == 1, f"no file for {write.snapshot}"
            records.append(encode_snapshots(snapshots, reset=True))
            last_index = write.snapshot.index
        if write.truncate_from:
            newest = snapshots[-1].snapshot.index if snapshots else 0
            assert newest < write.truncate_from <= last_index + 1, f"{write.truncate_from} after {last_index}"
            records.append(encode_truncate(write.truncate_from))
            last_index = write.truncate_from - 1
        if write.entries:
            assert write.entries[0].index == last_index + 1, f"{write.entries[0]} after {last_index}"
            encode_entries(write.entries, records)
            last_index += len(write.entries)
            count += len(write.entries)
            assert write.entries[-1].index == last_index, "entries have consecutive indexes"
    return Delta(records, count, LogState(boot, hard_state, last_index, snapshots))


def _newer(stored: HardState, given: HardState) -> HardState:
    """Return ``given``, but keep a newer term and vote that ``Wal.save_vote`` stored ahead of it."""
    if (given.term, given.vote != 0) < (stored.term, stored.vote != 0):
        return stored._replace(commit=given.commit)
    return given
