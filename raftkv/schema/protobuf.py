"""The protobuf codec for gRPC, generated from the message declarations.

It follows proto3: zero values are omitted, repeated numbers are written packed and accepted either way, the
last member of a oneof wins, and unknown fields are skipped. Error texts are those of etcd 3.5's generated Go
code. Unlike in etcd, nesting and the number of fields are limited. ``protobuf_steps.py`` encodes large
messages without blocking the event loop.
"""

from collections.abc import Callable, Iterable
from functools import cache, lru_cache
from typing import Any

from raftkv.errors import InvalidRequest, TooManyOps
from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of
from raftkv.schema.codegen import link, make_function
from raftkv.schema.rows import EncodeRun, Layout, Rows, source_of

Encode = Callable[[Any], bytes]

MAX_NESTING = 150
"""Nested messages; more raise InvalidRequest. The deepest txn that a member serves needs 130."""

MAX_PARTS = 20_000
"""Fields and list elements per message. More would block the event loop, and raise TooManyOps."""

_TOO_MANY_FIELDS = f"{MAX_PARTS} fields in one request, or more with a higher --max-txn-ops"

VARINT, FIXED64, LENGTH, START_GROUP, END_GROUP, FIXED32 = range(6)
"""The wire types."""

_LAST_GROUP = [bytes((bits,)) for bits in range(128)]
_INNER_GROUP = [bytes((bits | 128,)) for bits in range(128)]
_SHORT_VARINTS = _LAST_GROUP + [low + high for high in _LAST_GROUP[1:] for low in _INNER_GROUP]
"""The varint of each number of up to 14 bits."""
_LOW_GROUPS = [low + high for high in _INNER_GROUP for low in _INNER_GROUP]
"""The first two bytes of a longer varint, by the number's lowest 14 bits."""

_TAGGED_NUMBER = (
    "{tag!r} + varint(value) if value > 268435455 or value < 0"
    " else short{index}[value] if value < 128"
    " else first{index}[value & 127] + short_varints[value >> 7] if value < 2097152"
    " else {tag!r} + low_groups[value & 16383] + short_varints[value >> 14]"
)
"""Source of an expression for a field with a number. Up to 28 bits it uses tables, because each key in a list
has its own revisions, which would miss the cache of ``varint``."""

_TAGGED_SIZE = (
    "short{index}[size] if size < 128 else {tag!r} + (short_varints[size] if size < 16384 else varint(size))"
)
"""Source of an expression for the tag and the length that precede a field's content."""

_ENCODE_CONTENT = """\
data = {content}
size = len(data)
parts.append({tagged_size})
parts.append(data)"""

_ENCODE_ITEMS = """\
if type(value) is Rows:
    encode_run = run_encoder_of(class{index}, value.layout, {tag!r})
    for run in value.runs():
        parts.append(value.cache.encode(run, encode_run))
else:
    last = None
    for item in value:
        if item is not last:  # the puts of a txn share one response
            last, data = item, {content}
            size = len(data)
        parts.append({tagged_size})
        parts.append(data)"""

_MASK = (1 << 64) - 1
_SIGN = 1 << 63


# ---------------------------------------------------------------- encoding


def encode(message: Any) -> bytes:
    """Return the protobuf encoding of a message."""
    return encoder_of(message.__class__)(message)


@lru_cache(maxsize=4096)
def varint(number: int) -> bytes:
    """Return a number as a varint; a negative one takes ten bytes.

    Cached, because responses repeat ids, and a lookup is faster than any Python function.
    """
    number &= _MASK
    groups = b""
    while number > 16383:
        groups += _LOW_GROUPS[number & 16383]
        number >>= 14
    return groups + _SHORT_VARINTS[number]


@cache
def encoder_of(cls: type, layout: Layout | None = None) -> Encode:
    """Generate the encoder for a message class, or for its rows."""
    namespace: dict[str, Any] = {}
    lines = [*_encode_fields(cls, layout, namespace), "return b''.join(parts)"]
    encode_fields: Encode = make_function(f"encode_{cls.__name__}", "message", lines, namespace)
    return encode_fields


