"""Encoding of messages as JSON, as in etcd 3.5's gateway (jsonpb of grpc-gateway v1.16).

Fields appear under their declared names, ordered by number, without white space. Zero values are omitted, but
a sub-message that is set and empty becomes ``{}``. 64-bit integers are decimal strings, bytes are base64, and
enums are names.
"""

import json
from binascii import b2a_base64
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from raftkv.schema.base import FieldSpec, Kind, fields_of, is_flat
from raftkv.schema.codegen import link, make_function
from raftkv.schema.rows import Layout, Rows, source_of
from raftkv.schema.size import size_bound

Write = Callable[[Any], bytes]
CHUNK_BYTES = 64 * 1024

SMALL_ITEM_BYTES = 4096
"""An item of a list, such as an operation of a txn, is encoded whole up to this size in protobuf."""

_HTML_SAFE = str.maketrans({c: f"\\u{ord(c):04x}" for c in "<>&\u2028\u2029"})


def encode(message: Any) -> bytes:
    """Return the JSON text of a message."""
    return encoder_of(message.__class__)(message)


def encode_chunks(message: Any, chunk_bytes: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Yield a message's JSON text in chunks of about ``chunk_bytes``, so that it is never encoded whole.

    A chunk exceeds that size only by its last field, small item or run of rows (a value has at most 1.5 MiB
    before base64). This consumes the message: its lists of sub-messages are emptied along the way, because
    freeing a million pairs in one step takes 30 ms.
    """
    pending: list[bytes] = []
    size = 0
    for piece in _pieces(message):
        pending.append(piece)
        size += len(piece)
        if size >= chunk_bytes:
            yield b"".join(pending)
            pending.clear()
            size = 0
    if pending:
        yield b"".join(pending)


def quote(text: str) -> bytes:
    """Return ``text`` as a JSON string with Go's escaping, which includes HTML characters."""
    return json.dumps(text, ensure_ascii=False).translate(_HTML_SAFE).encode("utf-8", "replace")


@cache
def encoder_of(cls: type, layout: Layout | None = None) -> Write:
    """Generate the encoder for a message class, or for its rows."""
    namespace: dict[str, Any] = {"base64": b2a_base64}
    lines = ["parts = []"]
    for index, spec in enumerate(fields_of(cls)):
        namespace[f"write{index}"] = _writer(spec)
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"encode{index}", encoder_of, spec.of)
        form, value = _INLINED.get((spec.kind, spec.repeated), ("%s", "write{}(value)"))
        # a sub-message is truthy even if all its fields are zero
        lines.append(f"if value := {source_of(spec.name, layout)}:")
        lines.append(f"    parts.append(b'\"{spec.name}\":{form}' % {value.format(index)})")
    lines.append("return b'{%s}' % b','.join(parts)")
    encode_fields: Write = make_function(f"encode_{cls.__name__}", "message", lines, namespace)
    return encode_fields


_INLINED = {
    (Kind.BYTES, False): ('"%s"', "base64(value, newline=False)"),
    (Kind.INT64, False): ('"%d"', "value"),
    (Kind.UINT64, False): ('"%d"', "value"),
    (Kind.BOOL, False): ("true", "()"),
    (Kind.MESSAGE, False): ("%s", "encode{}(value)"),
    (Kind.MESSAGE, True): ("[%s]", "b','.join([encode{}(item) for item in value])"),
}
"""Format and expression for the field types that are inlined to save a call, by (kind, repeated)."""


def _writer(spec: FieldSpec) -> Write:
    one = _value_writer(spec)
    if not spec.repeated:
        return one
    return lambda values: b"[" + b",".join([one(value) for value in values]) + b"]"


def _value_writer(spec: FieldSpec) -> Write:
    if spec.kind is Kind.MESSAGE:
        return encode
    if spec.kind is Kind.ENUM:
        return _enum_writer(spec)
    return _SCALAR_WRITERS[spec.kind]


def _write_bytes(value: bytes) -> bytes:
    return b'"' + b2a_base64(value, newline=False) + b'"'


def _enum_writer(spec: FieldSpec) -> Write:
    assert spec.of is not None
    names = {member.value: quote(name) for name, member in spec.of.__members__.items()}  # type: ignore[attr-defined]
    return lambda value: names.get(value, b"%d" % value)


_SCALAR_WRITERS: dict[Kind, Write] = {
    Kind.BYTES: _write_bytes,
    Kind.STRING: quote,
    Kind.INT64: lambda value: b'"%d"' % value,
    Kind.UINT64: lambda value: b'"%d"' % value,
    Kind.UINT32: lambda value: b"%d" % value,
    Kind.BOOL: lambda value: b"true" if value else b"false",
}


def _pieces(message: Any) -> Iterator[bytes]:
    cls = message.__class__
    if is_flat(cls):
        yield encoder_of(cls)(message)
        return
    yield b"{"
    comma = b""
    for spec in fields_of(cls):
        value = getattr(message, spec.name)
        if not value:
            continue
        yield b'%s"%s":' % (comma, spec.name.encode())
        yield from _value_pieces(spec, value)
        comma = b","
    yield b"}"


def _value_pieces(spec: FieldSpec, value: Any) -> Iterator[bytes]:
    if spec.kind is not Kind.MESSAGE:
        yield _writer(spec)(value)
    elif not spec.repeated:
        yield from _pieces(value)
    elif type(value) is Rows:
        for number, run in enumerate(value.drain()):
            yield b"," if number else b"["
            yield b",".join(map(encoder_of(spec.of, value.layout), run))
        yield b"]"
    else:
        yield b"["
        value.reverse()
        write, has_flat_items = encoder_of(spec.of), is_flat(spec.of)
        while value:
            if has_flat_items or size_bound(value[-1], SMALL_ITEM_BYTES) <= SMALL_ITEM_BYTES:
                yield write(value.pop())
            else:
                yield from _pieces(value.pop())
            if value:
                yield b","
        yield b"]"
