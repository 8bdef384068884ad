"""Decoding of log entries for display: the debug endpoints, the viewer and ``raftkv wal dump`` share it."""

import json
import re
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from raftkv.errors import FormatTooNew, PeerProtocolError
from raftkv.raft import Configuration, Entry, EntryKind, decode_configuration
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.server.state.commands import (
    CheckpointLeases,
    Command,
    ExpireLease,
    GrantToken,
    PublishMember,
    RaiseLevel,
    RecordStorage,
    decode_command,
)
from raftkv.server.state.membership import MemberChange, MemberChangeKind, MemberInfo, decode_context

MAX_QUOTED_BYTES = 320
"""A longer key or value is cut. A command's text shows 80 characters, each of at most four bytes."""

MAX_TXN_CHARS = 67
"""Characters that a txn's condition and two branches share, beside its keywords. The longest are cut."""

_INTERNAL = (CheckpointLeases, GrantToken, PublishMember, RaiseLevel, RecordStorage)
"""The members' own bookkeeping, which changes no key."""

_OPERATORS: dict[int, str] = {
    CompareResult.EQUAL: "=",
    CompareResult.GREATER: ">",
    CompareResult.LESS: "<",
    CompareResult.NOT_EQUAL: "!=",
}


class DecodedEntry(NamedTuple):
    """The content of a log entry. Parts that it does not have, or that cannot be decoded, are None.

    ``context`` accompanies a configuration: it is the initial members, or the change that led to it.
    ``error`` is the reason why decoding stopped.
    """

    command: Command | None = None
    configuration: Configuration | None = None
    context: list[MemberInfo] | MemberChange | None = None
    error: str | None = None


def decode_entry(kind: int, data: bytes) -> DecodedEntry:
    """Decode as much of an entry's data as possible. Corrupt data or a newer format sets ``error``."""
    configuration = None
    try:
        if kind == EntryKind.COMMAND:
            return DecodedEntry(command=decode_command(data))
        if kind == EntryKind.CONFIGURATION:
            configuration, context = decode_configuration(data)
            return DecodedEntry(configuration=configuration, context=decode_context(context))
    except (FormatTooNew, PeerProtocolError, TypeError, ValueError) as error:
        return DecodedEntry(configuration=configuration, error=str(error))
    return DecodedEntry()


def change_text(entry: Entry, name: Callable[[int], str]) -> str:
    """Describe the change of membership that an entry makes, or return "" if it makes none."""
    if entry.kind != EntryKind.CONFIGURATION:
        return ""
    match decode_entry(entry.kind, entry.data).context:
        case MemberChange(_, MemberChangeKind.ADD, member):
            return f"add {'learner' if member.is_learner else 'voter'} {name(member.id)}"
        case MemberChange(_, kind, member):
            return f"{kind} {name(member.id)}"
    return ""


def command_summary(data: bytes) -> tuple[str, str]:
    """Return a command's kind, "command" or "internal", and its description in one line."""
    command = decode_entry(EntryKind.COMMAND, data).command
    if command is None:
        return "command", f"{len(data)} bytes"
    return "internal" if isinstance(command.request, _INTERNAL) else "command", _request(command.request)


def _request(request: Any) -> str:
    match request:
        case PutRequest():
            return f"put {_word(request.key)} {_text(request.value)}"
        case DeleteRangeRequest():
            return f"delete {_keys(request)}"
        case RangeRequest():
            return f"get {_keys(request)}"
        case CompactionRequest():
            return f"compact {request.revision}"
        case PublishMember():
            return f"publish {request.name}"
        case LeaseGrantRequest():
            return f"grant a lease of {request.TTL} s"
        case LeaseRevokeRequest():
            return "revoke a lease"
        case ExpireLease():
            return "expire a lease"
        case TxnRequest():
            return _txn(request)
    return type(request).__name__


def _txn(request: TxnRequest) -> str:
    condition = " and ".join(map(_compare, request.compare))
    then = _branch(request.success)
    if not condition:
        return then
    if not request.failure:
        return f"if {condition}: {then}"
    condition, then, otherwise = _fitted([condition, then, _branch(request.failure)])
    return f"if {condition}: {then}; else: {otherwise}"


def _branch(operations: Sequence[RequestOp]) -> str:
    return ", ".join(map(_operation, operations)) or "nothing"


def _operation(operation: RequestOp) -> str:
    if operation.request_txn:
        return f"({_txn(operation.request_txn)})"
    return _request(operation.request_range or operation.request_put or operation.request_delete_range)


def _fitted(parts: Sequence[str]) -> list[str]:
    """Shorten the longest parts of a txn, so that they do not push its else branch out of the text."""
    limit = MAX_TXN_CHARS
    while sum(min(len(part), limit) for part in parts) > MAX_TXN_CHARS:
        limit -= 1
    return [part if len(part) <= limit else f"{part[: limit - 3]}..." for part in parts]


def _compare(compare: Compare) -> str:
    """Describe a condition in etcdctl's words. ``key@5`` is short for ``mod(key) = 5``."""
    if (compare.target, compare.result) == (CompareTarget.MOD, CompareResult.EQUAL):
        return f"{_text(compare.key)}@{compare.mod_revision}"
    targets: dict[int, tuple[str, object]] = {
        CompareTarget.VERSION: ("version", compare.version),
        CompareTarget.CREATE: ("create", compare.create_revision),
        CompareTarget.MOD: ("mod", compare.mod_revision),
        CompareTarget.VALUE: ("value", _text(compare.value)),
        CompareTarget.LEASE: ("lease", f"{compare.lease:x}"),
    }
    target, operand = targets.get(compare.target, ("unknown", ""))
    return f"{target}({_text(compare.key)}) {_OPERATORS.get(compare.result, 'unknown')} {operand}"


def _keys(request: DeleteRangeRequest | RangeRequest) -> str:
    return f"a range from {_text(request.key)}" if request.range_end else _text(request.key)


def _word(data: bytes) -> str:
    """Return a key so that its end is clear, if a value follows: in quotes, unless it is one word."""
    text = _text(data)
    return text if re.fullmatch(r'[^\s"]+', text) else json.dumps(text, ensure_ascii=False)


def _text(data: bytes) -> str:
    return data[:MAX_QUOTED_BYTES].decode("utf-8", "backslashreplace")
