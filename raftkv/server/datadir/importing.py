"""Starting on a directory that ``etcdutl snapshot restore`` wrote. This module only reads.

The first start restores etcd's database into ``member/raftkv``, which from then on is the data directory.
etcd's files are never changed. If etcdutl was given ``--wal-dir``, raftkv's WAL likewise goes into a
subdirectory of that.

The import and etcd's files name each other: each side has an ``ImportRecord`` with the database's SHA-256.
A restore of another backup changes that hash. A restore of the same backup deletes the record beside the
database, or else it changes only the database's modification time. The record's file is given that time too,
because a copy of the whole directory changes both times or neither.
"""

from hashlib import file_digest, sha256
from pathlib import Path

from raftkv.errors import DataDirMismatch
from raftkv.server.datadir.bootstrap import NewCluster
from raftkv.server.datadir.layout import (
    IMPORT_RECORD,
    IMPORTED,
    MEMBER,
    OLD_MEMBER_PREFIX,
    DataDir,
    advice_to_keep,
    etcd_segments,
    has_segments,
)
from raftkv.server.datadir.ownership import ImportRecord, WalIdentity, read_record
from raftkv.server.etcd_format.bolt import BoltReader
from raftkv.server.etcd_format.reader import EtcdReader
from raftkv.server.etcd_format.restored import RestoredCluster, read_restored
from raftkv.server.state.machine import Machine
from raftkv.server.storage.records import Metadata


class EtcdFiles:
    """etcd's files in the data directory ``path``, and the place of their import."""

    def __init__(self, path: str, wal_dir: str) -> None:
        self.path = path
        self.imported = DataDir(f"{path}/{IMPORTED}")
        self._database = Path(path, MEMBER, "snap", "db")
        self._wal = Path(path, MEMBER, "wal")
        if not _is_etcd_wal(self._wal):  # without the flag, the link to raftkv's WAL leads to etcd's
            self._wal = Path(wal_dir) if wal_dir else Path(self.imported.wal).resolve().parent

    @property
    def record_paths(self) -> tuple[str, str]:
        """The record beside etcd's database and that of the import, which is written second."""
        return f"{self._database.parent}/raftkv-import.json", f"{self.imported.path}/{IMPORT_RECORD}"

    def read_new_cluster(self) -> NewCluster | None:
        """Load what etcdutl restored; None if etcd has run on it. Raises the errors of ``EtcdReader``."""
        restored = read_restored(self._wal)
        if restored is None:
            return None
        machine = self._load()
        own = next(member for member in restored.members if member.id == restored.member_id)
        metadata = Metadata(_cluster_id(machine, restored), own.id, own.name)
        return NewCluster(machine, restored.members, metadata, index=1, term=1)

    def describe_database(self, known: ImportRecord | None = None) -> ImportRecord:
        """Return the record for the database as it is now. ``known`` can save hashing it."""
        status = self._database.stat()
        if known is not None and (known.size, known.modified_ns) == (status.st_size, status.st_mtime_ns):
            return known
        with self._database.open("rb") as file:
            return ImportRecord(file_digest(file, "sha256").hexdigest(), status.st_size, status.st_mtime_ns)

    def check_unchanged(self, identity: WalIdentity, own_wal: str) -> ImportRecord | None:
        """Raise DataDirMismatch unless these are the files from which the member ``identity`` was imported.

        ``own_wal`` is the directory of that member's WAL.
        Returns the record to write, or None if the stored ones are up to date.
        """
        restored = read_restored(self._wal)
        if restored is None and _is_etcd_wal(self._wal):
            raise DataDirMismatch(
                f"etcd has run in {self.path} since raftkv imported its data into {self.imported.path}, so "
                f"each may have writes that the other lacks. To keep etcd's data, save a backup with etcdctl "
                f"and restore it into a new directory. {self._advice_to_keep(own_wal)}"
            )
        if not self._database.exists():
            return None
        beside_database, of_import = (read_record(ImportRecord, path) for path in self.record_paths)
        found = self.describe_database(of_import)
        if of_import is None:
            is_same = restored is None or self._has_cluster_id_of(restored, identity)
        else:
            is_same = found.sha256 == of_import.sha256 and not self._is_rewritten(beside_database, found)
        if not is_same and of_import is not None and found.sha256 == of_import.sha256:
            raise DataDirMismatch(
                f"either etcdutl has restored into {self.path} again from the same backup, or "
                f"{self._database} was touched or copied. {self.imported.path} holds {identity}, with all "
                f"writes since the import. Nothing was changed. To serve the new restore, move "
                f"{self._import_directories(own_wal)} out of the data directory. "
                f"{self._advice_to_keep(own_wal)}"
            )
        if not is_same:
            source = "another restore" if of_import is None else f"the database {of_import.sha256[:16]}"
            raise DataDirMismatch(
                f"etcdutl has restored into {self.path} again (database {found.sha256[:16]}), but "
                f"{self.imported.path} still holds {identity}, which was imported from {source}. Nothing was "
                f"changed. To serve the new restore, move {self._import_directories(own_wal)} out of the "
                f"data directory. {self._advice_to_keep(own_wal)}"
            )
        return None if found == of_import else found

    def _is_rewritten(self, beside_database: ImportRecord | None, found: ImportRecord) -> bool:
        """Return whether the database was written again, and not just copied along with its record."""
        if beside_database is None:
            return True
        record_path, _ = self.record_paths
        is_record_untouched = Path(record_path).stat().st_mtime_ns == beside_database.modified_ns
        return is_record_untouched and found.modified_ns != beside_database.modified_ns

    def _has_cluster_id_of(self, restored: RestoredCluster, identity: WalIdentity) -> bool:
        """Recognize an import without a record, such as one of release 0.3.0, by its cluster id."""
        if any(Path(self.imported.path).glob(f"{OLD_MEMBER_PREFIX}*")):
            return True  # --force-new-cluster has drawn another id
        return f"{_cluster_id(self._load(), restored):x}" == identity.cluster_id

    def _import_directories(self, own_wal: str) -> str:
        if Path(own_wal).resolve().is_relative_to(Path(self.imported.path).resolve()):
            return self.imported.path
        if segments := etcd_segments(own_wal):
            names = " and ".join(Path(segment).name for segment in segments)
            return f"everything but {names} out of {self.imported.shown(own_wal)}, and {self.imported.path}"
        return f"{self.imported.shown(own_wal)} away and {self.imported.path}"

    def _advice_to_keep(self, own_wal: str) -> str:
        """List only the files that are in the way. Segments elsewhere may belong to another etcd."""
        return advice_to_keep(str(self._database.parent), f"{self.path}/{MEMBER}/wal", own_wal)

    def _load(self) -> Machine:
        name = str(self._database)
        with self._database.open("rb") as file:
            return EtcdReader(BoltReader(file, self._database.stat().st_size, name), name).load()


def _cluster_id(machine: Machine, restored: RestoredCluster) -> int:
    """As after raftkv's own restore, only members with the same data and peers share a cluster id."""
    origin = machine.digest() + repr(sorted(restored.members)).encode()
    return int.from_bytes(sha256(origin).digest()[:8], "big")


def _is_etcd_wal(wal: Path) -> bool:
    """Return whether a directory has segments of etcd, and none of raftkv."""
    return bool(etcd_segments(wal)) and not has_segments(wal)
