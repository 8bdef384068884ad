"""The paths in a data directory, and what the names of its files say about it. This module only reads."""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from copy import copy
from pathlib import Path
from typing import Self

from raftkv.errors import ConfigError, DataDirInUse, DataDirMismatch, StorageError
from raftkv.platform import console, files
from raftkv.server.datadir.ownership import IdentityRecord, read_record
from raftkv.server.storage.segments import DRAFT_SUFFIX, parse_segment_name
from raftkv.server.storage.snapshots import SUFFIX
from raftkv.server.storage.wal import LOCK_NAME

MEMBER = "member"
DRAFT = "member.draft"
OLD_MEMBER_PREFIX = "member.before-"
CERTIFICATES = "fixtures"

BESIDE_ETCD = "raftkv"
IMPORTED = f"{MEMBER}/{BESIDE_ETCD}"
"""The data directory inside one that etcdutl restored; see ``importing.py``."""

IMPORT_RECORD = "import.json"
NEW_RECORD_SUFFIX = ".new"
"""Marks a record that is being written. The clean-up of old snapshots would delete a ``.draft``."""

WAL_OWNER = "owner.json"
"""Records in an imported directory and in ``--wal-dir``; see ``ownership.py``."""

FORCE_GUARD = "ignore-force-new-cluster"
"""Empty file in ``member``. It disables the flag, until a member starts successfully without the flag."""

OPERATOR_SUFFIXES = (
    *(".pem", ".crt", ".key", ".crl", ".csr", "token"),
    *(".env", ".conf", ".yaml", ".yml", ".toml", ".sh", ".service"),
    *(".log", ".out", ".err", ".pid", ".txt", ".md"),
    *("config", "name", "member_id"),  # RKE2's and Bitnami's set-ups keep these beside etcd's data
)
"""Certificates, settings, logs and notes. Such files beside a new member are not another program's data."""

_ETCD_SEGMENT = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")

_ETCD_SNAPSHOT_START = b"\x08"
"""The protobuf tag of the checksum, which is the first field of etcd's snapshot files."""


