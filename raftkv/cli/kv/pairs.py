"""Keys with their values, and headers, as they come from members and as they are shown."""

import base64
from typing import Any, NamedTuple

from raftkv.cli.kv.quotes import Quoted

Field = tuple[str, object]
"""A name of etcdctl's ``-w fields`` and what stands behind it."""


class Pair(NamedTuple):
    """A key with its value; ``lease``: the id of its lease, 0 = none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @classmethod
    def read(cls, raw: dict[str, Any]) -> "Pair":
        """Read etcd's KeyValue in JSON."""
        return cls(
            unpacked(raw.get("key", "")),
            unpacked(raw.get("value", "")),
            int(raw.get("create_revision", 0)),
            int(raw.get("mod_revision", 0)),
            int(raw.get("version", 0)),
            int(raw.get("lease", 0)),
        )

    def as_json(self) -> dict[str, object]:
        """Return it for JSON: keys and values as text, the lease's id as the verbs take it."""
        return {
            "key": text_of(self.key),
            "value": text_of(self.value),
            "create_revision": self.create_revision,
            "mod_revision": self.mod_revision,
            "version": self.version,
            "lease": lease_text(self.lease) if self.lease else None,
        }

    def simple(self, *, hexadecimal: bool = False, value_only: bool = False) -> list[bytes]:
        """Return etcdctl's two lines, or only that of the value."""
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
        """Return a row of a table whose header is ``HEADER``."""
        lease = lease_text(self.lease) if self.lease else None
        return (*map(shown, self[:2]), self.mod_revision, self.version, lease)


HEADER = ("KEY", "VALUE", "REVISION", "VERSION", "LEASE")


def header_json(answer: dict[str, Any]) -> dict[str, object]:
    """Return the header of an answer for JSON; ids are in hexadecimal, as ``member list`` prints them."""
    header = answer.get("header", {})
    ids = {name: f"{int(header[name]):x}" for name in ("cluster_id", "member_id") if name in header}
    return {**ids, **{name: int(header[name]) for name in ("revision", "raft_term") if name in header}}


def header_fields(answer: dict[str, Any]) -> list[Field]:
    """Return etcdctl's fields of the header."""
    names = ("ClusterID", "MemberID", "Revision", "RaftTerm")
    header = answer.get("header", {})
    values = (header.get(name, 0) for name in ("cluster_id", "member_id", "revision", "raft_term"))
    return [(name, int(value)) for name, value in zip(names, values, strict=True)]


def revision_of(answer: dict[str, Any]) -> int:
    """Return the revision in the header of an answer."""
    return int(answer.get("header", {}).get("revision", 0))


def packed(data: bytes) -> str:
    """Write bytes as the API takes them."""
    return base64.b64encode(data).decode("ascii")


def unpacked(text: str) -> bytes:
    """Read bytes of the API."""
    return base64.b64decode(text)


def text_of(data: bytes) -> str | dict[str, str]:
    """Return bytes for JSON: as text, or marked as ``{"base64": ...}`` when they are no UTF-8."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return {"base64": packed(data)}


def bytes_of(text: object) -> bytes:
    """Read what ``text_of`` made. Raises ValueError for anything else."""
    match text:
        case str():
            return text.encode("utf-8")
        case {"base64": str(code), **rest} if not rest:
            return base64.b64decode(code, validate=True)
        case _:
            raise ValueError('expected a text or {"base64": "..."}')


def shown(data: bytes) -> str:
    """Return bytes as one line of text, for tables."""
    return data.decode("utf-8", "backslashreplace").replace("\n", "\\n")


def lease_text(number: int) -> str:
    """Return a lease's id as etcdctl writes and takes it."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:016x}"


def _as_hex(data: bytes) -> bytes:
    return "".join(f"\\x{byte:02x}" for byte in data).encode("ascii")
