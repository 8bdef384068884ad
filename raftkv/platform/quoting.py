"""Quoting for the user's shell. Unlike ``console`` this does no I/O, so the checkers may import it."""

import re
import shlex
import sys

_PLAIN_ON_WINDOWS = re.compile(r"[\w+=:./\\~-]+")
"""A word that neither cmd nor PowerShell changes."""


def quote(word: str) -> str:
    """Quote a word for a POSIX shell, or on Windows for cmd and PowerShell."""
    if sys.platform != "win32":
        return shlex.quote(word)
    if _PLAIN_ON_WINDOWS.fullmatch(word):
        return word
    escaped = re.sub(r'(\\*)("|\Z)', r"\1\1\2", word)  # double the backslashes before a quote or the end
    return '"' + escaped.replace('"', '""') + '"'
