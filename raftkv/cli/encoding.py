"""Encodings of keys, values and response headers: the API's base64, JSON output and Go-style quoting."""

import base64
import json
import os
import re
import sys
from typing import Any, NamedTuple

from raftkv.errors import ConfigError

Field = tuple[str, object]
"""A name and its value in etcdctl's ``-w fields`` format."""

_HIGH_CONTROLS = r"\x7f-\x9f\u2028-\u202e\u2066-\u2069"
"""DEL, the C1 controls, Unicode's line separators, and the characters that reorder the rest of a line."""

_CONTROL = rf"[\x00-\x1f{_HIGH_CONTROLS}]"


class KeyValue(NamedTuple):
    """A key-value pair with its metadata. ``lease`` is the lease ID, or 0 for none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @classmethod
    def read(cls, raw: dict[str, Any]) -> KeyValue:
        """Parse etcd's KeyValue message from its JSON form."""
        return cls(
            from_base64(raw.get("key", "")),
            from_base64(raw.get("value", "")),
            int(raw.get("create_revision", 0)),
            int(raw.get("mod_revision", 0)),
            int(raw.get("version", 0)),
            int(raw.get("lease", 0)),
        )

    def as_json(self) -> dict[str, object]:
        """Return the pair for JSON output, with the key and value as text and the lease ID in hexadecimal."""
        return {
            "key": bytes_to_json(self.key),
            "value": bytes_to_json(self.value),
            "create_revision": self.create_revision,
            "mod_revision": self.mod_revision,
            "version": self.version,
            "lease": format_lease_id(self.lease) if self.lease else None,
        }

    def simple(self, *, hexadecimal: bool = False, value_only: bool = False) -> list[bytes]:
        """Return etcdctl's key line and value line, or only the value line."""
        lines = [self.value] if value_only else [self.key, self.value]
        return [_as_hex(line) for line in lines] if hexadecimal else lines

    def fields(self, prefix: str = "") -> list[Field]:
        """Return etcdctl's fields."""
        return [
            (f"{prefix}Key", quote(self.key)),
            (f"{prefix}CreateRevision", self.create_revision),
            (f"{prefix}ModRevision", self.mod_revision),
            (f"{prefix}Version", self.version),
            (f"{prefix}Value", quote(self.value)),
            (f"{prefix}Lease", self.lease),
        ]

    def row(self) -> tuple[object, ...]:
        """Return a table row for the columns in ``KEY_VALUE_COLUMNS``."""
        lease = format_lease_id(self.lease) if self.lease else None
        return (*map(printable_text, self[:2]), self.mod_revision, self.version, lease)


KEY_VALUE_COLUMNS = ("KEY", "VALUE", "REVISION", "VERSION", "LEASE")


def header_json(response: dict[str, Any]) -> dict[str, object]:
    """Return a response header for JSON output. IDs are hexadecimal, as in ``member list``."""
    header = response.get("header", {})
    ids = {name: f"{int(header[name]):x}" for name in ("cluster_id", "member_id") if name in header}
    return {**ids, **{name: int(header[name]) for name in ("revision", "raft_term") if name in header}}


def header_fields(response: dict[str, Any]) -> list[Field]:
    """Return a response header as etcdctl's fields."""
    names = ("ClusterID", "MemberID", "Revision", "RaftTerm")
    header = response.get("header", {})
    values = (header.get(name, 0) for name in ("cluster_id", "member_id", "revision", "raft_term"))
    return [(name, int(value)) for name, value in zip(names, values, strict=True)]


def revision_of(response: dict[str, Any]) -> int:
    """Return the revision in a response's header."""
    return int(response.get("header", {}).get("revision", 0))


def to_base64(data: bytes) -> str:
    """Encode bytes as base64 for a request."""
    return base64.b64encode(data).decode("ascii")


def from_base64(text: str) -> bytes:
    """Decode a base64 field of a response."""
    return base64.b64decode(text)


