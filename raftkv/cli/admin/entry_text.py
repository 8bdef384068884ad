"""One-line descriptions of log entries, for ``raftkv wal dump``."""

from enum import IntEnum

from raftkv.errors import FormatTooNew, PeerProtocolError
from raftkv.raft import decode_configuration
from raftkv.raft.types import Entry, EntryKind
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.state.commands import (
    CheckpointLeases,
    ExpireLease,
    PublishMember,
    RaiseLevel,
    RecordStorage,
    decode_command,
)

LONGEST = 60
"""Longer keys are shortened to this many characters."""


def describe_entry(entry: Entry) -> tuple[str, str]:
    """Return an entry's kind and a description of its content."""
    match entry.kind:
        case EntryKind.COMMAND:
            return "command", _describe_command(entry.data)
        case EntryKind.CONFIGURATION:
            return "configuration", _describe_configuration(entry.data)
        case EntryKind.NOOP:
            return "no-op", "first entry of a leader's term"
        case _:
            return str(entry.kind), "unknown entry kind"


def _describe_configuration(data: bytes) -> str:
    try:
        configuration, _ = decode_configuration(data)
    except (TypeError, ValueError) as error:
        return f"not a configuration: {error}"
    groups = configuration._asdict().items()
    return ", ".join(f"{name} {' '.join(f'{m:x}' for m in group)}" for name, group in groups if group)


def _describe_command(data: bytes) -> str:
    try:
        request: object = decode_command(data).request
    except (FormatTooNew, PeerProtocolError) as error:
        return str(error)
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
            return f"grant lease {_lease(request.ID)} for {request.TTL} s"
        case LeaseRevokeRequest():
            return f"revoke lease {_lease(request.ID)}"
        case ExpireLease():
            return f"expire lease {_lease(request.id)}, proposed in term {request.term}"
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


def _lease(number: int) -> str:
    """Format a lease ID as etcdctl does."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:016x}"


def _name(names: type[IntEnum], number: int) -> str:
    return next((one.name.lower() for one in names if one == number), str(number))


def _key(key: bytes) -> str:
    text = repr(key)[1:]
    return text if len(text) <= LONGEST else f"{text[: LONGEST - 3]}..."
