"""Snapshots of the state machine: writing one while entries are applied, and loading one."""

from collections.abc import Iterator

from raftkv.server.state.parts import Block, pack_block
from raftkv.server.state.state import ADDED_LATER, Content

MACHINE = "machine"
"""Name of the first section, which holds the applied index so that it is stored together with the data."""

MACHINE_VERSION = 1
_NOTHING = pack_block()


class MachineCut:
    """A point-in-time view of the state at ``index``. Compaction is blocked until it is closed.

    Creating it is cheap for a store of any size, because versions are pinned rather than copied. The
    multi-version store provides the copy-on-write that thesis §5.1 asks for.
    """

    def __init__(self, content: Content) -> None:
        self.index = content.applied_index
        self.revision = content.store.revision
        self.compact_revision = content.store.compact_revision
        self.keys = content.store.live_keys
        self._dumps = [(part.name, part.version, part.dump()) for part in content.parts()]

    def blocks(self) -> Iterator[Block]:
        """Yield the snapshot's blocks.

        Each takes bounded time; applying and compacting may go on in between.
        """
        yield Block(MACHINE, MACHINE_VERSION, pack_block(self.index))
        for name, version, dump in self._dumps:
            for data in dump.blocks():
                if data != _NOTHING or name not in ADDED_LATER:
                    yield Block(name, version, data)

    def close(self) -> None:
        """Release the pinned versions. May be called more than once."""
        for _, _, dump in self._dumps:
            dump.close()