def bytes_to_json(data: bytes) -> str | dict[str, str]:
    """Convert bytes for JSON output: a string, or ``{"base64": ...}`` if they are not valid UTF-8."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return {"base64": to_base64(data)}


def bytes_from_json(text: object) -> bytes:
    """Invert ``bytes_to_json``. Raises ValueError for any other input."""
    match text:
        case str():
            return text.encode("utf-8")
        case {"base64": str(code), **rest} if not rest:
            return base64.b64decode(code, validate=True)
        case _:
            raise ValueError('expected a string or {"base64": "..."}')


def printable_text(data: bytes) -> str:
    """Format bytes as one line of text, with escapes for control characters and invalid UTF-8."""
    return escape_controls(data.decode("utf-8", "backslashreplace"))


def escape_controls(text: str) -> str:
    """Escape the characters that a terminal would act on, such as a newline or ESC."""
    return text if text.isprintable() else re.sub(_CONTROL, lambda found: ascii(found[0])[1:-1], text)


def json_text(value: object, indent: int | None = None) -> str:
    """Return JSON with readable text. ``json`` escapes only the control characters below the space."""
    text = json.dumps(value, indent=indent, ensure_ascii=False)
    if text.isascii() and "\x7f" not in text:
        return text
    return re.sub(f"[{_HIGH_CONTROLS}]", lambda found: f"\\u{ord(found[0]):04x}", text)


def format_lease_id(number: int) -> str:
    """Format a lease ID as etcdctl does."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:016x}"


def _as_hex(data: bytes) -> bytes:
    return "".join(f"\\x{byte:02x}" for byte in data).encode("ascii")


# ---------------------------------------------------------------- Go-style quoting

_LETTERS = {b"a": 7, b"b": 8, b"f": 12, b"n": 10, b"r": 13, b"t": 9, b"v": 11, b"\\": 92, b'"': 34, b"'": 39}
_ESCAPES = {number: f"\\{letter.decode()}" for letter, number in _LETTERS.items() if letter != b"'"}
_ESCAPED = rb"(?s)\\(?:x([0-9a-fA-F]{2})|([0-7]{3})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.?))"
QUOTED = r'"(?:[^"\\]|\\.)*"'
"""Pattern for a double-quoted string."""

_WORD = rf"{QUOTED}|'[^']*'|[^'\"\s]\S*"


def quote(data: bytes) -> str:
    """Format bytes as a double-quoted Go string, as in etcdctl's ``fields`` format."""
    return f'"{"".join(map(_escaped, data.decode("utf-8", "surrogateescape")))}"'


def _escaped(letter: str) -> str:
    number = ord(letter)
    if number in _ESCAPES:
        return _ESCAPES[number]
    if 0xDC80 <= number <= 0xDCFF:  # a byte that is not valid UTF-8
        return f"\\x{number - 0xDC00:02x}"
    if letter.isprintable():
        return letter
    if number < 0x80:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"


def unquote(word: str) -> str:
    """Remove a word's quotes, if any, and expand Go's escapes in double quotes. Raises ConfigError."""
    if word[:1] == "'":
        return word[1:-1]
    if word[:1] != '"':
        return word
    return os.fsdecode(re.sub(_ESCAPED, _unescape, os.fsencode(word[1:-1])))


def _unescape(escape: re.Match[bytes]) -> bytes:
    for group, base in ((1, 16), (2, 8)):
        if escape[group] and int(escape[group], base) < 256:
            return bytes([int(escape[group], base)])
    if (code := escape[3] or escape[4]) and int(code, 16) <= sys.maxunicode:
        return chr(int(code, 16)).encode("utf-8", "replace")
    if escape[5] in _LETTERS:
        return bytes([_LETTERS[escape[5]]])
    raise ConfigError(f"{os.fsdecode(escape[0])} is not a valid escape; write a backslash as \\\\")


def split_words(line: str) -> list[str]:
    """Split a line at whitespace outside quotes, and unquote each word. Raises ConfigError."""
    return [unquote(word) for word in re.findall(_WORD, line)]
