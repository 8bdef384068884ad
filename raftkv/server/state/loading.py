"""Loading a dump into fresh content, beside what is served, to be swapped in when it is whole."""

from raftkv.errors import FormatTooNew
from raftkv.server.state.cut import MACHINE, MACHINE_VERSION
from raftkv.server.state.parts import nonsense, unpack_block
from raftkv.server.state.state import ADDED_LATER, Content


class MachineLoader:
    """Loads a snapshot into a new state while the member keeps serving the old one.

    Call ``add`` for each block in order, ``finish_step`` until it returns False, then ``Machine.restore``.
    Each call takes bounded time. After an error the loader must be discarded.
    """

    def __init__(self) -> None:
        self.content = Content()
        self._parts = {part.name: part for part in self.content.parts()}
        self._versions = {part.name: part.version for part in self.content.parts()} | {
            MACHINE: MACHINE_VERSION
        }
        self._seen: dict[str, None] = {}
        self._unfinished = list(self.content.parts())
        self._taken = False

    def add(self, part: str, version: int, data: bytes) -> None:
        """Load the next block.

        Raises FormatTooNew for an unknown section or version, and PeerProtocolError for a malformed block.
        """
        known = self._versions.get(part)
        if known is None or version > known:
            raise FormatTooNew(
                f"the snapshot has section {part!r} of format {version}, which this version does not "
                f"support; it was written by a newer raftkv"
            )
        if version != known:
            raise nonsense(f"{part} of format {version}")
        self._seen[part] = None
        if part == MACHINE:
            self._take_index(data)
        else:
            self._parts[part].load(data)

    def _take_index(self, data: bytes) -> None:
        match unpack_block(data):
            case (int(index),) if index > 0:
                self.content.applied_index = index
            case _:
                raise nonsense("no applied index")

    def finish_step(self) -> bool:
        """Do one slice of the work that follows the last block. Return True while more remains.

        Raises PeerProtocolError if the snapshot is incomplete or inconsistent.
        """
        missing = [name for name in self._versions if name not in self._seen and name not in ADDED_LATER]
        if missing:
            raise nonsense(f"{', '.join(missing)} missing")
        if self._unfinished and not self._unfinished[0].finish_load():
            del self._unfinished[0]
        return bool(self._unfinished)

    def take_loaded(self) -> Content:
        """Return the loaded state. Called once, by ``Machine.restore``."""
        assert not self._unfinished, "a snapshot was restored before it was fully loaded"
        assert not self._taken, "a snapshot was restored twice"
        self._taken = True
        return self.content

    def discard_step(self) -> bool:
        """Free one slice of the state held here: the old one after ``Machine.restore``, else the loaded one.

        Return True while more remains. Nothing is freed while a reader is still open.
        """
        return self.content.store.discard_step()