@cache
def run_encoder_of(cls: type, layout: Layout, tag: bytes) -> EncodeRun:
    """Generate the encoder for a run of rows, which are items of class ``cls`` in the field with ``tag``."""
    namespace: dict[str, Any] = {"short": _prefixed(tag)[0]}
    body = [*_encode_fields(cls, layout, namespace), "data = b''.join(parts)", "size = len(data)"]
    body += [f"items.append({_TAGGED_SIZE.format(index='', tag=tag)})", "items.append(data)"]
    lines = ["items = []", "for message in run:", *_indented(body), "return b''.join(items)"]
    encode_run: EncodeRun = make_function(f"encode_{cls.__name__}_rows", "run", lines, namespace)
    return encode_run


def _encode_fields(cls: type, layout: Layout | None, namespace: dict[str, Any]) -> list[str]:
    """Return the source lines that encode the fields of ``message`` into the list ``parts``."""
    namespace |= {"varint": varint, "short_varints": _SHORT_VARINTS, "low_groups": _LOW_GROUPS}
    namespace |= {"Rows": Rows, "run_encoder_of": run_encoder_of}
    lines = ["parts = []"]
    for index, spec in enumerate(fields_of(cls)):
        namespace[f"short{index}"], namespace[f"first{index}"] = _prefixed(tag_of(spec))
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"encode{index}", encoder_of, spec.of)
            namespace[f"class{index}"] = spec.of
        source = _encode_field(spec, index)
        lines += [f"if value := {source_of(spec.name, layout)}:", *_indented(source.splitlines())]
    return lines


@cache
def _prefixed(tag: bytes) -> tuple[list[bytes], list[bytes]]:
    """Return ``tag`` followed by each varint of one byte, and by each first byte of a longer varint."""
    return [tag + group for group in _LAST_GROUP], [tag + group for group in _INNER_GROUP]


def _indented(lines: Iterable[str]) -> list[str]:
    return [f"    {line}" for line in lines]


def tag_of(spec: FieldSpec) -> bytes:
    """Return the bytes that precede a field: its number and its wire type."""
    has_length = spec.repeated or spec.kind in (Kind.BYTES, Kind.STRING, Kind.MESSAGE)
    return varint(spec.number << 3 | (LENGTH if has_length else VARINT))


def _encode_field(spec: FieldSpec, index: int) -> str:
    """Return the source that appends a field with the non-zero ``value`` to ``parts``."""
    names = {"index": index, "tag": tag_of(spec)}
    names["tagged_size"] = _TAGGED_SIZE.format(**names)
    content = {
        Kind.BYTES: "%s",
        Kind.STRING: "%s.encode('utf-8', 'replace')",
        Kind.MESSAGE: f"encode{index}(%s)",
    }.get(spec.kind)
    if content and spec.repeated:
        return _ENCODE_ITEMS.format(content=content % "item", **names)
    if content or spec.repeated:
        content = content or "b''.join(map(varint, %s))"
        return _ENCODE_CONTENT.format(content=content % "value", **names)
    return f"parts.append({_TAGGED_NUMBER.format(**names)})"


# ---------------------------------------------------------------- decoding


DecodeInto = Callable[[Any, bytes, int, int, int, int], int]
"""Reads fields into a message, and returns how many more fields are allowed.

The arguments are the message, the data, its start and end, and the fields and the nesting still allowed.
"""

_READ_TAG = """\
parts -= 1
if parts < 0:
    raise TooManyOps(too_many_fields)
tag = data[position]
position += 1
if tag > 127:
    tag, position = read_varint(data, position - 1, end)"""

_READ_LENGTH = """\
start = position + 1
if start >= end:
    size = end
elif (size := data[position]) > 127:
    size = size & 127 | data[start] << 7 if data[start] < 128 else end
    start += 1
if start + size > end:
    start, position = read_length(data, position, end)
else:
    position = start + size"""
