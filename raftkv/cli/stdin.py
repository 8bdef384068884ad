"""Standard input as lines of commands, for ``txn`` and for scripts piped into ``shell``."""

import io
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO, cast

from raftkv.errors import ConfigError
from raftkv.text.files import LineReader, TextError


class CommandInput(io.TextIOBase):
    """Replacement for ``sys.stdin`` that reads any encoding and line end. Raises ConfigError.

    Lines are decoded like command-line arguments, so ``os.fsencode`` gives back the bytes of keys and
    values, including bytes that are not UTF-8.
    """

    def __init__(self, stdin: TextIO) -> None:
        self.buffer = stdin.buffer
        self.lines = LineReader(stdin.buffer, keep_bytes=True)

    def readline(self, size: int = -1, /) -> str:  # type: ignore[override]
        """Return the next line with an LF, or "" at the end."""
        try:
            return os.fsdecode(next(self.lines).encode("utf-8", "surrogateescape")) + "\n"
        except StopIteration:
            return ""
        except TextError as error:
            raise ConfigError(f"stdin, {error}") from None


@contextmanager
def command_input() -> Iterator[CommandInput | None]:
    """Replace ``sys.stdin`` with a ``CommandInput`` inside the block, and yield it.

    Yields None and changes nothing if stdin is a terminal, is not a byte stream, or is already replaced:
    a ``txn`` in a shell script reads the lines that follow it in the script.
    """
    original: Any = sys.stdin
    if original is None:
        raise ConfigError("stdin is closed; pipe the lines into the command")
    if isinstance(original, CommandInput) or original.isatty() or not hasattr(original, "buffer"):
        yield None
        return
    replacement = CommandInput(original)
    sys.stdin = cast("TextIO", replacement)
    try:
        yield replacement
    finally:
        sys.stdin = original
