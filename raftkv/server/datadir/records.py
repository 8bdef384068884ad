"""The records with which the parts of a member name each other, and the member remembers its own fate.

The WAL says whose it is in every segment header. The other parts are tied to it by small JSON files, which
``docs/reference/formats.md`` lists. Directories of releases up to 0.3.0 have none of them, and get them at
their next start. This module only reads them.

No record holds any of the store's data. So one that is damaged, or that a run as root has left unreadable,
counts as missing and is replaced.

The record of the WAL is in ``member/snap``, because a wrong WAL endangers the snapshots there, and because
runbooks replace ``member/snap`` and ``member/wal`` together.
"""

import json
from pathlib import Path
from typing import NamedTuple, Self

from raftkv.errors import FormatTooNew, StorageError
from raftkv.server.storage.records import Metadata
from raftkv.server.storage.wal import storage_id_of

FORMAT_VERSION = 1

MAX_RECORD_BYTES = 64 << 10
"""Bytes of a record that are read. A longer file is not a record."""


class WalIdentity(NamedTuple):
    """Which WAL this is. Its storage id is random, so it differs even between two WALs of the same member."""

    name: str
    member_id: str
    cluster_id: str
    storage_id: str

    @classmethod
    def of(cls, metadata: Metadata, storage_id: int) -> Self:
        """Return the identity of the WAL with this owner and storage id."""
        return cls(metadata.name, f"{metadata.member_id:x}", f"{metadata.cluster_id:x}", f"{storage_id:x}")

    @classmethod
    def in_header(cls, metadata: Metadata, marker: bytes) -> Self:
        """Return the identity of the WAL whose segment headers have these fields."""
        return cls.of(metadata, storage_id_of(marker))

    def __str__(self) -> str:
        return (
            f"member {self.name!r} ({self.member_id}) of cluster {self.cluster_id}, "
            f"storage id {self.storage_id}"
        )


class IdentityRecord(NamedTuple):
    """The data directory's record of its WAL: a ``WalIdentity``, and how many batches it has at least."""

    name: str
    member_id: str
    cluster_id: str
    storage_id: str
    batches: int

    @property
    def wal(self) -> WalIdentity:
        """The WAL that belongs to the directory."""
        return WalIdentity(self.name, self.member_id, self.cluster_id, self.storage_id)


class OwnerRecord(NamedTuple):
    """Where the data directory of a WAL in ``--wal-dir`` was at its last start.

    A copy of a data directory has the same identity as the original, and links to the same WAL. This path
    only serves to find out whether the original still exists.
    """

    data_dir: str


class ExclusionRecord(NamedTuple):
    """Why the member with this WAL must not serve again: it was removed, or has lost its data."""

    storage_id: str
    was_removed: bool
    reason: str


type Record = IdentityRecord | OwnerRecord | ExclusionRecord


def encode_record(record: Record) -> bytes:
    """Return the content of a record's file."""
    return json.dumps({"version": FORMAT_VERSION, **record._asdict()}, indent=2).encode() + b"\n"


def read_record[R: (IdentityRecord, OwnerRecord, ExclusionRecord)](kind: type[R], path: str) -> R | None:
    """Return the record in a file, or None if it has none. Raises StorageError and FormatTooNew."""
    try:
        with Path(path).open("rb") as file:
            data = file.read(MAX_RECORD_BYTES)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return None
    except OSError as error:
        raise StorageError(f"{path}: read failed: {error.strerror or error}") from error
    try:
        fields = json.loads(data)
    except ValueError, RecursionError:
        return None
    if not isinstance(fields, dict):
        return None
    version = fields.get("version")
    if isinstance(version, int) and version > FORMAT_VERSION:
        raise FormatTooNew(
            f"{path} has format version {version}; this raftkv reads up to version {FORMAT_VERSION}"
        )
    is_complete = all(type(fields.get(name)) is expected for name, expected in kind.__annotations__.items())
    return kind(*(fields[name] for name in kind._fields)) if is_complete else None