"""Source that reads a valid length below 16 KiB without a call. ``size = end`` stands for any other."""

_READ_SUB_MESSAGE = """\
if nesting == 1:
    raise InvalidRequest("proto: exceeded max depth")
value = {initial}
parts = decode{index}(value, data, start, position, parts, nesting - 1)"""


def decode[M](cls: type[M], data: bytes, max_parts: int = MAX_PARTS) -> M:
    """Decode a message. Raises InvalidRequest with Go's text, and TooManyOps for more than ``max_parts``."""
    message = cls()
    decode_into = _decoder_of(cls)  # type: ignore[arg-type]  # mypy: a class is hashable
    decode_into(message, data, 0, len(data), max_parts, MAX_NESTING)
    return message


@cache
def _decoder_of(cls: type) -> DecodeInto:
    """Generate the decoder for a message class: a loop over the fields, with a branch for each tag."""
    namespace: dict[str, Any] = {
        "InvalidRequest": InvalidRequest,
        "TooManyOps": TooManyOps,
        "too_many_fields": _TOO_MANY_FIELDS,
        "read_varint": _read_varint,
        "read_length": _read_length,
        "read_packed": _read_packed,
        "check_unknown": _check_unknown,
        "skip_field": _skip_field,
    }
    body = _READ_TAG.splitlines()
    specs = fields_of(cls)
    for index, spec in enumerate(specs):
        namespace |= {f"class{index}": spec.of, f"convert{index}": _NUMBERS.get(spec.kind)}
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"decode{index}", _decoder_of, spec.of)
        is_number = spec.kind in _NUMBERS
        lines = [*_read_lines(spec, index), *_store_lines(spec, specs), "continue"]
        body += [f"if tag == {spec.number << 3 | (VARINT if is_number else LENGTH)}:", *_indented(lines)]
        if is_number and spec.repeated:
            body += [
                f"if tag == {spec.number << 3 | LENGTH}:",
                "    numbers, position, parts = read_packed(data, position, end, parts)",
                f"    message.{spec.name} += map(convert{index}, numbers)",
                "    continue",
            ]
    body += [
        "check_unknown(message.__class__, tag)",
        "position, parts = skip_field(tag & 7, data, position, end, parts)",
    ]
    decode_fields: DecodeInto = make_function(
        f"decode_{cls.__name__}",
        "message, data, position, end, parts, nesting",
        ["while position < end:", *_indented(body), "return parts"],
        namespace,
    )
    return decode_fields


def _read_lines(spec: FieldSpec, index: int) -> list[str]:
    """Return the source lines that read the content of a field into ``value``."""
    if spec.kind is Kind.MESSAGE:
        # As in Go, a repeated occurrence is merged into the earlier one, except in a list or a oneof.
        earlier = "" if spec.repeated or spec.oneof else f"message.{spec.name} or "
        read = _READ_SUB_MESSAGE.format(initial=f"{earlier}class{index}()", index=index)
        return [*_READ_LENGTH.splitlines(), *read.splitlines()]
    if spec.kind in _NUMBERS:
        return ["number, position = read_varint(data, position, end)", f"value = convert{index}(number)"]
    to_text = ".decode('utf-8', 'replace')" if spec.kind is Kind.STRING else ""
    return [*_READ_LENGTH.splitlines(), f"value = data[start:position]{to_text}"]


def _store_lines(spec: FieldSpec, specs: Iterable[FieldSpec]) -> list[str]:
    """Return the source lines that store ``value`` in a field, and clear the other fields of its oneof."""
    if spec.repeated:
        return [f"message.{spec.name}.append(value)"]
    others = [one for one in specs if spec.oneof and one.oneof == spec.oneof and one is not spec]
    return [f"message.{spec.name} = value", *(f"message.{one.name} = {ZERO[one.kind]!r}" for one in others)]


