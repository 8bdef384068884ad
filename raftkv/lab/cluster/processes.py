"""The file that records a detached process, so that a later command finds it again."""

import json
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from raftkv.lab.cluster import layout
from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.layout import MARKER
from raftkv.platform import files
from raftkv.platform.processes import MARK_PREFIX, Process, command_line, command_lines, wait_until

__all__ = ["Process", "command_line", "load", "running_clusters", "save", "wait_until"]


def save(process: Process, path: Path) -> None:
    """Write a process's identity to a file atomically."""
    fields = {**process._asdict(), "directory": str(path.parent.resolve())}
    files.write_atomically(path, f"{json.dumps(fields)}\n".encode())


def load(path: Path) -> Process | None:
    """Read a process written by ``save``. Return None if the file is missing or invalid.

    A file that was copied along with its directory gives None too: the process belongs to the original.
    """
    try:
        fields = json.loads(path.read_text(encoding="utf-8"))
        pid, started, command = fields["pid"], fields["started"], fields["command"]
        original = Path(fields["directory"])
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return None
    if not isinstance(pid, int) or pid <= 1 or not isinstance(started, str) or not isinstance(command, list):
        return None
    if _is_copy(path.parent, original):
        return None
    return Process(pid, started, tuple(map(str, command)), _mark(fields.get("mark")))


def running_clusters() -> dict[int, Path]:
    """Return the directories of this user's running local clusters, by the pids of their members.

    The clusters of tests are left out.
    """
    found = {}
    for pid, command in command_lines().items():
        root = Path(_directory_in(command)).parent
        with suppress(OSError, LocalError):
            if root.is_absolute() and files.is_own((root / MARKER).stat()) and not layout.load(root).for_test:
                found[pid] = root
    return found


def _directory_in(command: Sequence[str]) -> str:
    """Return a member's directory as its command line shows it, or ""."""
    data_dirs = [value for flag, value in pairwise(command) if flag == "--data-dir"]
    return str(Path(data_dirs[0]).parent) if data_dirs else ""


def _is_copy(directory: Path, original: Path) -> bool:
    """Return whether ``directory`` is a copy of the recorded ``original``, which still exists elsewhere."""
    try:
        return not directory.samefile(original)
    except FileNotFoundError, NotADirectoryError:
        return False  # the directory was moved
    except OSError, ValueError:
        return True  # in doubt, leave the process alone


def _mark(value: object) -> str:
    """Return a recorded mark, or "". Any other variable, such as PATH, would match unrelated processes."""
    return value if isinstance(value, str) and value.startswith(MARK_PREFIX) else ""
