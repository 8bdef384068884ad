"""Replicated table of storage ids: which write-ahead log each member votes and acknowledges with.

Raft assumes that a member never forgets its vote or its log. A member that comes back with a new data
directory has forgotten both, and its new storage id gives that away (``raftkv.server.node.voting``).
"""

from collections.abc import Collection
from typing import ClassVar

from raftkv.server.state.sections import CopiedDump, invalid_snapshot, pack_block, unpack_block


class StorageIds:
    """The recorded storage id of each member; a recorded id is never replaced."""

    name: ClassVar[str] = "storage"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self._ids: dict[int, int] = {}

    def of(self, member: int) -> int | None:
        """Return a member's storage id, or None if none is recorded."""
        return self._ids.get(member)

    def record(self, member: int, storage_id: int) -> None:
        """Record a member's storage id, unless it has one."""
        self._ids.setdefault(member, storage_id)

    def retain(self, members: Collection[int]) -> None:
        """Drop the ids of removed members."""
        self._ids = {member: storage_id for member, storage_id in self._ids.items() if member in members}

    def content(self) -> list[tuple[int, int]]:
        """See ``Section``: (member, storage id), ordered by member."""
        return sorted(self._ids.items())

    def dump(self) -> CopiedDump:
        """See ``Section``: one block."""
        return CopiedDump([pack_block(*self.content())])

    def load(self, data: bytes) -> None:
        for row in unpack_block(data):
            match row:
                case (int(member), int(storage_id)):
                    self.record(member, storage_id)
                case _:
                    raise invalid_snapshot("not a member and its storage id")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False
