"""A minimal WAL, for tests of the advice that need a member with data."""

from raftkv.raft import Entry, EntryKind, HardState
from raftkv.server.storage.disk import FileDisk
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.wal import Wal


async def write_log(directory, terms):
    """Write a log with one empty entry for each term."""
    entries = [Entry(term, index, EntryKind.NOOP, b"") for index, term in enumerate(terms, 1)]
    disk, metadata, state = FileDisk(), Metadata(1, 1, "n"), HardState(terms[-1])
    wal, _ = await Wal.create(disk, directory.wal, metadata, state, entries, segment_bytes=1 << 20)
    await wal.close()
    await disk.close()
