"""File lock that lets one command at a time change a cluster."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.layout import LOCK
from raftkv.lab.cluster.processes import wait_until

_TIMEOUT_SECONDS = 60.0


@contextmanager
def exclusive(root: Path) -> Iterator[None]:
    """Hold the cluster's lock. Raises ``LocalError`` if another command holds it for over a minute.

    It is a kernel lock, so it is released however its holder exits.
    """
    held: list[int] = []
    try:
        if not wait_until(lambda: _try_lock(root / LOCK, held), _TIMEOUT_SECONDS):
            raise LocalError(f"another raftkv command is still working on {root}; try again when it is done")
        yield
    finally:
        for descriptor in held:
            os.close(descriptor)


def _try_lock(path: Path, held: list[int]) -> bool:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return False
    if not _is_current(path, descriptor):
        os.close(descriptor)  # `clean` deleted the file while we waited: lock the current one instead
        return False
    held.append(descriptor)
    return True


def _is_current(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(path.stat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False


def is_locked(path: Path) -> bool:
    """Return whether any process holds the lock on a member's WAL lock file."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_NOFOLLOW)
    except OSError:
        return False
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False
