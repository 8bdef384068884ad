"""Lists the files in a directory or zip archive, and reads those that are named after an exercise.

Nothing is unpacked to disk, and no link inside a student's directory is followed.
"""

import os
import re
import stat
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import IO, NamedTuple
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile, ZipInfo, is_zipfile

from raftkv.classroom.exercise import lessons
from raftkv.errors import ConfigError
from raftkv.text.files import decode, decode_name

MAX_CHARACTERS = 100_000
"""A longer answer is not graded. A whole core has half as many."""

MAX_BYTES = 4 * (MAX_CHARACTERS + 1)

MAX_ARCHIVE_BYTES = 200_000_000
"""Limit on the answers in one archive, unpacked. An archive with more is not read."""

MAX_INNER_BYTES = 20_000_000
"""The same limit for a nested archive, and also the limit on its packed size."""

MAX_NAME = 1000
"""Characters in one file name. An archive with a longer one counts as damaged."""

GRADESCOPE_METADATA = "submission_metadata.yml"

MAX_METADATA_BYTES = 100_000_000
"""The limit on that file, which has the results of all of the students' attempts."""

IGNORED = ("__MACOSX", "__pycache__", "site-packages", "node_modules")
"""Directories that are not searched, besides hidden ones."""

UTF8_NAME = 0x800
"""Flag of a zip member. Many programs write UTF-8 without it."""

ZIP_CODE_PAGE = "cp437"
"""The encoding in which zipfile reads a name without that flag."""

ZIP_ERRORS = (BadZipFile, zlib.error, EOFError, RuntimeError, ValueError, OSError)

NOT_A_FILE = "no file was handed in, but a link or a device"

TOO_LONG = f"the file has more than {MAX_CHARACTERS} characters"

Parts = tuple[str, ...]


class Upload(NamedTuple):
    """A file or directory. An answer has an ``exercise``, and a ``source`` unless there is a ``problem``."""

    parts: Parts
    is_directory: bool = False
    exercise: int | None = None
    source: str = ""
    problem: str = ""

    @property
    def path(self) -> str:
        """Its path below the directory or archive that is graded."""
        return "/".join(self.parts)


def split_name(name: str) -> tuple[int | None, str]:
    """Return the exercise that a file is named after, and the rest of its name.

    Besides ``ex06_commit.py`` these are accepted: ``EX06-commit (1).py``, ``anna_ex06_commit.py.txt`` and
    ``ex6.py``.
    """
    # One or more extensions, and perhaps the number that a browser or a site gives to a second copy.
    file = re.fullmatch(r"(?P<stem>.+?)(\.py|\.txt)+( ?\(\d+\)|[-.]\d+)?", name, re.I)
    if file is None:
        return None, name
    stem = file["stem"]
    # A Python file may lack the title, if at most a copy's number follows the exercise's.
    or_no_title = r"|(?=( ?\(\d+\)|-\d+)?$)" if ".py" in name.lower() else ""
    for number, lesson in lessons().items():
        _prefix, *title_words = lesson.name.split("_")
        title = r"[\W_]*".join(title_words)
        pattern = rf"(?<![a-z])ex(ercise)?[\W_]?0?{number}([\W_]*{title}{or_no_title})"
        if found := re.search(pattern, stem, re.I):
            return number, f"{stem[: found.start()]} {stem[found.end() :]}".strip(" _-.")
    return None, name


def list_uploads(source: Path) -> list[Upload]:
    """Return the sorted contents of a directory or archive, or a single answer.

    Raises ConfigError if ``source`` is none of these, or cannot be read.
    """
    parts = (_printable(source.name),)
    if source.is_dir():
        uploads = list(_directory(source, ()))
    elif not source.exists():
        raise ConfigError(f"there is no {source}; give a directory, a zip archive or an answer")
    elif not source.is_file():
        raise ConfigError(f"{source} is not a directory or zip archive with submissions")
    elif _is_zip(source.name) or is_zipfile(source):
        uploads = _archive(source, ())
    elif _exercise_of(parts) is not None:
        uploads = [_file(parts, partial(_open_file, source))]
    else:
        raise ConfigError(
            f"{source} is neither a zip archive nor named after an exercise, like ex06_commit.py; "
            "rename it if it is an answer, or unpack it if it is another kind of archive"
        )
    if uploads and not uploads[0].parts:  # an upload without a path is ``source`` itself, with its problem
        raise ConfigError(f"{source}: {uploads[0].problem}")
    return sorted(uploads, key=lambda upload: upload.parts)


def _exercise_of(parts: Parts) -> int | None:
    """Return the exercise that the last part of a path is named after, or None."""
    exercise, _ = split_name(parts[-1])
    return exercise


def _is_ignored(name: str) -> bool:
    return name in IGNORED or (name.startswith(".") and "assignsubmission" not in name)


def _is_zip(name: str) -> bool:
    return name.lower().endswith(".zip")


def _printable(name: str) -> str:
    """Return a file's name as text that reports can hold, also if it is not in the file system's encoding."""
    return decode_name(os.fsencode(name), "cp1252")


