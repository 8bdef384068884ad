"""Recognizing and reading etcd's files in a data directory. ``importing.py`` imports them."""

import re
from contextlib import suppress
from functools import cached_property
from hashlib import sha256
from pathlib import Path

from raftkv.errors import DataDirMismatch, FormatTooNew, RaftKvError
from raftkv.platform import console
from raftkv.server.datadir import earlier_releases
from raftkv.server.datadir.bootstrap import NewCluster
from raftkv.server.datadir.layout import (
    IMPORT,
    OLD_MEMBER_PREFIX,
    DataDir,
    exists,
    has_segments,
    is_link,
    names_in,
    resolved,
    shown,
    snapshots_that_start_with,
)
from raftkv.server.etcd_format.restored import RestoredCluster, read_restored
from raftkv.server.state.machine import Machine
from raftkv.server.storage.records import Metadata
lazy from raftkv.server.etcd_format.bolt import BoltReader
lazy from raftkv.server.etcd_format.reader import EtcdReader

DATABASE_IS_ASIDE = "database-is-aside"
"""Empty file in ``member/raftkv`` of an import that cannot be finished. A database is a new restore then."""

_SEGMENT = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.wal")

_SNAPSHOT_START = b"\x08"
"""The protobuf tag of the checksum, which is the first field of etcd's snapshot files."""


