"""Starting on a directory that ``etcdutl snapshot restore`` wrote.

The first start restores etcd's database into ``member/raftkv``, which from then on is the data directory.
etcd's files are only read. Replacing ``member`` by another restore therefore replaces the imported data too.
If etcdutl was given ``--wal-dir``, raftkv's WAL likewise goes into a subdirectory of that.
"""

from hashlib import sha256
from pathlib import Path

from raftkv.errors import DataDirMismatch
from raftkv.server.datadir.bootstrap import write_new_cluster
from raftkv.server.datadir.layout import IMPORTED, MEMBER, DataDir, create_force_guard
from raftkv.server.etcd_format.bolt import BoltReader
from raftkv.server.etcd_format.reader import EtcdReader
from raftkv.server.etcd_format.restored import read_restored
from raftkv.server.state.machine import Machine
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.records import Metadata


async def import_restored(path: str, wal_dir: str, disk: Disk) -> bool:
    """Import the data of etcd that ``path`` holds, if it can be and is not yet; return whether it was now.

    Raises DataDirMismatch if etcd has run on its files since the import, and the errors of ``EtcdReader``.
    """
    directory = DataDir(f"{path}/{IMPORTED}")
    wal = _etcds_wal(path, wal_dir, directory)
    restored = read_restored(wal)
    if directory.is_begun() and restored is None and _has_segments(wal):
        raise DataDirMismatch(
            f"etcd has run in {path} since raftkv imported its data into {directory.path}, so the two may "
            f"differ. To keep raftkv's, delete {path}/{MEMBER}/wal and {path}/{MEMBER}/snap"
        )
    if restored is None or directory.is_begun():
        return False
    machine = _load(Path(path, MEMBER, "snap", "db"))
    # As after raftkv's own restore, only members with the same data and the same peers share a cluster id.
    origin = machine.digest() + repr(sorted(restored.members)).encode()
    own = next(member for member in restored.members if member.id == restored.member_id)
    metadata = Metadata(int.from_bytes(sha256(origin).digest()[:8], "big"), own.id, own.name)
    async with directory.restoring(disk):
        if len(restored.members) > 1:
            await create_force_guard(disk, directory.draft)
        await write_new_cluster(disk, directory.draft, machine, restored.members, metadata, index=1, term=1)
        await directory.install_draft(disk)
    return True


def _etcds_wal(path: str, wal_dir: str, imported: DataDir) -> Path:
    """Return the directory of etcd's WAL. Without the flag, the link to raftkv's WAL leads there."""
    usual = Path(path, MEMBER, "wal")
    if _has_segments(usual):
        return usual
    return Path(wal_dir) if wal_dir else Path(imported.wal).resolve().parent


def _has_segments(wal: Path) -> bool:
    return any(wal.glob("*.wal"))


def _load(database: Path) -> Machine:
    with database.open("rb") as file:
        return EtcdReader(BoltReader(file, database.stat().st_size, str(database)), str(database)).load()
