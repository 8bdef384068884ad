"""Writing results without destroying a user's files.

A name does not make a file raftkv's. So each command that writes results uses one of three rules:

- A page that raftkv names itself is replaced only if nobody has changed it: ``write_generated``.
- A directory of results must be new or empty: ``make_result_directory``.
- A file that the user names as the output is replaced, unless it may be an input: ``check_output``.
"""

import hashlib
import os
import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.platform.files import DESKTOP_FILES

INPUT_SUFFIXES = (".edn", ".json", ".jsonl", ".log", ".txt", ".gz", ".py", ".go")
"""Histories, scripts and programs. A report never gets such a name: `--html *.edn` would replace an input."""

MAX_NAMED_FILES = 3
"""How many of a user's files a refusal names."""

_HEADING = "<!-- raftkv replaces these files only while they have these checksums:"
_RECORD = re.compile(rf"\n{_HEADING}\n((?:\w+ .+\n)+)-->\n?".encode())
_ITSELF = "(this file)"


def write_generated(directory: Path, page: str, contents: Mapping[str, bytes]) -> None:
    """Write files by their relative paths, in place of those of the last call. Raises OSError.

    ``page`` is the one among them that is HTML or Markdown. It gets a comment with the checksums of all. If a
    file is in the way that does not have its checksum, this raises ConfigError and changes nothing.
    """
    recorded = recorded_checksums(directory / page)
    # Without a record, a whole subdirectory is someone else's.
    names = {*contents, *recorded} if recorded else {name.partition("/")[0] for name in contents}
    if foreign := [name for name in sorted(names) if _would_be_lost(directory / name, recorded.get(name))]:
        raise ConfigError(_refusal([directory / name for name in foreign]))
    # In this order, the page describes the files that exist, wherever the command is interrupted.
    for name in recorded.keys() - {page}:
        (directory / name).unlink(missing_ok=True)
    rows = (f"{_checksum(data)} {_ITSELF if name == page else name}" for name, data in contents.items())
    record = "\n".join(["", _HEADING, *rows, "-->", ""]).encode()
    directory.mkdir(parents=True, exist_ok=True)
    (directory / page).write_bytes(contents[page] + record)
    for name in contents.keys() - {page}:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(contents[name])


def write_page(file: Path, text: str) -> None:
    """Write one file of HTML or Markdown, as ``write_generated`` does."""
    write_generated(file.parent, file.name, {file.name: text.encode()})


def recorded_checksums(page: Path) -> dict[str, str]:
    """Return the checksums that ``write_generated`` has put into a page, by the files' relative paths."""
    found = _RECORD.findall(_with_plain_line_ends(page.read_bytes())) if page.is_file() else []
    rows = (row.partition(" ") for row in found[-1].decode(errors="replace").splitlines()) if found else ()
    return {page.name if name == _ITSELF else name: checksum for checksum, _, name in rows if _is_below(name)}


def _is_below(name: str) -> bool:
    """Return whether a path stays in its directory. A page may have come from someone else."""
    return not Path(name).anchor and ".." not in Path(name).parts


def _would_be_lost(path: Path, checksum: str | None) -> bool:
    """Return whether ``path`` holds something other than what raftkv wrote there."""
    if not path.is_file():
        return any(path.iterdir()) if path.is_dir() else os.path.lexists(path)
    data = _RECORD.sub(b"", _with_plain_line_ends(path.read_bytes()))
    return bool(data) and _checksum(data) != checksum


def _checksum(data: bytes) -> str:
    return hashlib.sha256(_with_plain_line_ends(data)).hexdigest()[:16]


def _with_plain_line_ends(data: bytes) -> bytes:
    """Undo what git on Windows does to a file, which is no change by the user."""
    return re.sub(rb"\r+\n", b"\n", data)


def _refusal(paths: list[Path]) -> str:
    named = ", ".join(map(str, paths[:MAX_NAMED_FILES]))
    if len(paths) > MAX_NAMED_FILES:
        named += f" and {len(paths) - MAX_NAMED_FILES} more"
    return (
        f"nothing was written, because that would replace {named}\n"
        f"raftkv replaces only what it has written since release 0.11.0, and nobody has changed; "
        f"move {'it' if len(paths) == 1 else 'them'} away, and run the command again"
    )


def check_result_directory(directory: Path, flag: str) -> None:
    """Raise ConfigError unless the directory that ``flag`` names is new or empty."""
    try:
        with suppress(FileNotFoundError):
            # The real path, because ``new/..`` begins to exist when ``new`` is created.
            if not DESKTOP_FILES.issuperset(os.listdir(os.path.realpath(directory))):  # noqa: PTH208
                raise ConfigError(f"{flag} {directory}: the directory is not empty; choose a new one")
    except OSError as error:
        raise ConfigError(f"{flag} {directory}: {error.strerror}") from error


def make_result_directory(directory: Path, flag: str = "--out") -> None:
    """Create a directory for results, or accept an empty one. Raises ConfigError if it is unusable."""
    check_result_directory(directory, flag)
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"{flag} {directory}: {error.strerror}") from error
    if not os.access(directory, os.W_OK | os.X_OK):
        raise ConfigError(f"{flag} {directory}: the directory is not writable")


def check_output(
    flag: str, name: str | None, inputs: Iterable[str | None] = (), suffixes: Collection[str] = INPUT_SUFFIXES
) -> None:
    """Raise ConfigError if ``flag`` names a file that cannot be written, or that may be an input.

    That is one of ``inputs``, or any name with one of ``suffixes``.
    """
    if name is None:
        return
    path = Path(os.path.realpath(name))
    if path.is_dir() or not path.parent.is_dir():
        raise ConfigError(f"{flag} {name}: give a file in a directory that exists")
    if (suffix := Path(name).suffix).lower() in suffixes:
        raise ConfigError(f"{flag} {name}: a name that ends in {suffix} could overwrite an input; rename it")
    if str(path) in map(os.path.realpath, filter(None, inputs)):
        raise ConfigError(f"{flag} {name}: that could overwrite another input or report; rename it")
