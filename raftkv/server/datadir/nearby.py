"""Data that is one level away from where ``--data-dir`` expects it. This module only reads.

Without this check, a restore into a subdirectory would give a healthy, empty cluster without a word. A file
counts by its first bytes, so no name alone has any effect.
"""

import re
from contextlib import suppress
from pathlib import Path

from raftkv.errors import DataDirMismatch
from raftkv.server.datadir.layout import MEMBER
from raftkv.server.etcd_format.bolt import is_bolt
from raftkv.server.storage import records, snapshot_format

_DATA_FILE = re.compile(r"db|\d+\.wal|[0-9a-f]{16}-[0-9a-f]{16}\.snap")
"""The names that a member gives its files. A backup has the same first bytes, but another name."""

_PARTS = ("snap", "wal")


def check_nearby_data(data_dir: str) -> str:
    """Return the warning for a founder that would pass over data, or "".

    Raises DataDirMismatch if the directory is itself a ``member`` directory.
    """
    root = Path(data_dir)
    if any(_has_data_files(root / part) for part in _PARTS):
        own = root.resolve()
        if own.name == MEMBER or set(_PARTS) <= {entry.name for entry in _entries(root)}:
            advice = f"Give --data-dir its parent, {own.parent}"
            if own.name != MEMBER:
                advice = f"Move them into {root / MEMBER}"
            raise DataDirMismatch(
                f"{root} holds a member's snap or wal, which belong in the subdirectory {MEMBER} of a data "
                f"directory. {advice}; or, to start an empty cluster, give a new directory"
            )
    places = [root] if _has_data_files(root) else []
    for entry in _entries(root):
        places += filter(_has_members_files, (entry, entry / MEMBER))
    if not places:
        return ""
    return (
        f"founding a new, empty cluster in {root}, and passing over the files of raftkv or etcd in "
        f"{', '.join(map(str, places))}. To serve that data, stop the member, and give --data-dir the "
        f"directory that has it in {MEMBER}/snap and {MEMBER}/wal"
    )


def _has_members_files(directory: Path) -> bool:
    return any(_has_data_files(directory / part) for part in (".", *_PARTS))


def _has_data_files(directory: Path) -> bool:
    """Return whether a directory has a WAL segment or a snapshot of raftkv, or a database of etcd."""
    for path in _entries(directory):
        with suppress(OSError):
            if _DATA_FILE.fullmatch(path.name) and path.is_file() and _has_data(path):
                return True
    return False


def _has_data(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(records.MAGIC)) in (records.MAGIC, snapshot_format.MAGIC) or is_bolt(file)


def _entries(directory: Path) -> list[Path]:
    """Return the entries of a directory; none if it cannot be read, as ``lost+found`` cannot."""
    try:
        return sorted(directory.iterdir())
    except OSError:
        return []
