"""A simulated disk with fsync and power failures, and the base class for the first part of exercise 9."""

from raftkv.classroom.answer import CodeLine
from raftkv.classroom.exercise import NotWritten


class PowerFailure(BaseException):
    """Raised by a disk operation when the power fails. ``except Exception`` does not catch it."""


class File:
    """A file with its current ``content`` and the ``safe`` content that has been fsynced."""

    def __init__(self) -> None:
        self.content = self.safe = b""


class Disk:
    """A directory of files, and the Raft log.

    Writes and renames first go to the operating system's cache. Until they are fsynced, they may reach the
    disk in any order, or not at all.
    """

    def __init__(self, lines: list[str]) -> None:
        self._lines = lines
        self._files: dict[str, File] = {}
        self._safe_names: dict[str, File] = {}  # the directory as of its last fsync
        self._steps_left = -1  # operations until the power fails, or -1 for never
        self.log_begins = 1
        """Index of the first entry in the log."""

    def write(self, name: str, content: bytes) -> None:
        """Create or truncate a file, and write its content."""
        self._step(f"write {name}")
        file = self._files.setdefault(name, File())
        file.content, file.safe = content, b""

    def sync(self, name: str) -> None:
        """Fsync a file. This makes its content durable, but not its directory entry."""
        self._step(f"sync {name}")
        self._files[name].safe = self._files[name].content

    def rename(self, old: str, new: str) -> None:
        """Rename a file atomically, replacing any file of that name."""
        self._step(f"rename {old} to {new}")
        self._files[new] = self._files.pop(old)

    def sync_folder(self) -> None:
        """Fsync the directory, which makes the names of all files durable."""
        self._step("sync the directory")
        self._safe_names = dict(self._files)

    def cut_log(self, index: int) -> None:
        """Discard the log entries up to and including ``index``. This is durable immediately."""
        self._step(f"compact the log up to {index}")
        self.log_begins = max(self.log_begins, index + 1)

    def fail_after(self, steps: int) -> None:
        """Schedule a power failure after that many more operations, or never with -1."""
        self._steps_left = steps

    def restart(self, kept: str) -> None:
        """Restart after a power failure. ``kept`` says which of the unsynced changes survive.

        With ``nothing``, the directory and the contents go back to their last fsync. With ``names``, only the
        contents do. With ``all``, nothing is lost.
        """
        names = self._safe_names if kept == "nothing" else self._files
        for file in (*names.values(), *self._files.values()):
            if kept == "all":
                file.safe = file.content
            else:
                file.content = file.safe
        self._files, self._safe_names = dict(names), dict(names)

    def read(self, name: str) -> bytes | None:
        """Return the content of a file, or None if it does not exist."""
        return self._files[name].content if name in self._files else None

    def _step(self, text: str) -> None:
        if self._steps_left == 0:
            raise PowerFailure
        self._steps_left -= 1
        self._lines.append(CodeLine(text))


class SnapshotsWithoutOrder:
    """Base class for the student's snapshot writer."""

    def save(self, disk: Disk, snapshot: bytes, index: int) -> None:
        """Save a snapshot that covers the log up to ``index``, and compact the log."""
        raise NotWritten("save")
