"""Snapshots of the state machine: writing one while entries are applied, and loading one."""

from collections.abc import Iterator

from raftkv.server.state.parts import Block, pack_block
from raftkv.server.state.state import OPTIONAL_SECTIONS, State

INDEX_SECTION = "machine"
"""Name of the first section, which holds the applied index so that it is stored together with the data."""

INDEX_SECTION_VERSION = 1
_EMPTY_BLOCK = pack_block()


class SnapshotView:
    """A point-in-time view of the state at ``index``. Compaction is blocked until it is closed.

    Creating it is cheap for a store of any size, because versions are pinned rather than copied. The
    multi-version store provides the copy-on-write that thesis §5.1 asks for.
    """

    def __init__(self, state: State) -> None:
        self.index = state.applied_index
        self.revision = state.store.revision
        self.compact_revision = state.store.compact_revision
        self.keys = state.store.live_keys
        self._dumps = [(section.name, section.version, section.dump()) for section in state.sections()]

    def blocks(self) -> Iterator[Block]:
        """Yield the snapshot's blocks.

        Each takes bounded time; applying and compacting may go on in between.
        """
        yield Block(INDEX_SECTION, INDEX_SECTION_VERSION, pack_block(self.index))
        for name, version, dump in self._dumps:
            for data in dump.blocks():
                if data != _EMPTY_BLOCK or name not in OPTIONAL_SECTIONS:
                    yield Block(name, version, data)

    def close(self) -> None:
        """Release the pinned versions. May be called more than once."""
        for _, _, dump in self._dumps:
            dump.close()
