"""Snapshots of the state machine: writing one while entries are applied, and loading one."""

from collections.abc import Iterator

from raftkv.errors import FormatTooNew
from raftkv.server.state.sections import Block, invalid_snapshot, pack_block, unpack_block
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


class SnapshotLoader:
    """Loads a snapshot into a new state while the member keeps serving the old one.

    Call ``add`` for each block in order, ``finish_step`` until it returns False, then ``Machine.restore``.
    Each call takes bounded time. After an error the loader must be discarded.
    """

    def __init__(self) -> None:
        self.state = State()
        self._sections = {section.name: section for section in self.state.sections()}
        self._versions = {section.name: section.version for section in self.state.sections()} | {
            INDEX_SECTION: INDEX_SECTION_VERSION
        }
        self._seen: dict[str, None] = {}
        self._unfinished = list(self.state.sections())
        self._taken = False

    def add(self, section: str, version: int, data: bytes) -> None:
        """Load the next block.

        Raises FormatTooNew for an unknown section or version, and PeerProtocolError for a malformed block.
        """
        known = self._versions.get(section)
        if known is None or version > known:
            raise FormatTooNew(
                f"the snapshot has section {section!r} of format {version}, which this version does not "
                f"support; it was written by a newer raftkv"
            )
        if version != known:
            raise invalid_snapshot(f"{section} of format {version}")
        self._seen[section] = None
        if section == INDEX_SECTION:
            self._load_index(data)
        else:
            self._sections[section].load(data)

    def _load_index(self, data: bytes) -> None:
        match unpack_block(data):
            case (int(index),) if index > 0:
                self.state.applied_index = index
            case _:
                raise invalid_snapshot("no applied index")

    def finish_step(self) -> bool:
        """Do one slice of the work that follows the last block. Return True while more remains.

        Raises PeerProtocolError if the snapshot is incomplete or inconsistent.
        """
        missing = [
            name for name in self._versions if name not in self._seen and name not in OPTIONAL_SECTIONS
        ]
        if missing:
            raise invalid_snapshot(f"{', '.join(missing)} missing")
        if self._unfinished and not self._unfinished[0].finish_load():
            del self._unfinished[0]
        return bool(self._unfinished)

    def take_loaded(self) -> State:
        """Return the loaded state. Called once, by ``Machine.restore``."""
        assert not self._unfinished, "a snapshot was restored before it was fully loaded"
        assert not self._taken, "a snapshot was restored twice"
        self._taken = True
        return self.state

    def discard_step(self) -> bool:
        """Free one slice of the state held here: the old one after ``Machine.restore``, else the loaded one.

        Return True while more remains. Nothing is freed while a reader is still open.
        """
        return self.state.store.discard_step()
