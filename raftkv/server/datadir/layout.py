"""The paths in a data directory, and its lock. This module only reads."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from raftkv.errors import DataDirInUse, StorageError
from raftkv.platform import files
from raftkv.server.storage.segments import parse_segment_name
from raftkv.server.storage.snapshots import SUFFIX

MEMBER = "member"
DRAFT = "member.draft"
OLD_MEMBER_PREFIX = "member.before-"
CERTIFICATES = "fixtures"

IMPORT = "raftkv"
"""The directory in ``member`` in which an import is written; see ``importing.py``."""

WAL_OWNER = "owner.json"
"""The ``OwnerRecord`` in ``--wal-dir``."""

FORCE_GUARD = "ignore-force-new-cluster"
"""Empty file in ``member``. It disables the flag, until a member starts successfully without the flag."""


class DataDir:
    """The paths in one data directory, which need not exist.

    ``member`` and ``snap`` are given only for a member whose files have yet to be renamed to their places.
    """

    def __init__(self, path: str, *, member: str = "", snap: str = "") -> None:
        self.path = path
        self.draft = f"{path}/{DRAFT}"
        self.member = member or f"{path}/{MEMBER}"
        self.snap = snap or f"{self.member}/snap"
        self.wal = f"{self.member}/wal"
        """The WAL's directory, or the link to it."""
        self.moving_wal = f"{self.wal}.moving"
        """The WAL while it is moved to ``--wal-dir``; see ``wal_move.py``."""
        self.identity = f"{self.snap}/identity.json"
        """The ``IdentityRecord``. It is among the snapshots, so that it is replaced together with them."""
        self.exclusion = f"{self.member}/excluded.json"
        """The ``ExclusionRecord``."""
        self.force_guard = f"{self.member}/{FORCE_GUARD}"

    @property
    def of_import(self) -> DataDir:
        """The data directory of an import that is not finished."""
        return DataDir(f"{self.member}/{IMPORT}")


@contextmanager
def locked(path: str) -> Iterator[None]:
    """Keep other processes from opening or replacing the member in ``path``. Raises DataDirInUse.

    The WAL's lock is not enough for that, because it moves when the member is renamed.
    """
    if not Path(path).is_dir():
        yield
        return
    # Where a directory cannot be locked, the WAL's lock still excludes a running member.
    with files.try_lock_directory(path) as is_locked:
        if not is_locked:
            raise DataDirInUse(f"{path}: another process is starting or restoring in it")
        yield


def names_in(directory: str | Path) -> list[str]:
    """Return the sorted names in a directory; none if it does not exist. Raises StorageError."""
    try:
        return sorted(path.name for path in Path(directory).iterdir())
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise StorageError(f"{directory}: list failed: {error.strerror or error}") from error


def exists(path: str | Path) -> bool:
    """Return whether there is such an entry, even if it is a broken link."""
    return os.path.lexists(path)


def has_segments(wal: str | Path) -> bool:
    """Return whether a directory holds a WAL of raftkv."""
    return any(parse_segment_name(name) is not None for name in names_in(wal))


def snapshots_that_start_with(start: bytes, snap: str) -> list[str]:
    """Return the paths of either raftkv's snapshot files or etcd's, which have the same kind of name."""
    found = []
    for path in (f"{snap}/{name}" for name in names_in(snap) if name.endswith(SUFFIX)):
        with suppress(OSError), Path(path).open("rb") as file:
            if file.read(len(start)) == start:
                found.append(path)
    return found


def is_link(path: str) -> bool:
    """Return whether ``path`` is a symbolic link."""
    return Path(path).is_symlink()


def resolved(path: str) -> Path:
    """Return an absolute path without links."""
    return Path(path).resolve()


def shown(wal: str) -> str:
    """Return the path by which the operator knows a WAL's directory: a link's target."""
    return str(resolved(wal)) if is_link(wal) else wal
