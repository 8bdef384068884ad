"""The files of ``etcdutl snapshot restore``, without its start-up time and its 64 MB of zeros.

``tests/e2e/test_etcd_start.py`` runs the real program.
"""

import json
import shutil
from dataclasses import dataclass

from raftkv.schema import protobuf
from raftkv.schema.base import bytes_, uint64
from raftkv.server.backup import load_backup, write_etcd_backup
from raftkv.server.backup_file import SEAL_BYTES
from raftkv.server.datadir.bootstrap import bootstrap_members
from raftkv.server.etcd_format.restored import FIRST_SEGMENT

METADATA, ENTRY, HARD_STATE = 1, 2, 3

SNAPSHOT = b"\x08\x01\x12\x00"
"""etcd's snapshot file, with a checksum and no data."""


@dataclass(slots=True)
class Message:
    """The fields that matter of etcd's WAL record, metadata, hard state, entry and configuration change."""

    number: int = uint64(1)
    record_data: bytes = bytes_(3)
    payload: bytes = bytes_(4)


def _record(kind, content):
    data = protobuf.encode(Message(kind, record_data=protobuf.encode(content)))
    return len(data).to_bytes(8, "little") + data


def restore(machine, config, member_directory):
    """Replace ``snap`` and ``wal`` in a member's directory, as a runbook does with etcdutl's output."""
    for name in ("snap", "wal"):
        shutil.rmtree(member_directory / name, ignore_errors=True)
        (member_directory / name).mkdir(parents=True)
    with (member_directory / "snap" / "db").open("w+b") as file:
        write_etcd_backup(machine, file)
        file.truncate(file.tell() - SEAL_BYTES)
    members = bootstrap_members(config)
    (member_directory / "snap" / f"{1:016x}-{len(members):016x}.snap").write_bytes(SNAPSHOT)
    own = next(member for member in members if member.name == config.name)
    records = [_record(METADATA, Message(own.id))]
    for member in members:
        described = json.dumps({"id": member.id, "name": member.name, "peerURLs": member.peer_urls})
        change = protobuf.encode(Message(payload=described.encode()))
        records.append(_record(ENTRY, Message(payload=change)))
    records.append(_record(HARD_STATE, Message(1)))
    (member_directory / "wal" / FIRST_SEGMENT).write_bytes(b"".join(records))


def restore_backup(backup, config, member_directory):
    restore(load_backup(backup), config, member_directory)
