"""Encodings of keys, values and response headers: the API's base64, JSON output and Go-style quoting."""

import base64
from typing import Any, NamedTuple

from raftkv.cli.kv.quotes import Quoted

Field = tuple[str, object]
"""A name and its value in etcdctl's ``-w fields`` format."""


class Pair(NamedTuple):
    """A key-value pair with its metadata. ``lease`` is the lease ID, or 0 for none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @classmethod
    def read(cls, raw: dict[str, Any]) -> "Pair":
        """Parse etcd's KeyValue message from its JSON form."""
        return cls(
            unpacked(raw.get("key", "")),
            unpacked(raw.get("value", "")),
            int(raw.get("create_revision", 0)),
            int(raw.get("mod_revision", 0)),
            int(raw.get("version", 0)),
            int(raw.get("lease", 0)),
        )

    def as_json(self) -> dict[str, object]:
        """Return the pair for JSON output, with the key and value as text and the lease ID in hexadecimal."""
        return {
            "key": text_of(self.key),
            "value": text_of(self.value),
            "create_revision": self.create_revision,
            "mod_revision": self.mod_revision,
            "version": self.version,
            "lease": lease_text(self.lease) if self.lease else None,
        }

    def simple(self, *, hexadecimal: bool = False, value_only: bool = False) -> list[bytes]:
        """Return etcdctl's key line and value line, or only the value line."""
        lines = [self.value] if value_only else [self.key, self.value]
        return [_as_hex(line) for line in lines] if hexadecimal else lines

    def fields(self, prefix: str = "") -> list[Field]:
        """Return etcdctl's fields."""
        return [
            (f"{prefix}Key", Quoted(self.key)),
            (f"{prefix}CreateRevision", self.create_revision),
            (f"{prefix}ModRevision", self.mod_revision),
            (f"{prefix}Version", self.version),
            (f"{prefix}Value", Quoted(self.value)),
            (f"{prefix}Lease", self.lease),
        ]

    def row(self) -> tuple[object, ...]:
        """Return a table row for the columns in ``HEADER``."""
        lease = lease_text(self.lease) if self.lease else None
        return (*map(shown, self[:2]), self.mod_revision, self.version, lease)


HEADER = ("KEY", "VALUE", "REVISION", "VERSION", "LEASE")


def header_json(answer: dict[str, Any]) -> dict[str, object]:
    """Return a response header for JSON output. IDs are hexadecimal, as in ``member list``."""
    header = answer.get("header", {})
    ids = {name: f"{int(header[name]):x}" for name in ("cluster_id", "member_id") if name in header}
    return {**ids, **{name: int(header[name]) for name in ("revision", "raft_term") if name in header}}


def header_fields(answer: dict[str, Any]) -> list[Field]:
    """Return a response header as etcdctl's fields."""
    names = ("ClusterID", "MemberID", "Revision", "RaftTerm")
    header = answer.get("header", {})
    values = (header.get(name, 0) for name in ("cluster_id", "member_id", "revision", "raft_term"))
    return [(name, int(value)) for name, value in zip(names, values, strict=True)]


def revision_of(answer: dict[str, Any]) -> int:
    """Return the revision in a response's header."""
    return int(answer.get("header", {}).get("revision", 0))


def packed(data: bytes) -> str:
    """Encode bytes as base64 for a request."""
    return base64.b64encode(data).decode("ascii")


def unpacked(text: str) -> bytes:
    """Decode a base64 field of a response."""
    return base64.b64decode(text)


def text_of(data: bytes) -> str | dict[str, str]:
    """Convert bytes for JSON output: a string, or ``{"base64": ...}`` if they are not valid UTF-8."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return {"base64": packed(data)}


def bytes_of(text: object) -> bytes:
    """Invert ``text_of``. Raises ValueError for any other input."""
    match text:
        case str():
            return text.encode("utf-8")
        case {"base64": str(code), **rest} if not rest:
            return base64.b64decode(code, validate=True)
        case _:
            raise ValueError('expected a string or {"base64": "..."}')


def shown(data: bytes) -> str:
    """Format bytes as one line of text, with escapes for newlines and invalid UTF-8."""
    return data.decode("utf-8", "backslashreplace").replace("\n", "\\n")


def lease_text(number: int) -> str:
    """Format a lease ID as etcdctl does."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:016x}"


def _as_hex(data: bytes) -> bytes:
    return "".join(f"\\x{byte:02x}" for byte in data).encode("ascii")
