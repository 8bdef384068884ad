"""Data that is one level away from where ``--data-dir`` expects it. This module only reads.

Without this check, a restore into a subdirectory would give a healthy, empty cluster without a word. A file
counts by its first bytes, so no name alone has any effect.
"""

import os
import re
from contextlib import suppress
from glob import glob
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
    if root.resolve().name == MEMBER and any(_has_data_files(root / part) for part in _PARTS):
        raise DataDirMismatch(
            f"{root} holds a member's snap or wal, which belong in the subdirectory {MEMBER} of a data "
            f"directory. Give --data-dir its parent, {root.resolve().parent}; or, to start an empty cluster, "
            f"give a new directory"
        )
    places = [root] if _has_data_files(root) else []
    # Unlike Path.glob, this ignores every error, such as that of an unreadable lost+found.
    for pattern in ("*/", f"*/{MEMBER}/"):
        for name in sorted(glob(pattern, root_dir=root, include_hidden=True)):  # noqa: PTH207
            if any(_has_data_files(root / name / part) for part in (".", *_PARTS)):
                places.append(root / name)
    if not places:
        return ""
    return (
        f"founding a new, empty cluster in {root}, and passing over the files of raftkv or etcd in "
        f"{', '.join(map(str, places))}. To serve that data, stop the member, and give --data-dir the "
        f"directory that has it in {MEMBER}/snap and {MEMBER}/wal"
    )


def _has_data_files(directory: Path) -> bool:
    """Return whether a directory has a WAL segment or a snapshot of raftkv, or a database of etcd."""
    with suppress(OSError):
        names = filter(_DATA_FILE.fullmatch, os.listdir(directory))  # noqa: PTH208 - a Path for each is slow
        return any((directory / name).is_file() and _has_data(directory / name) for name in names)
    return False


def _has_data(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(records.MAGIC)) in (records.MAGIC, snapshot_format.MAGIC) or is_bolt(file)
