"""Data directories of releases 0.3.0 and 0.4.0: the cases that only they need. Nothing here writes.

Their imports stayed in ``member/raftkv``. A start treats such a member as an import that is not finished.
docs/upgrading.md describes these directories for operators.
"""

from raftkv.server.config import Config, cluster_id
from raftkv.server.datadir.bootstrap import began_empty
from raftkv.server.datadir.layout import IMPORT, DataDir, exists, has_segments, resolved
from raftkv.server.storage.records import Metadata

OTHER_CLUSTER = " belongs to cluster "
"""The words by which a refusal that release 0.4.0 has stored says that it came from another cluster."""


def wal_owner_file(directory: DataDir) -> str:
    """Return the file in which release 0.3.0 kept the path of a data directory with ``--wal-dir``."""
    return f"{directory.wal}.owner"


def wal_dir_within(directory: DataDir, flag: str) -> str:
    """Return ``--wal-dir``, or its subdirectory if an earlier release put an import's WAL there to stay."""
    subdirectory = f"{flag}/{IMPORT}"
    if not has_segments(subdirectory):
        return flag
    is_linked = resolved(subdirectory) in (resolved(directory.wal), resolved(directory.of_import.wal))
    return subdirectory if is_linked or not has_segments(flag) else flag


def import_record(directory: DataDir) -> str:
    """Return the file with which release 0.4.0 marked an import."""
    return f"{directory.of_import.path}/import.json"


def was_restored_since_import(directory: DataDir) -> bool:
    """Return whether a restore has deleted the second mark, which release 0.4.0 put beside the database."""
    return exists(import_record(directory)) and not exists(f"{directory.snap}/raftkv-import.json")


def has_forced_cluster_id(metadata: Metadata) -> bool:
    """Return whether the cluster id is one that ``--force-new-cluster`` derived in an earlier release."""
    return metadata.cluster_id == cluster_id([metadata.member_id])


def is_temporary_refusal(config: Config, reason: str, metadata: Metadata, *, has_snapshot: bool) -> bool:
    """Return whether a member may try again after a stored refusal. Only release 0.4.0 stored such ones."""
    return not began_empty(config, metadata, has_snapshot=has_snapshot) or OTHER_CLUSTER in reason
