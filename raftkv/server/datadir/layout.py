"""Layout of a data directory, and atomic replacement of the member in it.

``snapshot restore`` and ``--force-new-cluster`` build a new member in ``member.draft`` and rename that to
``member``. The draft's WAL is created last and atomically, so a draft is complete if and only if it has one.
After a crash, the next start therefore finds one of three states:

- ``member`` has a WAL: it is used, and a draft is deleted.
- Only the draft has a WAL: the rename is finished.
- Neither has: a restore was interrupted. The member refuses to start, because it would start empty.
"""

import os
import re
import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

from raftkv.errors import ConfigError, DataDirInUse, DataDirMismatch, StorageError
from raftkv.platform import files
from raftkv.server.storage.disk import Disk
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

MOVING_WAL = "wal.moving"
"""The WAL in ``member`` while it is moved to ``--wal-dir``; see ``wal_dir.py``."""

FORCE_GUARD = "ignore-force-new-cluster"
"""Empty file in ``member``. It disables the flag, until a member starts successfully without the flag."""

VOLUME_ENTRIES = frozenset({"lost+found", "System Volume Information", "$RECYCLE.BIN", "#recycle", "@eaDir"})
"""Entries that a file system or a storage appliance puts on a fresh volume, besides hidden ones."""

OPERATOR_SUFFIXES = (
    *(".pem", ".crt", ".key", ".crl", ".csr", "token"),
    *(".env", ".conf", ".yaml", ".yml", ".toml", ".sh", ".service"),
    *(".log", ".out", ".err", ".pid", ".txt", ".md"),
    *("config", "name", "member_id"),  # RKE2's and Bitnami's set-ups keep these beside etcd's data
)
"""Certificates, settings, logs and notes. Such files beside a new member are not another program's data."""

_ETCD_SEGMENT = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")