def _directory(root: Path, above: Parts) -> Iterator[Upload]:
    """Yield everything below a directory, with the contents of archives. ``above`` starts each path."""
    pending = [(root, above)]
    while pending:
        directory, parent = pending.pop()
        try:
            entries = [entry for entry in os.scandir(directory) if not _is_ignored(entry.name)]
        except OSError as error:
            yield Upload(parent, is_directory=True, problem=f"the directory cannot be read: {error.strerror}")
            continue
        for entry in entries:
            path, parts = Path(entry), (*parent, _printable(entry.name))
            is_top_level = not parent  # there a link is the teacher's own, and is followed
            if entry.is_dir(follow_symlinks=False) or (is_top_level and path.is_dir()):
                yield Upload(parts, is_directory=True)
                pending.append((path, parts))
            elif not entry.is_file(follow_symlinks=False):
                yield Upload(parts, exercise=_exercise_of(parts), problem=NOT_A_FILE)
            elif _is_zip(entry.name):
                yield from _archive(path, parts)
            else:
                yield _file(parts, partial(_open_file, path))


def _open_file(path: Path) -> IO[bytes]:
    return path.open("rb")


def _file(parts: Parts, open_file: Callable[[], IO[bytes]]) -> Upload:
    """Return a file's upload. Only answers and Gradescope's metadata get a source, or the problem with it."""
    upload = Upload(parts, exercise=_exercise_of(parts))
    is_metadata = parts[-1] == GRADESCOPE_METADATA
    if upload.exercise is None and not is_metadata:
        return upload
    limit = MAX_METADATA_BYTES if is_metadata else MAX_BYTES
    try:
        with open_file() as file:
            data = file.read(limit + 1)
    except ZIP_ERRORS as error:
        cause = getattr(error, "strerror", None) or "it is damaged, encrypted or packed with a rare method"
        return upload._replace(problem=f"the file cannot be read: {cause}")
    if len(data) > limit:
        return upload._replace(problem=f"the file has more than {limit} bytes" if is_metadata else TOO_LONG)
    try:
        source = decode(data, upload.path)
    except ValueError as error:
        return upload._replace(problem=str(error))
    if len(source) > MAX_CHARACTERS and not is_metadata:
        return upload._replace(problem=TOO_LONG)
    return upload._replace(source=source)


def _archive(file: Path | BytesIO, above: Parts) -> list[Upload]:
    """Return the archive's members as if it were a directory, or the archive with its problem.

    ``above`` is the archive's own path, which starts each member's; it is empty for the archive being graded.
    A nested archive is passed as bytes, and has a lower limit.
    """
    is_inner = isinstance(file, BytesIO)
    limit = MAX_INNER_BYTES if is_inner else MAX_ARCHIVE_BYTES
    uploads = [Upload(above, is_directory=True)] if above else []
    size = 0
    try:
        with ZipFile(file) as archive:
            for member in archive.infolist():
                found = _member(archive, member, above, is_inner=is_inner)
                uploads += found
                # A file with a problem may have been read up to the limit.
                size += sum(MAX_BYTES if one.problem else len(one.source) for one in found)
                if size > limit:
                    return [Upload(above, problem=f"the archive has more than {limit} bytes of answers")]
    except ZIP_ERRORS as error:
        cause = getattr(error, "strerror", None) or "it is damaged or not a zip archive"
        return [Upload(above, problem=f"the archive cannot be read: {cause}")]
    return uploads


def _name_of(member: ZipInfo) -> str:
    """Return the name of an archive's member. Each can have another encoding."""
    is_from_extra_field = member.filename != member.orig_filename.replace(os.sep, "/")
    if member.flag_bits & UTF8_NAME or is_from_extra_field:
        return member.filename
    return decode_name(member.filename.encode(ZIP_CODE_PAGE), ZIP_CODE_PAGE)


def _member(archive: ZipFile, member: ZipInfo, above: Parts, *, is_inner: bool) -> list[Upload]:
    """Return the upload for a member of an archive: none if it is ignored, and many for a nested archive."""
    name = _name_of(member)
    names = [part for part in re.split(r"[/\\]", name) if part not in ("", ".", "..")]
    parts = (*above, *names)
    if any(len(part) > MAX_NAME for part in names):
        raise BadZipFile
    if not names or any(map(_is_ignored, names)):
        return []
    if name.endswith(("/", "\\")):
        return [Upload(parts, is_directory=True)]
    if stat.S_ISLNK(member.external_attr >> 16):  # the upper half is the Unix mode
        return [Upload(parts, exercise=_exercise_of(parts), problem=NOT_A_FILE)]
    if not _is_zip(name):
        return [_file(parts, partial(_open_member, archive, member))]
    if not is_inner and member.file_size <= MAX_INNER_BYTES:
        with suppress(*ZIP_ERRORS), _open_member(archive, member) as file:
            return _archive(BytesIO(file.read(MAX_INNER_BYTES)), parts)
    return [Upload(parts, problem="the archive is too large, too deeply nested or damaged; unpack it")]


def _open_member(archive: ZipFile, member: ZipInfo) -> IO[bytes]:
    if member.compress_type not in (ZIP_STORED, ZIP_DEFLATED):  # zipfile unpacks others without a limit
        raise BadZipFile
    return archive.open(member)
