"""``raftkv wal dump`` and ``raftkv wal verify``: inspect a member's write-ahead log without changing it."""

import argparse
import asyncio
import os
from collections.abc import Iterator
from contextlib import aclosing, suppress
from enum import IntEnum
from pathlib import Path
from typing import Any

from raftkv.cli.connection import find_layout, is_member_name, refuse_other_endpoints, resolve_member
from raftkv.cli.encoding import format_lease_id
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json
from raftkv.errors import ConfigError, StorageCorrupt
from raftkv.raft.types import Entry, EntryKind
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.datadir.layout import DataDir
from raftkv.server.datadir.survey import survey
from raftkv.server.node.display import kind_name
from raftkv.server.node.entries import decode_entry
from raftkv.server.state.commands import (
    CheckpointLeases,
    ExpireLease,
    PublishMember,
    RaiseLevel,
    RecordStorage,
)
from raftkv.server.storage.disk import ReadOnlyDisk, lock_holder
from raftkv.server.storage.inspection import BatchFound, Inspection, inspect
from raftkv.server.storage.records import Boot, Checkpoint, Record, Snapshots, Truncate
from raftkv.server.storage.segments import parse_segment_name, segment_name
from raftkv.server.storage.snapshot_format import SnapshotRef
from raftkv.server.storage.wal import LOCK_NAME

MAX_KEY_CHARS = 60
"""Longer keys are shortened to this many characters."""


def run(action: str, arguments: argparse.Namespace) -> int:
    """Run ``wal dump`` or ``wal verify``. The exit code is 1 if the WAL or a snapshot is corrupt."""
    directory = _named_directory(arguments)
    pid = lock_holder(str(directory / LOCK_NAME))
    found = asyncio.run(_inspect(directory, records=action == "dump", written=pid is not None))
    if action == "dump" and arguments.limit is not None:
        _keep_last(found, arguments.limit)
    report = {"folder": str(directory), "in_use_by": pid, **_summary(found)}
    if action == "dump":
        report["batches"] = [_batch(batch) for batch in found.batches]
    if arguments.json:
        print_json(report)
    else:
        for line in _lines(report):
            print(line)
    return Exit.OK if found.is_intact else Exit.FAILED


def _named_directory(arguments: argparse.Namespace) -> Path:
    """Return the WAL directory at the given path, or else that of the local member with that name."""
    path = Path(arguments.directory)
    if os.path.lexists(path):  # False, and not an error, in a directory that the user may not enter
        with suppress(ConfigError):
            return find_wal_directory(path)
    if is_member_name(arguments.directory) and (layout := find_layout(arguments)):
        refuse_other_endpoints(arguments)
        path = layout.data(resolve_member(arguments, layout, arguments.directory))
    return find_wal_directory(path)


def find_wal_directory(directory: Path) -> Path:
    """Return the WAL directory at or below a data directory. Raises ConfigError."""
    for candidate in (Path(survey(DataDir(str(directory))).current.wal), directory / "wal", directory):
        if candidate.is_dir() and any(parse_segment_name(path.name) for path in candidate.iterdir()):
            return candidate
    raise ConfigError(f"{directory}: no WAL found; give a member's data directory, or its member/wal")


async def _inspect(directory: Path, *, records: bool, written: bool) -> Inspection:
    async with aclosing(ReadOnlyDisk()) as disk:
        return await inspect(
            disk, str(directory), str(directory.parent / "snap"), records=records, written=written
        )


def _keep_last(found: Inspection, limit: int) -> None:
    """Keep only the last ``limit`` records and the batches that contain them."""
    kept: list[BatchFound] = []
    for batch in reversed(found.batches):
        if limit <= 0:
            break
        batch.records = batch.records[-limit:]
        limit -= max(len(batch.records), 1)
        kept.append(batch)
    found.batches = kept[::-1]


