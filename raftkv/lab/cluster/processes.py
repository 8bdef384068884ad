"""The file that records a detached process, so that a later command finds it again."""

import json
from pathlib import Path

from raftkv.platform import files
from raftkv.platform.processes import MARK_PREFIX, Process, command_line, wait_until

__all__ = ["Process", "command_line", "load", "save", "wait_until"]


def save(process: Process, path: Path) -> None:
    """Write a process's identity to a file atomically."""
    draft = path.with_suffix(".new")
    draft.write_text(json.dumps(process._asdict()) + "\n", encoding="utf-8")
    files.replace(draft, path)


def load(path: Path) -> Process | None:
    """Read a process written by ``save``. Return None if the file is missing or invalid."""
    try:
        fields = json.loads(path.read_text(encoding="utf-8"))
        pid, started, command = fields["pid"], fields["started"], fields["command"]
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None
    if not isinstance(pid, int) or pid <= 1 or not isinstance(started, str) or not isinstance(command, list):
        return None
    return Process(pid, started, tuple(str(word) for word in command), _mark(fields.get("mark")))


def _mark(value: object) -> str:
    """Return a recorded mark, or "". Any other variable, such as PATH, would match unrelated processes."""
    return value if isinstance(value, str) and value.startswith(MARK_PREFIX) else ""