def _read_varint(data: bytes, position: int, end: int) -> tuple[int, int]:
    """Return a varint, truncated to 64 bits, and the position after it."""
    number = shift = 0
    while position < end:
        byte = data[position]
        position += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number & _MASK, position
        shift += 7
        if shift >= 64:
            raise InvalidRequest("proto: integer overflow")
    raise InvalidRequest("unexpected EOF")


def _read_length(data: bytes, position: int, end: int) -> tuple[int, int]:
    """Read a length prefix, and return the start and end of the content that follows it."""
    length, start = _read_varint(data, position, end)
    if length >= _SIGN:
        raise InvalidRequest("proto: negative length found during unmarshaling")
    stop = start + length
    if stop > end:
        raise InvalidRequest("unexpected EOF")
    return start, stop


def _read_packed(data: bytes, position: int, end: int, parts: int) -> tuple[list[int], int, int]:
    """Return the numbers of a packed list, the position after it, and what is left of ``parts``."""
    position, stop = _read_length(data, position, end)
    numbers = []
    while position < stop:
        parts = _take_part(parts)
        number, position = _read_varint(data, position, stop)
        numbers.append(number)
    return numbers, stop, parts


def _take_part(parts: int) -> int:
    if parts <= 0:
        raise TooManyOps(_TOO_MANY_FIELDS)
    return parts - 1


def _signed(number: int, bits: int) -> int:
    number &= (1 << bits) - 1
    return number - (1 << bits) if number >> (bits - 1) else number


_NUMBERS: dict[Kind, Callable[[int], Any]] = {
    Kind.INT64: lambda number: number if number < _SIGN else number - (1 << 64),
    Kind.UINT64: lambda number: number,
    Kind.UINT32: lambda number: number & 0xFFFFFFFF,
    Kind.ENUM: lambda number: _signed(number, 32),
    Kind.BOOL: bool,
}


@cache
def _numbers_of(cls: type) -> dict[int, str]:
    return {spec.number: spec.name for spec in fields_of(cls)}


def _check_unknown(cls: type, tag: int) -> None:
    """Raise InvalidRequest for an illegal tag, or for a known field with the wrong wire type."""
    number, wire_type = tag >> 3, tag & 7
    if wire_type == END_GROUP:
        raise InvalidRequest(f"proto: {cls.__name__}: wiretype end group for non-group")
    if not 0 < number < 1 << 31:
        raise InvalidRequest(f"proto: {cls.__name__}: illegal tag {_signed(number, 32)} (wire type {tag})")
    namespace = _numbers_of(cls).get(number)
    if namespace is not None:
        raise InvalidRequest(f"proto: wrong wireType = {wire_type} for field {go_name(namespace)}")


def _skip_field(wire_type: int, data: bytes, position: int, end: int, parts: int) -> tuple[int, int]:
    """Skip an unknown field or group. Return the position after it, and what is left of ``parts``."""
    depth = 0
    while True:
        position = _skip(wire_type, data, position, end)
        depth += (wire_type == START_GROUP) - (wire_type == END_GROUP)
        if depth < 0:
            raise InvalidRequest("proto: unexpected end of group")
        if not depth:
            return position, parts
        parts = _take_part(parts)
        tag, position = _read_varint(data, position, end)
        wire_type = tag & 7


def _skip(wire_type: int, data: bytes, position: int, end: int) -> int:
    match wire_type:
        case 0:
            return _read_varint(data, position, end)[1]
        case 1 | 5:
            position += 8 if wire_type == FIXED64 else 4
            if position > end:
                raise InvalidRequest("unexpected EOF")
            return position
        case 2:
            return _read_length(data, position, end)[1]
        case 3 | 4:
            return position
    raise InvalidRequest(f"proto: illegal wireType {wire_type}")


def go_name(name: str) -> str:
    """Return a field's name as Go's generated code has it: ``range_end`` is ``RangeEnd``."""
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))