def _summary(found: Inspection) -> dict[str, Any]:
    log = found.log
    replay, (term, vote, commit) = log.replay, log.replay.hard_state
    return {
        "member": {
            "id": f"{log.metadata.member_id:x}",
            "name": log.metadata.name,
            "cluster": f"{log.metadata.cluster_id:x}",
        },
        "sound": found.is_intact,
        "starts": replay.boot,
        "term": term,
        "vote": f"{vote:x}",
        "commit": commit,
        "entries": {"first": replay.base_index + 1, "last": replay.last_index},
        "segments": [
            {"name": segment_name(segment.sequence), "bytes": segment.size, "used": segment.offset}
            for segment in log.segments
        ],
        "prepared": [segment_name(segment.sequence) for segment in log.unused],
        "snapshots": [
            {
                **_snapshot(ref),
                "damage": _corruption(found.bad_snapshots.get(ref)),
                "wrongly_marked": ref in found.wrongly_marked,
            }
            for ref in replay.snapshots
        ],
        "torn": _torn(found),
        "damage": _corruption(found.corruption),
    }


def _corruption(error: StorageCorrupt | None) -> dict[str, Any] | None:
    if error is None:
        return None
    return {"path": error.path, "offset": error.offset, "reason": error.reason, "advice": error.advice}


def _torn(found: Inspection) -> dict[str, Any] | None:
    if (tear := found.torn) is None:
        return None
    length = tear.end - tear.start
    return {
        "segment": segment_name(tear.segment.sequence),
        "offset": tear.start,
        "bytes": length,
        "reason": tear.reason,
    }


def _batch(batch: BatchFound) -> dict[str, Any]:
    number, _, _, (term, vote, commit) = batch.header
    return {
        "segment": segment_name(batch.segment),
        "offset": batch.offset,
        "number": number,
        "term": term,
        "vote": f"{vote:x}",
        "commit": commit,
        "records": [_record(record) for record in batch.records],
    }


def _record(record: Record) -> dict[str, Any]:
    match record:
        case Entry():
            kind, text = describe_entry(record)
            size = len(record.data)
            place = {"index": record.index, "term": record.term}
            return {"type": "entry", **place, "kind": kind, "bytes": size, "text": text}
        case Truncate():
            return {"type": "truncate", "text": f"remove the entries from index {record.from_index} on"}
        case Boot():
            return {"type": "boot", "text": f"number {record.number}"}
        case Snapshots():
            text = "the log restarts after this snapshot" if record.reset else "registered snapshots"
            return {"type": "snapshots", "text": text, "snapshots": [_snapshot(ref) for ref in record.refs]}
        case Checkpoint():
            text = f"boot {record.boot}, last index {record.last_index}"
            return {"type": "checkpoint", "text": text, "snapshots": [_snapshot(r) for r in record.refs]}


def _snapshot(ref: SnapshotRef) -> dict[str, Any]:
    index, term, configuration = ref.snapshot
    members = {name: [f"{m:x}" for m in group] for name, group in configuration._asdict().items()}
    return {"index": index, "term": term, **members, "bytes": ref.size, "checksum": ref.checksum.hex()}


def _lines(report: dict[str, Any]) -> Iterator[str]:
    """Format a report as text: the batches, if it has any, then a summary."""
    member, pid = report["member"], report["in_use_by"]
    yield f"log of {member['name']} ({member['id']}) in cluster {member['cluster']}: {report['folder']}"
    if pid is not None:
        yield f"process {pid} has this log open, so it may change while it is read"
    shown = None
    for batch in report.get("batches", ()):
        if batch["segment"] != shown:
            yield (shown := batch["segment"])
        state = f"term {batch['term']}, vote {batch['vote']}, commit {batch['commit']}"
        yield f"{batch['offset']:>10}  batch {batch['number']}: {state}"
        for record in batch["records"]:
            yield f"            {_record_line(record)}"
    yield from _summary_lines(report)


def _summary_lines(report: dict[str, Any]) -> Iterator[str]:
    entries, segments = report["entries"], report["segments"]
    used = sum(segment["used"] for segment in segments)
    yield f"{len(segments)} segments, {used} bytes; entries {entries['first']} to {entries['last']}"
    yield "term {term}, vote {vote}, commit {commit}; {starts} boots".format(**report)
    for snapshot in report["snapshots"]:
        yield f"{_snapshot_line(snapshot)}: {_corruption_line(snapshot['damage']) or 'intact'}"
        if snapshot["wrongly_marked"]:
            yield "  it was renamed to .damaged after a read error, and the next start renames it back"
    if (torn := report["torn"]) is not None:
        yield "{segment}: torn write of {bytes} bytes at offset {offset}".format(**torn)
        yield "  it was never acknowledged, and the next start truncates it"
    sound = "intact" if report["sound"] else "the log is intact, but a snapshot is corrupt"
    yield _corruption_line(report["damage"]) or sound