class DataDir:
    """The paths in one data directory, which need not exist."""

    def __init__(self, path: str) -> None:
        if any(_names(f"{path}/{IMPORTED}")):
            path = f"{path}/{IMPORTED}"
        self.path = path
        self.member = f"{path}/{MEMBER}"
        self.wal = f"{self.member}/wal"
        self.wal_owner = f"{self.wal}.owner"
        self.snap = f"{self.member}/snap"
        self.draft = f"{path}/{DRAFT}"

    def has_member(self) -> bool:
        """Return whether the directory holds a member, possibly as a complete draft."""
        return _has_wal(self.member) or _has_wal(self.draft)

    def is_begun(self) -> bool:
        """Return whether a member was ever put into the directory, even if its WAL is elsewhere or lost."""
        return self.has_member() or MEMBER in _names(self.path)

    def check_startable(self) -> None:
        """Raise DataDirMismatch unless the directory holds a member or is fit for a new one. Only reads."""
        if self.has_member():
            return
        self.check_not_etcd()
        self.check_no_draft()
        if MOVING_WAL in _names(self.member):
            raise DataDirMismatch(
                f"{self.path}: the move of the WAL to --wal-dir was interrupted. Start with that flag "
                f"again; or rename {self.member}/{MOVING_WAL} to wal"
            )
        if Path(self.wal_owner).exists():
            raise DataDirMismatch(
                f"{self.path} keeps its WAL in {Path(self.wal).resolve()}, which holds none: mount that "
                f"disk. If the WAL is lost, move the data directory away and replace the member"
            )
        if any(SUFFIX in name for name in _names(self.snap)):
            raise DataDirMismatch(
                f"{self.member} holds snapshots but no log: a member that forgot its votes and its "
                f"log could lose acknowledged writes. Bring member/wal back; or make a new cluster from the "
                f"newest of the snapshots with raftkv snapshot restore --skip-hash-check"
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

    def check_owns_wal(self) -> None:
        """Raise DataDirMismatch if the directory was copied or moved without its WAL in ``--wal-dir``."""
        owner = Path(self.wal_owner)
        if (
            self.has_linked_wal()
            and owner.exists()
            and owner.read_bytes() != bytes(Path(self.path).resolve())
        ):
            raise DataDirMismatch(
                f"{self.path} was copied or moved, but its WAL in {Path(self.wal).resolve()} was not. Give "
                f"--wal-dir that directory after a move, or a copy of it"
            )

    @staticmethod
    def holds_etcd(path: str, wal: str = "") -> bool:
        """Return whether etcd wrote the data directory ``path``, or the WAL's directory ``wal``."""
        segments = _names(wal or f"{path}/{MEMBER}/wal")
        return "db" in _names(f"{path}/{MEMBER}/snap") or any(map(_ETCD_SEGMENT.fullmatch, segments))

    def check_not_etcd(self) -> None:
        """Raise DataDirMismatch if etcd wrote the directory."""
        if self.holds_etcd(self.path):
            raise DataDirMismatch(
                f"{self.path} holds etcd's data, which raftkv cannot open; it was left untouched. Back it up "
                f"with etcdctl snapshot save FILE, and run raftkv snapshot restore FILE with a new "
                f"--data-dir. If etcd no longer runs, restore {self.snap}/db with --skip-hash-check"
            )

    def _foreign_entries(self) -> Iterator[str]:
        """Yield the entries that neither a fresh volume, the operator nor a failed first start explains."""
        for name in _contents(self.path):
            is_own = name in (MEMBER, CERTIFICATES) or name.startswith(OLD_MEMBER_PREFIX)
            if not is_own and not _is_operator_file(Path(self.path, name)):
                yield name
        for name in _contents(self.member):
            if name not in ("wal", "snap", FORCE_GUARD):
                yield f"{MEMBER}/{name}"
        for name in _contents(self.wal):
            if name != LOCK_NAME and not name.endswith(DRAFT_SUFFIX):
                yield f"{MEMBER}/wal/{name}"
        yield from (f"{MEMBER}/snap/{name}" for name in _contents(self.snap))

    def check_vacant(self) -> None:
        """Raise ConfigError unless the directory is missing, a fresh volume, or an interrupted restore."""
        path = Path(self.path)
        found = [path.name] if path.exists() and not path.is_dir() else _contents(self.path)
        if found := [name for name in found if name not in (DRAFT, CERTIFICATES)]:
            raise ConfigError(
                f"--data-dir {self.path}: there is something already ({found[0]}); move it away, or restore "
                f"to a new directory"
            )

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from opening or replacing the member. Raises DataDirInUse.

        The WAL's lock is not enough for that, because it moves when the member is renamed.
        """
        if not Path(self.path).is_dir():
            yield
            return
        # Where a directory cannot be locked, the WAL's lock still excludes a running member.
        with files.try_lock_directory(self.path) as is_locked:
            if not is_locked:
                raise DataDirInUse(f"{self.path}: another process is starting or restoring in it")
            yield

    @asynccontextmanager
    async def restoring(self, disk: Disk) -> AsyncIterator[None]:
        """Create and lock the directory for a restore; leave nothing behind if the restore fails."""
        self.check_vacant()
        existed = os.access(self.path, os.F_OK)
        await disk.make_directories(self.path)
        with self.locked():
            self.check_vacant()
            self.discard_draft()
            try:
                yield
            except BaseException:
                with suppress(OSError):
                    self.discard_draft()
                    if not existed:
                        os.rmdir(self.path)  # noqa: PTH106 - pathlib is not allowed in a coroutine
                raise

    async def settle_draft(self, disk: Disk) -> None:
        """Finish or undo an interrupted replacement of the member. The directory must be locked."""
        if _has_wal(self.member):
            self.discard_draft()
        elif _has_wal(self.draft):
            await self.install_draft(disk)

    def discard_draft(self) -> None:
        """Delete the draft, its WAL first, so that a half-deleted draft does not pass for a complete one."""
        for path in (f"{self.draft}/wal", self.draft):
            with suppress(FileNotFoundError):
                shutil.rmtree(path)

    async def install_draft(self, disk: Disk) -> None:
        """Make the complete draft the directory's member, durably."""
        await disk.rename(self.draft, self.member)
        await disk.sync_directory(self.path)

    def remove_force_guard(self) -> None:
        """Let ``--force-new-cluster`` act again. If this fails, the flag stays ignored, which is safe."""
        with suppress(OSError):
            Path(self.member, FORCE_GUARD).unlink()

    def check_replaceable(self) -> None:
        """Raise ConfigError if renaming ``member`` would fail, or would move data off its own volume."""
        for path in map(Path, (self.member, self.wal, self.snap)):
            if path.is_symlink() or os.path.ismount(path):
                raise ConfigError(
                    f"--force-new-cluster cannot replace {path}, which is a mount point or a link: use "
                    f"raftkv snapshot save FILE --data-dir {self.path}, then raftkv snapshot restore"
                )


async def create_force_guard(disk: Disk, member: str) -> None:
    """Create the ``FORCE_GUARD`` file in a member's directory, durably."""
    await disk.make_directories(member)
    file = await disk.create(f"{member}/{FORCE_GUARD}")
    try:
        await file.sync()
    finally:
        await file.close()
    await disk.sync_directory(member)


def has_segments(wal: str | Path) -> bool:
    """Return whether a directory holds a WAL."""
    return any(parse_segment_name(name) is not None for name in _names(str(wal)))


def _has_wal(member: str) -> bool:
    return has_segments(f"{member}/wal")


def _names(directory: str) -> list[str]:
    """Return the sorted names in a directory; none if it does not exist. Raises StorageError."""
    try:
        return sorted(path.name for path in Path(directory).iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return []
    except OSError as error:
        raise StorageError(f"{directory}: list failed: {error.strerror or error}") from error


def _contents(directory: str) -> list[str]:
    """Return the names in a directory, except for empty directories and what a fresh volume comes with."""
    return [
        name
        for name in _names(directory)
        if not (name.startswith(".") or name in VOLUME_ENTRIES or _is_empty_directory(Path(directory, name)))
    ]


def _is_empty_directory(path: Path) -> bool:
    return path.is_dir() and not _names(str(path))


def _is_operator_file(path: Path) -> bool:
    """Return whether ``path`` has one of ``OPERATOR_SUFFIXES``, or is a directory of such files only."""
    if path.is_dir():
        return all(name.endswith(OPERATOR_SUFFIXES) for name in _contents(str(path)))
    return path.name.endswith(OPERATOR_SUFFIXES)
