"""The state of a data directory. Entries that belong neither to raftkv nor to etcd play no part in it."""

from enum import Enum, auto
from typing import NamedTuple

from raftkv.server.datadir import earlier_releases
from raftkv.server.datadir.etcd_files import EtcdFiles
from raftkv.server.datadir.layout import (
    DataDir,
    exists,
    has_segments,
    names_in,
    resolved,
    snapshots_that_start_with,
)
from raftkv.server.storage.snapshot_format import MAGIC
from raftkv.server.storage.snapshots import SUFFIX


class State(Enum):
    """The state of a data directory. ``planning.plan_start`` says what a start does in each."""

    EMPTY = auto()
    """Nothing of a member, neither of raftkv nor of etcd."""

    MEMBER = auto()
    """A member of raftkv. Its WAL may be in another place, or lost."""

    DRAFT = auto()
    """A complete member in ``member.draft``, which a crash has kept from being renamed to ``member``."""

    INTERRUPTED_RESTORE = auto()
    """An incomplete ``member.draft``, and no member."""

    RESTORED_BY_ETCDUTL = auto()
    """The files of ``etcdutl snapshot restore``. etcd has not run on them."""

    UNFINISHED_IMPORT = auto()
    """A member in ``member/raftkv``, whose files have yet to take the place of etcd's."""

    ETCD = auto()
    """Other files of etcd: it has run on them, or some are missing."""

    MEMBER_AND_RESTORE = auto()
    """A member of raftkv, over whose files a restore of etcd was copied."""


class Survey(NamedTuple):
    """The result of ``survey``.

    ``current`` has the paths at which the member's files are now. ``wal_dir`` is the directory that the flag
    of that name gives for the WAL, or "" for ``member/wal`` itself.
    """

    state: State
    current: DataDir
    wal_dir: str


def survey(directory: DataDir, wal_dir_flag: str = "") -> Survey:
    """Read a data directory and return its state. Raises StorageError."""
    etcd = EtcdFiles(directory, wal_dir_flag)
    wal_dir = _wal_dir(directory, wal_dir_flag)

    if imported := _unfinished_import(directory):
        return Survey(State.UNFINISHED_IMPORT, imported, wal_dir)
    if draft := complete_draft(directory):
        return Survey(State.DRAFT, draft, wal_dir)

    if _shows_a_member(directory):
        state = State.MEMBER_AND_RESTORE if etcd.holds_a_restore() else State.MEMBER
    elif etcd.exist():
        state = State.RESTORED_BY_ETCDUTL if etcd.restored_cluster() else State.ETCD
    elif exists(directory.draft):
        state = State.INTERRUPTED_RESTORE
    elif _hints_at_a_member(directory, wal_dir):
        state = State.MEMBER
    else:
        state = State.EMPTY
    return Survey(state, directory, wal_dir)


def _shows_a_member(directory: DataDir) -> bool:
    """Return whether there is any file that only a member with a WAL leaves."""
    return (
        has_segments(directory.wal)
        or has_segments(directory.moving_wal)
        or exists(directory.identity)
        or exists(earlier_releases.wal_owner_file(directory))
        or bool(snapshots_that_start_with(MAGIC, directory.snap))
    )


def _hints_at_a_member(directory: DataDir, wal_dir: str) -> bool:
    """Recognize a member without a record by a damaged snapshot, or by a WAL that was moved out of it."""
    has_snapshot = any(SUFFIX in name for name in names_in(directory.snap))
    return has_snapshot or (exists(directory.member) and bool(wal_dir) and has_segments(wal_dir))


def complete_draft(directory: DataDir) -> DataDir | None:
    """Return the paths of a draft that is to become the member; see ``drafts.py``."""
    draft = DataDir(directory.path, member=directory.draft)
    return draft if has_segments(draft.wal) and not has_segments(directory.wal) else None


def _unfinished_import(directory: DataDir) -> DataDir | None:
    """Return the paths of a member in ``member/raftkv``."""
    imported = directory.of_import
    if draft := complete_draft(imported):
        return draft
    if not {"snap", "wal", "wal.moving"} & set(names_in(imported.member)):
        return None
    if not exists(imported.snap) and snapshots_that_start_with(MAGIC, directory.snap):
        return DataDir(imported.path, snap=directory.snap)  # the snapshots are in their place already
    return imported


def _wal_dir(directory: DataDir, flag: str) -> str:
    if not flag or resolved(flag) == resolved(directory.member) / "wal":
        return ""
    return earlier_releases.wal_dir_within(directory, flag)
