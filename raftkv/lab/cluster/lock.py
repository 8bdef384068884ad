"""File lock that lets one command at a time change a cluster."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.layout import LOCK
from raftkv.platform import files
from raftkv.platform.processes import wait_until

_TIMEOUT_SECONDS = 60.0


@contextmanager
def exclusive(root: Path) -> Iterator[None]:
    """Hold the cluster's lock. Raises ``LocalError`` if another command holds it for over a minute.

    It is a kernel lock, so it is released however its holder exits.
    """
    held: list[int] = []  # ``_try_lock`` adds the descriptor of the locked file
    try:
        if not wait_until(lambda: _try_lock(root / LOCK, held), _TIMEOUT_SECONDS):
            raise LocalError(f"another raftkv command is still working on {root}; try again when it is done")
        yield
    finally:
        for descriptor in held:
            os.close(descriptor)


def _try_lock(path: Path, held: list[int]) -> bool:
    """Try once to lock the file. On success, add its descriptor to ``held``, for the caller to close."""
    descriptor = files.open_file(path, os.O_RDWR | os.O_CREAT | files.NO_FOLLOW)
    # If `clean` has deleted the file meanwhile, the next attempt locks the current one.
    if not (files.try_lock(descriptor) and _is_current(path, descriptor)):
        os.close(descriptor)
        return False
    held.append(descriptor)
    return True


def _is_current(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(path.stat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False
