"""Importing what ``etcdutl snapshot restore`` wrote, so that the directory becomes an ordinary member's.

1. The member is written into ``member/raftkv``, atomically. Releases 0.3.0 and 0.4.0 stopped here.
2. etcd's files get the suffix ``.etcd``. If that is impossible, the member stays where it is.
3. The member's ``snap`` and then its ``wal`` take their places.

The member can start between any two renames. Those of etcd's directories stay within ``member``, so they need
no permission to write to these directories.
"""

from contextlib import suppress
from itertools import count
from pathlib import Path

from raftkv.errors import StorageError
from raftkv.server.datadir import drafts, earlier_releases
from raftkv.server.datadir.etcd_files import DATABASE_IS_ASIDE, EtcdFiles
from raftkv.server.datadir.layout import FORCE_GUARD, DataDir, exists, is_link, resolved
from raftkv.server.datadir.wal_move import replace_link
from raftkv.server.storage.disk import Disk

ETCD_SUFFIX = ".etcd"


async def finish_import(disk: Disk, directory: DataDir, wal_dir_flag: str) -> None:
    """Take the second and the third step, or the rest of them. Raises StorageError and OSError."""
    imported, etcd = directory.of_import, EtcdFiles(directory, wal_dir_flag)
    places = {imported.snap: directory.snap, imported.wal: directory.wal}
    moves = {source: place for source, place in places.items() if exists(source)}

    if etcd.restored_cluster():
        (segment,) = etcd.segments()
        is_in_member_wal = resolved(segment).parent == resolved(directory.member) / "wal"
        if not is_in_member_wal:
            await _set_aside(disk, segment)
    if is_link(directory.wal):  # it is not kept, because raftkv's WAL may come to be where it leads
        await disk.remove(directory.wal)
    for place in filter(exists, moves.values()):
        if not is_link(place) and resolved(imported.wal).is_relative_to(resolved(place)):
            raise StorageError(f"{place} holds the member's --wal-dir")
        await _set_aside(disk, place)

    if exists(imported.force_guard):
        await drafts.create_empty_file(disk, directory.member, FORCE_GUARD)
    else:
        await disk.remove(directory.force_guard)
    for source, place in moves.items():
        if is_link(source):
            replace_link(Path(source), resolved(source))  # a relative link would lead elsewhere afterwards
        await disk.rename(source, place)
        await disk.sync_directory(directory.member)
        await disk.sync_directory(imported.member)


async def set_database_aside(disk: Disk, directory: DataDir) -> None:
    """Do what matters most of an import that cannot be finished. Raises StorageError."""
    if exists(database := f"{directory.snap}/db"):
        await _set_aside(disk, database)
    await drafts.create_empty_file(disk, directory.of_import.path, DATABASE_IS_ASIDE)


def remove_leftovers(directory: DataDir) -> None:
    """Delete ``member/raftkv`` once the member has left it. Files that a user may want stay there."""
    imported = directory.of_import
    leftovers = [earlier_releases.import_record(directory), f"{imported.path}/{DATABASE_IS_ASIDE}"]
    leftovers += [imported.force_guard, imported.exclusion, earlier_releases.wal_owner_file(imported)]
    with suppress(OSError):
        for path in leftovers:
            Path(path).unlink(missing_ok=True)
        if exists(imported.member):
            Path(imported.member).rmdir()
        Path(imported.path).rmdir()


async def _set_aside(disk: Disk, path: str) -> None:
    """Add the suffix to a name. What an earlier import has set aside under that name gets a number."""
    target = f"{path}{ETCD_SUFFIX}"
    if exists(target):
        numbered = (f"{target}-{number}" for number in count(1))
        await disk.rename(target, next(name for name in numbered if not exists(name)))
    await disk.rename(path, target)
    await disk.sync_directory(str(Path(path).parent))