class DataDir:
    """The paths in one data directory, which need not exist."""

    def __init__(self, path: str) -> None:
        if any(not files.is_left_by_system(name) for name in _names(f"{path}/{IMPORTED}")):
            path = f"{path}/{IMPORTED}"
        self.path = path
        self.draft = f"{path}/{DRAFT}"
        self.member = f"{path}/{MEMBER}"

    @property
    def wal(self) -> str:
        """The WAL's directory, or the link to it."""
        return f"{self.member}/wal"

    @property
    def moving_wal(self) -> str:
        """The WAL while it is moved to ``--wal-dir``; see ``wal_move.py``."""
        return f"{self.wal}.moving"

    @property
    def snap(self) -> str:
        """The directory of the snapshots."""
        return f"{self.member}/snap"

    @property
    def identity(self) -> str:
        """The ``IdentityRecord``. It is among the snapshots, so that it is replaced together with them."""
        return f"{self.snap}/identity.json"

    @property
    def exclusion(self) -> str:
        """The ``ExclusionRecord``."""
        return f"{self.member}/excluded.json"

    @property
    def how_to_readmit(self) -> str:
        """The advice for a member that was refused by mistake."""
        return f"If the refusal was a mistake, remove its cause and delete {self.exclusion}"

    @property
    def old_wal_owner(self) -> str:
        """The file in which release 0.3.0 kept the path of a data directory with ``--wal-dir``."""
        return f"{self.wal}.owner"

    def path_before_upgrade(self) -> str:
        """Return the content of ``old_wal_owner``; "" if there is none."""
        owner = Path(self.old_wal_owner)
        return os.fsdecode(owner.read_bytes()) if owner.is_file() else ""

    def shown(self, wal: str) -> str:
        """Return the path by which the operator knows a WAL's directory: a link's target."""
        return str(Path(wal).resolve()) if Path(wal).is_symlink() else wal

    def has_member(self) -> bool:
        """Return whether the directory holds a member, possibly as a complete draft."""
        return has_segments(self.wal) or has_segments(f"{self.draft}/wal")

    def knows_its_member(self) -> bool:
        """Return whether the directory has a member, or shows that it has one whose WAL is elsewhere."""
        has_record = Path(self.identity).name in _names(self.snap)
        return self.has_member() or has_record or has_segments(self.moving_wal)

    def has_only_a_draft(self) -> bool:
        """Return whether the member is a complete draft that was not renamed yet; see ``drafts.py``."""
        return self.has_member() and not has_segments(self.wal)

    def with_draft_installed(self) -> Self:
        """Return the paths at which to read the member, which are those of the draft if it is only that."""
        directory = copy(self)
        if self.has_only_a_draft():
            directory.member = self.draft
        return directory

    def is_begun(self) -> bool:
        """Return whether a member was ever put into the directory, even if its WAL is elsewhere or lost."""
        return self.has_member() or MEMBER in _names(self.path)

    def has_force_guard(self) -> bool:
        """Return whether the member ignores ``--force-new-cluster``."""
        return FORCE_GUARD in _names(self.member)

    def check_one_member(self, given: str) -> None:
        """Raise DataDirMismatch if this is an import, and the directory ``given`` around it has a WAL too."""
        if self.path != given and has_segments(f"{given}/{MEMBER}/wal"):
            raise DataDirMismatch(
                f"{given} holds two members: one in {MEMBER}/wal and {MEMBER}/snap, and an earlier import of "
                f"etcd's data in {IMPORTED}. Nothing was changed. Move the one that you no longer need out "
                f"of the data directory"
            )

    def check_fit_for_new_member(self) -> None:
        """Raise DataDirMismatch unless a member can be created in the directory, which has no WAL."""
        self.check_not_etcd()
        self.check_no_draft()
        if _names(self.moving_wal):
            raise DataDirMismatch(
                f"{self.path}: the move of the WAL to --wal-dir was interrupted. Start with that flag "
                f"again; or rename {self.moving_wal} to wal"
            )
        record = read_record(IdentityRecord, self.identity)
        if self.has_linked_wal() and (record is not None or self.path_before_upgrade()):
            raise DataDirMismatch(
                f"{self.path} keeps its WAL in {self.shown(self.wal)}, which holds none: mount that "
                f"disk. If the WAL is lost, move the data directory away and replace the member"
            )
        if any(SUFFIX in name for name in _contents(self.snap)):
            raise DataDirMismatch(
                f"{self.member} holds snapshots but no log: a member that forgot its votes and its "
                f"log could lose acknowledged writes. Bring member/wal back; or make a new cluster from the "
                f"newest of the snapshots with raftkv snapshot restore --skip-hash-check"
            )
        if record is not None:
            raise DataDirMismatch(
                f"{self.path} belongs to {record.wal}, but its WAL is missing. Bring {self.wal} back, or "
                f"give --wal-dir its place. If the WAL is lost, move the data directory away and replace "
                f"the member"
            )
        if (foreign := next(self._foreign_entries(), None)) is not None:
            raise DataDirMismatch(
                f"{self.path} holds no raftkv member, but data that is not raftkv's ({foreign}); it was left "
                f"untouched. Give --data-dir a member's data directory, or a new or empty one"
            )

    def check_no_draft(self) -> None:
        """Raise DataDirMismatch if the directory holds a draft."""
        if DRAFT in _names(self.path):
            raise DataDirMismatch(
                f"{self.path} holds an interrupted restore: run raftkv snapshot restore again"
            )

    def has_linked_wal(self) -> bool:
        """Return whether ``member/wal`` is a link."""
        return Path(self.wal).is_symlink()

    @staticmethod
    def holds_etcd(path: str, wal: str = "") -> bool:
        """Return whether etcd wrote the data directory ``path``, or the WAL's directory ``wal``."""
        return "db" in _names(f"{path}/{MEMBER}/snap") or bool(etcd_segments(wal or f"{path}/{MEMBER}/wal"))

    def check_not_restored_over(self) -> None:
        """Raise DataDirMismatch if etcdutl's files were copied over this member. A start would ignore them.

        A database without etcd's snapshot does not count: release 0.3.0 has run on such directories.
        """
        if self.knows_its_member() and "db" in _names(self.snap) and _etcd_snapshots(self.snap):
            raise DataDirMismatch(
                f"{self.path} holds a raftkv member, and also files that etcdutl has restored. Nothing was "
                f"changed. To serve the restore, put it into an empty data directory. "
                f"{advice_to_keep(self.snap, self.wal)}"
            )

    def check_not_etcd(self) -> None:
        """Raise DataDirMismatch if etcd wrote the directory, and has not just left files beside a member."""
        if self.holds_etcd(self.path) and not self.knows_its_member():
            if_restored = (
                "" if etcd_segments(self.wal) else ". If etcdutl restored it with --wal-dir, give that too"
            )
            raise DataDirMismatch(
                f"{self.path} holds etcd's data, which raftkv cannot open; it was left untouched. Back it up "
                f"with etcdctl snapshot save FILE, and run raftkv snapshot restore FILE with a new "
                f"--data-dir. If etcd no longer runs, restore {self.snap}/db with --skip-hash-check"
                f"{if_restored}"
            )

    def _foreign_entries(self) -> Iterator[str]:
        """Yield the entries that neither a fresh volume, the operator nor a failed first start explains."""
        for name in _contents(self.path):
            is_own = name in (MEMBER, CERTIFICATES) or name.startswith(OLD_MEMBER_PREFIX)
            if not is_own and not _is_operator_file(Path(self.path, name)):
                yield name
        for name in _contents(self.member):
            if name not in ("wal", "wal.link", "snap", FORCE_GUARD, Path(self.exclusion).name):
                yield f"{MEMBER}/{name}"
        if name := foreign_wal_entry(self.wal):
            yield f"{MEMBER}/wal/{name}"
        yield from (f"{MEMBER}/snap/{name}" for name in _contents(self.snap))

    def check_vacant(self) -> None:
        """Raise ConfigError unless the directory is missing, a fresh volume, or an interrupted restore."""
        path = Path(self.path)
        found = [path.name] if path.exists() and not path.is_dir() else _contents(self.path)
        if found := [name for name in found if name not in (DRAFT, CERTIFICATES, IMPORT_RECORD)]:
            raise ConfigError(
                f"--data-dir {self.path}: there is something already ({found[0]}); move it away, or restore "
                f"to a new directory"
            )

    def check_replaceable(self, new_link: Path | None) -> None:
        """Raise ConfigError if renaming ``member`` would fail, or would move data off its own volume.

        ``new_link`` is the directory that ``member/wal`` is about to link to.
        """
        for path in map(Path, (self.member, self.wal, self.snap)):
            becomes_link = new_link is not None and path == Path(self.wal)
            if path.is_symlink() or os.path.ismount(path) or becomes_link:
                raise ConfigError(
                    f"--force-new-cluster cannot replace {path}, which is a mount point or a link to "
                    f"--wal-dir: use raftkv snapshot save FILE --data-dir {self.path}, then raftkv snapshot "
                    f"restore"
                )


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


