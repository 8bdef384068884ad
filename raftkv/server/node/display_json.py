"""The JSON in which the debug endpoints show log entries, requests and members.

Indexes and terms are numbers. Ids are hexadecimal strings, because JSON parsers round large numbers, and the
64-bit fields of etcd's messages are strings as in etcd's JSON. Bytes are shown as text if printable.
"""

from base64 import b64encode
from collections.abc import Iterable
from dataclasses import fields
from typing import Any

from raftkv.raft import Configuration, Entry
from raftkv.schema.base import Kind
from raftkv.server.node.display import NameOf, entry_text, kind_name
from raftkv.server.node.entries import DecodedEntry, change_text, decode_entry
from raftkv.server.state.membership import MemberChange, MemberInfo

MAX_SHOWN_BYTES = 256
"""A longer key or value is truncated."""

SECRET_FIELDS = frozenset({"password", "hashedPassword", "secret"})
"""Request fields whose values are never shown."""

_NO_SPEC = (0, None, False, None, "")


def ids(members: Iterable[int]) -> list[str]:
    """Return member ids in hexadecimal."""
    return [f"{member:x}" for member in members]


def configuration_json(configuration: Configuration) -> dict[str, list[str]]:
    """Return the ids of the voters, learners and removed members."""
    return {name: ids(members) for name, members in configuration._asdict().items()}


def bytes_json(data: bytes) -> str | dict[str, Any]:
    """Return ``data`` as a string if it is short and printable.

    Otherwise return its first bytes as ``text`` or ``base64``, and its full ``size``.
    """
    part = data[:MAX_SHOWN_BYTES]
    try:
        text = part.decode()
        printable = text.isprintable()
    except UnicodeDecodeError:
        text, printable = "", False
    if printable and len(data) <= MAX_SHOWN_BYTES:
        return text
    shown = {"text": text} if printable else {"base64": b64encode(part).decode()}
    return {**shown, "size": len(data)}


def message_json(message: Any) -> dict[str, Any]:
    """Return a message's non-zero fields, with integers and enums as in etcd's JSON."""
    shown = {}
    for field in fields(message):
        value = getattr(message, field.name)
        if value not in (0, "", b"", None, []):
            _, kind, _, of, _ = field.metadata.get("spec", _NO_SPEC)
            hidden = field.name in SECRET_FIELDS
            shown[field.name] = "(hidden)" if hidden else _field_json(value, kind, of)
    return shown


def _field_json(value: Any, kind: Kind | None, of: Any) -> Any:
    match value:
        case list():
            return [_field_json(one, kind, of) for one in value]
        case bytes():
            return bytes_json(value)
        case str() | bool():
            return value
        case int() if kind is Kind.ENUM:
            return next((one.name for one in of if one == value), value)
        case int():
            return value if kind is Kind.UINT32 else str(value)
        case _:
            return message_json(value)


def entry_json(entry: Entry) -> dict[str, Any]:
    """Return an entry's index, term, size, kind and decoded content."""
    fixed = {
        "index": entry.index,
        "term": entry.term,
        "bytes": len(entry.data),
        "kind": kind_name(entry.kind),
    }
    return {**fixed, **_content_json(decode_entry(entry.kind, entry.data))}


def described_entry(entry: Entry, name_of: NameOf) -> dict[str, Any]:
    """Return ``entry_json``, with the entry as a line of ``text``."""
    text, change = entry_text(entry, name_of), change_text(entry, name_of)
    return {**entry_json(entry), "text": f"{change}: {text}" if change else text}


def _content_json(entry: DecodedEntry) -> dict[str, Any]:
    if entry.error is not None:
        return {"unknown": entry.error}
    if entry.command is not None:
        member, boot, sequence = entry.command.request_id
        return {
            "request_id": {"member": f"{member:x}", "boot": boot, "sequence": sequence},
            "command": type(entry.command.request).__name__,
            "request": message_json(entry.command.request),
        }
    if entry.configuration is None or entry.context is None:
        return {}
    shown: dict[str, Any] = {"configuration": configuration_json(entry.configuration)}
    match entry.context:
        case MemberChange(_, kind, changed):
            shown["change"] = {"kind": str(kind), "member": member_json(changed)}
        case members:
            shown["members"] = [member_json(info) for info in members]
    return shown


def member_json(member: MemberInfo) -> dict[str, Any]:
    """Return a member's record, with its id in hexadecimal."""
    return {**member._asdict(), "id": f"{member.id:x}"}