def _corruption_line(damage: dict[str, Any] | None) -> str:
    return "" if damage is None else "{path}: corrupt at offset {offset}: {reason}. {advice}".format(**damage)


def _record_line(record: dict[str, Any]) -> str:
    if record["type"] == "entry":
        return f"{record['index']} (term {record['term']}) {record['kind']}: {record['text']}"
    snapshots = "; ".join(_snapshot_line(snapshot) for snapshot in record.get("snapshots", ()))
    return f"{record['type']}: {record['text']}" + (f": {snapshots}" if snapshots else "")


def _snapshot_line(snapshot: dict[str, Any]) -> str:
    return (
        f"snapshot at {snapshot['index']} (term {snapshot['term']}), {snapshot['bytes']} bytes, "
        f"sha256 {snapshot['checksum'][:12]}"
    )


# ---------------------------------------------------------------- one-line descriptions of entries


def describe_entry(entry: Entry) -> tuple[str, str]:
    """Return an entry's kind and a description of its content."""
    kind, decoded = kind_name(entry.kind), decode_entry(entry.kind, entry.data)
    if decoded.command is not None:
        return kind, _describe_request(decoded.command.request)
    if decoded.configuration is not None:
        groups = [(name, ids) for name, ids in decoded.configuration._asdict().items() if ids]
        return kind, ", ".join(f"{name} {' '.join(f'{m:x}' for m in ids)}" for name, ids in groups)
    if decoded.error is not None:
        return (
            kind,
            decoded.error if entry.kind == EntryKind.COMMAND else f"not a configuration: {decoded.error}",
        )
    return kind, "first entry of a leader's term" if entry.kind == EntryKind.NOOP else "unknown entry kind"


def _describe_request(request: object) -> str:
    match request:
        case PutRequest():
            return f"put {_key(request.key)}, {len(request.value)} bytes"
        case DeleteRangeRequest():
            until = f" to {_key(request.range_end)}" if request.range_end else ""
            return f"delete {_key(request.key)}{until}"
        case TxnRequest():
            sizes = len(request.compare), len(request.success), len(request.failure)
            return "txn with {} compares, {} success and {} failure operations".format(*sizes)
        case CompactionRequest():
            return f"compact to revision {request.revision}"
        case AlarmRequest():
            action, alarm = _name(AlarmAction, request.action), _name(AlarmType, request.alarm)
            return f"{action} alarm {alarm} of member {request.memberID:x}"
        case PublishMember():
            return f"member {request.id:x} is {request.name} at {','.join(request.client_urls)}"
        case _:
            return _describe_lease_command(request)


def _describe_lease_command(request: object) -> str:
    match request:
        case LeaseGrantRequest():
            return f"grant lease {format_lease_id(request.ID)} for {request.TTL} s"
        case LeaseRevokeRequest():
            return f"revoke lease {format_lease_id(request.ID)}"
        case ExpireLease():
            return f"expire lease {format_lease_id(request.id)}, proposed in term {request.term}"
        case CheckpointLeases():
            return (
                f"checkpoint the TTLs of {len(request.checkpoints)} leases, proposed in term {request.term}"
            )
        case RecordStorage():
            return f"member {request.member:x} has storage ID {request.storage_id:x}"
        case RaiseLevel():
            return f"raise the cluster level to {request.level}, proposed in term {request.term}"
        case _:
            return type(request).__name__


def _name(names: type[IntEnum], number: int) -> str:
    return next((one.name.lower() for one in names if one == number), str(number))


def _key(key: bytes) -> str:
    text = repr(key)[1:]
    return text if len(text) <= MAX_KEY_CHARS else f"{text[: MAX_KEY_CHARS - 3]}..."