def foreign_wal_entry(wal: str) -> str:
    """Return a name in the directory for a new WAL that no earlier start explains; "" if there is none."""
    foreign = (name for name in _contents(wal) if name not in (LOCK_NAME, WAL_OWNER))
    return next((name for name in foreign if not name.endswith((DRAFT_SUFFIX, NEW_RECORD_SUFFIX))), "")


def has_segments(wal: str | Path) -> bool:
    """Return whether a directory holds a WAL."""
    return any(parse_segment_name(name) is not None for name in _names(str(wal)))


def etcd_segments(wal: str | Path) -> list[str]:
    """Return the paths of etcd's segments in a directory, which may also hold raftkv's."""
    return [f"{wal}/{name}" for name in _names(str(wal)) if _ETCD_SEGMENT.fullmatch(name)]


def advice_to_keep(snap: str, *wals: str) -> str:
    """Return the advice to delete etcd's files from these directories.

    It names each file, because a WAL of raftkv can be in any of the directories, or below them.
    """
    database = [f"{snap}/db"] if "db" in _names(snap) else []
    paths = [*database, *_etcd_snapshots(snap), *(path for wal in wals for path in etcd_segments(wal))]
    return f"To keep raftkv's data, delete {console.join(paths)}"


def _etcd_snapshots(snap: str) -> list[str]:
    paths = [f"{snap}/{name}" for name in _names(snap) if name.endswith(SUFFIX)]
    return [path for path in paths if _is_etcd_snapshot(path)]


def _names(directory: str) -> list[str]:
    """Return the sorted names in a directory; none if it does not exist. Raises StorageError."""
    try:
        return sorted(path.name for path in Path(directory).iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise StorageError(f"{directory}: list failed: {error.strerror or error}") from error


def _contents(directory: str) -> list[str]:
    """Return the names in a directory, except for empty directories and what the system has left there."""
    return [
        name
        for name in _names(directory)
        if not (files.is_left_by_system(name) or _is_empty_directory(Path(directory, name)))
    ]


def _is_etcd_snapshot(path: str) -> bool:
    """Tell etcd's snapshot files from raftkv's, which have the same kind of name."""
    with suppress(OSError), Path(path).open("rb") as file:
        return file.read(len(_ETCD_SNAPSHOT_START)) == _ETCD_SNAPSHOT_START
    return False


def _is_empty_directory(path: Path) -> bool:
    return path.is_dir() and not _names(str(path))


def _is_operator_file(path: Path) -> bool:
    """Return whether ``path`` has one of ``OPERATOR_SUFFIXES``, or is a directory of such files only."""
    if path.is_dir():
        return all(name.endswith(OPERATOR_SUFFIXES) for name in _contents(str(path)))
    return path.name.endswith(OPERATOR_SUFFIXES)
