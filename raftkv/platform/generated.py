"""The record of the files that raftkv has generated: reports, sites, certificates, keys and the kubeconfig.

Neither a name nor a content makes a file raftkv's. A file is replaced or deleted only if a record has its
checksum. The record is a comment at the end of one of the files, if that is HTML or Markdown, and otherwise a
file of its own beside them.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from raftkv.errors import ConfigError
from raftkv.platform.files import write_atomically

RECORD_FILE = "raftkv-checksums.txt"
"""The record of files that have no page."""

MAX_NAMED_FILES = 3
"""How many of a user's files a refusal names."""

_HEADING = "<!-- raftkv replaces these files only while they have these checksums:"
_RECORD = re.compile(rf"\n{_HEADING}\n((?:\w+ .+\n)+)-->\n?".encode())
_ITSELF = "(this file)"


class GeneratedFiles:
    """The files of a directory that the record in ``page`` lists, by their relative paths.

    Every method can raise OSError.
    """

    def __init__(self, directory: Path, page: str = RECORD_FILE) -> None:
        self.directory = directory
        self._page = page
        self._checksums = _read_record(directory / page)

    @property
    def recorded(self) -> set[str]:
        """The names in the record. The files may have been changed or deleted since."""
        return set(self._checksums)

    def is_users(self, name: str) -> bool:
        """Return whether something other than what raftkv wrote is at ``name``."""
        path = self.directory / name
        if path.is_symlink():
            return True
        if not path.is_file():
            return any(path.iterdir()) if path.is_dir() else path.exists()
        data = _without_record(path.read_bytes())
        return bool(data) and _checksum(data) not in self._checksums.get(name, ())

    def check_writable(self, names: Iterable[str]) -> None:
        """Raise ConfigError if writing these files, or the record, would replace something of the user's."""
        if users := [self.directory / name for name in sorted({*names, self._page}) if self.is_users(name)]:
            raise ConfigError(_refusal(users))

    def write(self, contents: Mapping[str, bytes], private: Collection[str] = ()) -> None:
        """Write and record these files, or raise ConfigError and change nothing.

        Only the owner can read those in ``private``. Wherever this is interrupted, each file is whole, and
        the record has its checksum.
        """
        self.check_writable(contents)
        page = contents[self._page] if self._page in contents else self._page_without_record()
        new = {name: {_checksum(data)} for name, data in {**contents, self._page: page}.items()}
        old_and_new = {name: checksums | self._checksums.get(name, set()) for name, checksums in new.items()}
        if contents.keys() - {self._page}:
            self._write_record(page, self._checksums | old_and_new)
        for name, data in contents.items():
            if name != self._page:
                self._write_file(name, data, is_private=name in private)
        self._write_record(page, self._checksums | new)

    def remove(self, names: Iterable[str]) -> None:
        """Delete those of these files that are raftkv's, and the record along with the last one."""
        for name in self.recorded.intersection(names) - {self._page}:
            if not self.is_users(name):
                (self.directory / name).unlink(missing_ok=True)
            del self._checksums[name]
        if self._checksums and not self.is_users(self._page):
            if self.recorded == {RECORD_FILE}:
                (self.directory / RECORD_FILE).unlink()
                self._checksums = {}
            else:
                self._write_record(self._page_without_record(), self._checksums)

    def _page_without_record(self) -> bytes:
        path = self.directory / self._page
        return _without_record(path.read_bytes()) if path.is_file() else b""

    def _write_record(self, page: bytes, checksums: dict[str, set[str]]) -> None:
        rows = (
            f"{checksum} {_ITSELF if name == self._page else name}"
            for name in sorted(checksums)
            for checksum in sorted(checksums[name])
        )
        self._write_file(self._page, page + "\n".join(["", _HEADING, *rows, "-->", ""]).encode())
        self._checksums = checksums

    def _write_file(self, name: str, data: bytes, *, is_private: bool = False) -> None:
        """Replace a file. Nobody gains access to it."""
        path = self.directory / name
        mode = 0o600 if is_private else 0o666
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(path, data, mode & path.stat().st_mode if path.exists() else mode)


def _read_record(page: Path) -> dict[str, set[str]]:
    """Return the checksums by name. After an interrupted write, a file has two."""
    found = _RECORD.findall(_with_plain_line_ends(page.read_bytes())) if page.is_file() else []
    checksums: dict[str, set[str]] = {}
    for row in found[-1].decode(errors="replace").splitlines() if found else ():
        checksum, _, name = row.partition(" ")
        if _is_below(name):
            checksums.setdefault(page.name if name == _ITSELF else name, set()).add(checksum)
    return checksums


def _is_below(name: str) -> bool:
    """Return whether a path stays in its directory. A page may have come from someone else."""
    return not Path(name).anchor and ".." not in Path(name).parts


def _checksum(data: bytes) -> str:
    return hashlib.sha256(_with_plain_line_ends(data)).hexdigest()[:16]


def _without_record(data: bytes) -> bytes:
    return _RECORD.sub(b"", _with_plain_line_ends(data))


def _with_plain_line_ends(data: bytes) -> bytes:
    """Undo what git on Windows does to a file, which is no change by the user."""
    return re.sub(rb"\r+\n", b"\n", data)


def _refusal(paths: list[Path]) -> str:
    named = ", ".join(map(str, paths[:MAX_NAMED_FILES]))
    if len(paths) > MAX_NAMED_FILES:
        named += f" and {len(paths) - MAX_NAMED_FILES} more"
    return (
        f"nothing was written, because that would replace {named}\n"
        f"raftkv replaces only what it has recorded as its own, and nobody has changed; "
        f"move {'it' if len(paths) == 1 else 'them'} away, and run the command again"
    )
