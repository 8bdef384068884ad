"""A member's Raft log as its files have it, for a member that cannot be asked."""

import asyncio
from collections.abc import Iterator
from contextlib import aclosing
from functools import cached_property
from pathlib import Path
from typing import Any

from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.survey import survey
from raftkv.server.node.display_json import described_entry
from raftkv.server.node.entries import decode_entry
from raftkv.server.state.commands import PublishMember
from raftkv.server.storage.disk import ReadOnlyDisk
from raftkv.server.storage.inspection import Inspection, inspect_wal


class StoredLog:
    """The log in a data directory, which is neither locked nor changed. Raises StorageError, OSError.

    A member stores its commit index late, so entries after ``commit_index`` may be committed too.
    """

    def __init__(self, directory: Path) -> None:
        found = asyncio.run(_inspect(survey(DataDir(str(directory))).current.wal))
        if found.corruption:
            raise found.corruption
        replay, self._metadata = found.log.replay, found.log.metadata
        self._entries = replay.entries
        self.term = replay.hard_state.term
        self.snapshot_index = replay.snapshots[-1].snapshot.index if replay.snapshots else 0
        self.first_index, self.last_index = replay.base_index + 1, replay.last_index
        self.commit_index = max(self.snapshot_index, min(replay.hard_state.commit, self.last_index))

    def entries(self, indexes: range) -> Iterator[dict[str, Any]]:
        """Yield these entries as the endpoint ``log`` does, with None for what the files do not prove."""
        for index in range(max(indexes.start, self.first_index), min(indexes.stop, self.last_index + 1)):
            entry = described_entry(self._entries[index - self.first_index], self._name_of)
            yield entry | {"durable": None, "committed": index <= self.commit_index or None, "applied": None}

    def _name_of(self, member: int) -> str:
        return self._names.get(member, f"{member:x}")

    @cached_property
    def _names(self) -> dict[int, str]:
        """The members' names by id, as far as the log still has them."""
        commands = (decode_entry(entry.kind, entry.data).command for entry in self._entries)
        requests = (command.request for command in commands if command)
        published = {request.id: request.name for request in requests if isinstance(request, PublishMember)}
        return published | {self._metadata.member_id: self._metadata.name}


async def _inspect(wal: str) -> Inspection:
    async with aclosing(ReadOnlyDisk()) as disk:
        return await inspect_wal(disk, wal, records=False, written=True)