class EtcdFiles:
    """The places of etcd's files for one data directory and one value of ``--wal-dir``."""

    def __init__(self, directory: DataDir, wal_dir_flag: str) -> None:
        self._directory = directory
        self._wal_dir_flag = wal_dir_flag
        self.database = Path(directory.snap, "db")

    def exist(self) -> bool:
        """Return whether the data directory has a database or a WAL of etcd."""
        return exists(self.database) or bool(etcd_segments(self._directory.wal))

    def holds_a_restore(self) -> bool:
        """Return whether there is a restore that someone may expect to be served."""
        is_complete = exists(self.database) and bool(_etcd_snapshots(self._directory.snap))
        return is_complete or self._has_keys

    @cached_property
    def _has_keys(self) -> bool:
        """Whether the database may have keys. etcd and its tools leave an empty one among raftkv's files."""
        if not self.database.is_file():
            return False
        try:
            return self._load().store.live_keys > 0
        except FormatTooNew:
            return True
        except RaftKvError:  # it is no database
            return False
        except OSError:  # it may be one, which root has copied there
            return self.database.stat().st_size > 0

    def segments(self) -> list[str]:
        """Return the paths of the segments that belong to the database."""
        places = [self._directory.wal, self._wal_dir_flag]
        link = self._directory.of_import.wal
        if not self._wal_dir_flag and is_link(link):  # it leads to where the flag led
            target = resolved(link)
            places.append(str(target.parent if target.name == IMPORT else target))
        return next((found for place in places if place and (found := etcd_segments(place))), [])

    def restored_cluster(self) -> RestoredCluster | None:
        """Describe the cluster that etcdutl has restored; None if etcd has run, or a file is missing."""
        return read_restored(self.segments()) if exists(self.database) else None

    def read_new_cluster(self) -> NewCluster:
        """Load what etcdutl has restored. Raises the errors of ``EtcdReader``."""
        restored = self.restored_cluster()
        assert restored is not None, "the survey has found a restore"
        machine = self._load()
        own = next(member for member in restored.members if member.id == restored.member_id)
        # As after raftkv's own restore, only members with the same data and peers share a cluster id.
        origin = machine.digest() + repr(sorted(restored.members)).encode()
        derived_id = int.from_bytes(sha256(origin).digest()[:8], "big")
        return NewCluster(machine, restored.members, Metadata(derived_id, own.id, own.name), index=1, term=1)

    def check_around_import(self, own_wal: str) -> None:
        """Raise DataDirMismatch if the files around an unfinished import have data that it lacks.

        An import of release 0.3.0 or 0.4.0 may have run beside them for long. ``own_wal`` has its WAL.
        """
        path, imported = self._directory.path, self._directory.of_import
        if has_segments(self._directory.wal) and resolved(self._directory.wal) != resolved(own_wal):
            raise DataDirMismatch(
                f"{path} holds two members: one in member/wal and member/snap, and an earlier import of "
                f"etcd's data in member/{IMPORT}. Move the one that you no longer need out of the directory"
            )
        if not exists(self.database):
            return
        if self.segments() and not self.restored_cluster():
            raise DataDirMismatch(
                f"etcd has run in {path} since raftkv imported its data into {imported.path}, so each may "
                f"have writes that the other lacks. To keep etcd's data, save a backup with etcdctl and "
                f"restore it into a new directory. {self._advice_to_keep(own_wal)}"
            )
        was_set_aside = exists(f"{imported.path}/{DATABASE_IS_ASIDE}")
        was_replaced_by_snapshots = exists(imported.wal) and not exists(imported.snap)
        was_deleted_with_record = earlier_releases.was_restored_since_import(self._directory)
        # In each of these cases the imported database has left its path.
        is_another_database = was_set_aside or was_replaced_by_snapshots or was_deleted_with_record
        if is_another_database and self._has_keys:
            raise self._restored_again(own_wal)

    def check_imported_as(self, metadata: Metadata, own_wal: str) -> None:
        """Raise DataDirMismatch if the import of this database would belong to another cluster."""
        has_old_member = any(
            name.startswith(OLD_MEMBER_PREFIX) for name in names_in(self._directory.of_import.path)
        )
        if has_old_member or earlier_releases.has_forced_cluster_id(metadata) or not self.restored_cluster():
            return  # its cluster id says nothing
        with suppress(OSError):  # a tool that ran as root has made it unreadable
            if self._has_keys and self.read_new_cluster().metadata.cluster_id != metadata.cluster_id:
                raise self._restored_again(own_wal)

    def cannot_open(self) -> DataDirMismatch:
        """Return the refusal for ``State.ETCD``."""
        if_restored = "" if self.segments() else "Give --wal-dir, if etcdutl restored it with that flag. "
        return DataDirMismatch(
            f"{self._directory.path} holds etcd's data, which raftkv cannot open. {if_restored}To migrate "
            f"it, save a backup with etcdctl, and run raftkv snapshot restore FILE with a new --data-dir. If "
            f"etcd no longer runs, restore {self.database} with --skip-hash-check"
        )

    def copied_over_member(self, *, is_overwritten: bool) -> DataDirMismatch:
        """Return the refusal for ``State.MEMBER_AND_RESTORE``. Only an intact member can be kept."""
        lost = "The member's snapshot is overwritten or damaged, so its data cannot be kept"
        return DataDirMismatch(
            f"{self._directory.path} holds a raftkv member, and also a database of etcd that has data or "
            f"cannot be read. To serve the new restore, if it is one, restore its backup into an empty data "
            f"directory. {lost if is_overwritten else self._advice_to_keep()}"
        )

    def _restored_again(self, own_wal: str) -> DataDirMismatch:
        imported = self._directory.of_import.path
        is_inside = resolved(own_wal).is_relative_to(resolved(imported))
        wal = "" if is_inside else f", and raftkv's files in {shown(own_wal)},"
        return DataDirMismatch(
            f"etcdutl has restored into {self._directory.path} again, but {imported} still holds an earlier "
            f"import, with all writes since. To serve the new restore, move {imported}{wal} away. "
            f"{self._advice_to_keep(own_wal)}"
        )

    def _advice_to_keep(self, *other_wals: str) -> str:
        """Name each file, because raftkv's are in the same directories."""
        paths = [str(self.database), *_etcd_snapshots(self._directory.snap)]
        for wal in (self._directory.wal, *other_wals):
            paths += etcd_segments(wal)
        return f"To keep raftkv's data, delete {console.join(paths)}"

    def _load(self) -> Machine:
        name = str(self.database)
        with self.database.open("rb") as file:
            return EtcdReader(BoltReader(file, self.database.stat().st_size, name), name).load()


def etcd_segments(wal: str | Path) -> list[str]:
    """Return the paths of etcd's segments in a directory, which may also hold raftkv's."""
    return [f"{wal}/{name}" for name in names_in(wal) if _SEGMENT.fullmatch(name)]


def _etcd_snapshots(snap: str) -> list[str]:
    return snapshots_that_start_with(_SNAPSHOT_START, snap)
