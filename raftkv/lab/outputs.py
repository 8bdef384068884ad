"""Writing results without destroying a user's files.

Each command that writes results does so in one of three ways:

- A file that raftkv names itself is replaced only if ``platform/generated.py`` has recorded it.
- A directory of results must be new or empty: ``make_result_directory``.
- A file that the user names as the output is replaced, unless it may be an input: ``check_output``.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.platform.files import DESKTOP_FILES
from raftkv.platform.generated import GeneratedFiles

INPUT_SUFFIXES = (".edn", ".json", ".jsonl", ".log", ".txt", ".gz", ".py", ".go")
"""Histories, scripts and programs. A report never gets such a name: `--html *.edn` would replace an input."""


def write_generated(directory: Path, page: str, contents: Mapping[str, bytes]) -> None:
    """Write files by their relative paths, in place of those of the last call. Raises OSError.

    ``page`` is the one among them that is HTML or Markdown. If a user's file is in the way, this raises
    ConfigError and changes nothing.
    """
    generated = GeneratedFiles(directory, page)
    recorded = generated.recorded
    # Without a record, a whole subdirectory is someone else's.
    generated.check_writable({*contents, *recorded} if recorded else {one.split("/")[0] for one in contents})
    generated.remove(recorded - contents.keys())
    generated.write(contents)


def write_page(file: Path, text: str) -> None:
    """Write one file of HTML or Markdown, as ``write_generated`` does."""
    write_generated(file.parent, file.name, {file.name: text.encode()})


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
    if any(_is_same_file(name, other) for other in inputs if other):
        raise ConfigError(f"{flag} {name}: that could overwrite another input or report; rename it")


def _is_same_file(first: str, second: str) -> bool:
    """Return whether two names lead to one file, as hard links do. The file need not exist yet."""
    try:
        return Path(first).samefile(second)
    except OSError:
        return os.path.realpath(first) == os.path.realpath(second)
