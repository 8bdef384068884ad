"""The files that a sandboxed submission sees: an empty working directory, which discards what is written.

So a debug log, or a switch such as ``os.path.exists("DEBUG")``, works without any access to a real file.
"""

import builtins
import errno
import io
import logging
import os
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from raftkv.classroom.sandbox_rules import is_own_file


class _NullFile(io.BytesIO):
    """Binary file that discards what is written to it."""

    name = os.devnull

    def write(self, data: Any) -> int:
        return len(data)

    def fileno(self) -> int:
        """Return an invalid descriptor. Raising would fail an answer that ``learn check`` accepts."""
        return -1


def _null_file(mode: str) -> Any:
    return _NullFile() if "b" in mode else io.TextIOWrapper(_NullFile(), "utf-8", "replace")


def _missing(path: object, *arguments: Any, **options: Any) -> NoReturn:
    raise FileNotFoundError(errno.ENOENT, "the grader's sandbox has no files", str(path))


def install(stop: Callable[[str], NoReturn]) -> None:
    """Replace the functions that open or look for a file. ``stop`` gets each access to another directory."""

    def open_file(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        if not is_own_file(file) or "+" in mode:
            stop("open()")
        return _missing(file) if "r" in mode else _null_file(mode)

    def mkdir(path: Any, *arguments: Any, **options: Any) -> None:
        if not is_own_file(path):
            stop("os.mkdir()")

    open_file.__code__ = open_file.__code__.replace(co_qualname="open")  # a failure report names it
    vars(builtins)["open"] = vars(io)["open"] = open_file
    for module in (os, sys.modules["posix"]):
        vars(module).update(stat=_missing, lstat=_missing, readlink=_missing, mkdir=mkdir)
    logging.FileHandler._open = lambda self: _null_file(self.mode)  # type: ignore[method-assign]  # noqa: SLF001
