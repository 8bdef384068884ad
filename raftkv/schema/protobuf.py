"""The protobuf codec for gRPC, generated from the message declarations.

It follows proto3: zero values are omitted, repeated numbers are written packed and accepted either way, the
last member of a oneof wins, and unknown fields are skipped. Error texts are those of etcd 3.5's generated Go
code. Unlike in etcd, nesting and the number of fields are limited.
"""

from collections.abc import Callable, Generator, Iterator
from functools import cache, lru_cache
from typing import Any, TypeVar

from raftkv.errors import InvalidRequest, TooManyOps
from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of, is_flat
from raftkv.schema.codegen import link, make_function
from raftkv.schema.size import encoded_size, varint_size

M = TypeVar("M")
Encode = Callable[[Any], bytes]

MAX_NESTING = 150
"""Nested messages; more raise InvalidRequest. The deepest txn that a member serves needs 130."""

MAX_PARTS = 20_000
"""Fields and list elements per message. More would block the event loop, and raise TooManyOps."""

_TOO_MANY_FIELDS = f"{MAX_PARTS} fields in one request, or more with a higher --max-txn-ops"

STEP_ITEMS = 2000
"""List elements measured before yielding to the event loop: about 1 ms."""

STEP_MESSAGES = 200
"""Sub-messages with nested content, at any depth, measured before yielding to the event loop."""

PIECE_BYTES = 16 * 1024
"""Approximate size of each piece that ``encode_pieces`` yields."""

VARINT, FIXED64, LENGTH, START_GROUP, END_GROUP, FIXED32 = range(6)
"""The wire types."""

_ONE_BYTE = tuple(bytes((number,)) for number in range(128))
_MASK = (1 << 64) - 1
_SIGN = 1 << 63


_known_fields = cache(fields_of)
"""Cached, because this lookup dominated the time for a message with thousands of sub-messages."""


# ---------------------------------------------------------------- encoding


def encode(message: Any) -> bytes:
    """Return the protobuf encoding of a message."""
    return encoder_of(message.__class__)(message)


@lru_cache(maxsize=4096)
def varint(number: int) -> bytes:
    """Return a number as a varint; a negative one takes ten bytes.

    Cached, because responses repeat ids, terms and lengths, and a lookup is faster than any Python function.
    """
    if 0 <= number < 128:
        return _ONE_BYTE[number]
    if 0 <= number < 16384:
        return bytes((number & 127 | 128, number >> 7))
    number &= _MASK
    groups = bytearray()
    while number > 127:
        groups.append(number & 127 | 128)
        number >>= 7
    groups.append(number)
    return bytes(groups)


@cache
def encoder_of(cls: type) -> Encode:
    """Generate the encoder for a message class."""
    namespace: dict[str, Any] = {"varint": varint}
    lines = ["parts = []"]
    for index, spec in enumerate(fields_of(cls)):
        namespace[f"tag{index}"] = _tag_of(spec)
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"encode{index}", encoder_of, spec.of)
        lines += [f"value = message.{spec.name}", "if value:"]
        lines += [f"    {line}" for line in _encode_lines(spec, index)]
    encode_fields: Encode = make_function(
        f"encode_{cls.__name__}", "message", [*lines, "return b''.join(parts)"], namespace
    )
    return encode_fields


def _tag_of(spec: FieldSpec) -> bytes:
    has_length = spec.repeated or spec.kind in (Kind.BYTES, Kind.STRING, Kind.MESSAGE)
    return varint(spec.number << 3 | (LENGTH if has_length else VARINT))


def _encode_lines(spec: FieldSpec, index: int) -> Iterator[str]:
    """Yield the source lines that append a non-zero field to ``parts``."""
    content = {Kind.BYTES: "%s", Kind.STRING: "%s.encode('utf-8', 'replace')"}
    if spec.kind in (*content, Kind.MESSAGE):
        text = content.get(spec.kind, f"encode{index}(%s)")
        if spec.repeated:
            yield "for item in value:"
            yield f"    data = {text % 'item'}"
            yield f"    parts += (tag{index}, varint(len(data)), data)"
        else:
            yield f"data = {text % 'value'}"
            yield f"parts += (tag{index}, varint(len(data)), data)"
    elif spec.repeated:
        yield "data = b''.join(map(varint, value))"
        yield f"parts += (tag{index}, varint(len(data)), data)"
    else:
        yield f"parts += (tag{index}, varint(value))"


def size_in_steps(message: Any, sizes: dict[int, int]) -> Generator[None, None, int]:
    """Compute the encoded size of a large message, yielding regularly so that other tasks can run.

    The sizes of sub-messages that are not flat are stored in ``sizes`` by ``id()``, for ``encode_pieces``.
    """
    total = 0
    for spec in _known_fields(message.__class__):
        value = getattr(message, spec.name)
        if not value:
            continue
        if spec.kind is not Kind.MESSAGE:
            total += encoded_size(_with_only(message, spec, value))
            continue
        assert spec.of is not None
        is_short, tag = is_flat(spec.of), len(_tag_of(spec))
        for count, item in enumerate(value if spec.repeated else (value,), 1):
            if is_short:
                size = encoded_size(item)
            else:
                size = sizes[id(item)] = yield from size_in_steps(item, sizes)
                if not len(sizes) % STEP_MESSAGES:
                    yield
            total += tag + varint_size(size) + size
            if not count % STEP_ITEMS:
                yield
    return total


def encode_pieces(message: Any, sizes: dict[int, int]) -> Iterator[bytes]:
    """Encode a message lazily in pieces, so that a slow reader does not cost a second copy in memory.

    ``sizes`` comes from ``size_in_steps``. This consumes the message: its lists of sub-messages are emptied
    along the way, because freeing a million pairs in one step takes 30 ms.
    """
    parts: list[bytes] = []
    size = 0
    for part in _parts_of(message, sizes):
        parts.append(part)
        size += len(part)
        if size >= PIECE_BYTES:
            yield b"".join(parts)
            parts.clear()
            size = 0
    if parts:
        yield b"".join(parts)


def _parts_of(message: Any, sizes: dict[int, int]) -> Iterator[bytes]:
    for spec in _known_fields(message.__class__):
        value = getattr(message, spec.name)
        if not value:
            continue
        if spec.kind is not Kind.MESSAGE:
            yield encode(_with_only(message, spec, value))
            continue
        assert spec.of is not None
        is_short, tag = is_flat(spec.of), _tag_of(spec)
        items = value if spec.repeated else [value]
        items.reverse()
        while items:
            item = items.pop()
            if is_short:
                data = encode(item)
                yield tag + varint(len(data)) + data
            else:
                yield tag + varint(sizes[id(item)])
                yield from _parts_of(item, sizes)


def _with_only(message: Any, spec: FieldSpec, value: Any) -> Any:
    return message.__class__(**{spec.name: value})


# ---------------------------------------------------------------- decoding


class _Bounds:
    """The nesting depth and number of fields still allowed while one message is decoded."""

    __slots__ = ("nesting", "parts")

    def __init__(self, parts: int) -> None:
        self.nesting = MAX_NESTING
        self.parts = parts


Read = Callable[[Any, bytes, int, int, _Bounds], int]
"""Reads the content of a field into a message: (message, data, position, end, bounds) -> next position."""


def decode(cls: type[M], data: bytes, max_parts: int = MAX_PARTS) -> M:
    """Decode a message. Raises InvalidRequest with Go's text, and TooManyOps for more than ``max_parts``."""
    message = cls()
    _decode_into(message, data, 0, len(data), _Bounds(max_parts))
    return message


def _decode_into(message: Any, data: bytes, position: int, end: int, bounds: _Bounds) -> None:
    readers = _readers_of(message.__class__)
    while position < end:
        bounds.parts -= 1  # ``_count_part``, inlined
        if bounds.parts < 0:
            raise TooManyOps(_TOO_MANY_FIELDS)
        tag = data[position]
        position += 1
        if tag > 127:
            tag, position = _read_varint(data, position - 1, end)
        read = readers.get(tag)
        if read is not None:
            position = read(message, data, position, end, bounds)
        else:
            _check_unknown(message.__class__, tag)
            position = _skip_field(tag & 7, data, position, end, bounds)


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
    if position < end and data[position] < 128:
        start = position + 1
        stop = start + data[position]
    elif position + 1 < end and data[position + 1] < 128:  # below 16 KiB, as most values are
        start = position + 2
        stop = start + (data[position] & 127 | data[position + 1] << 7)
    else:
        length, start = _read_varint(data, position, end)
        if length >= _SIGN:
            raise InvalidRequest("proto: negative length found during unmarshaling")
        stop = start + length
    if stop > end:
        raise InvalidRequest("unexpected EOF")
    return start, stop


@cache
def _readers_of(cls: type) -> dict[int, Read]:
    """Return the reader for each field of a class, keyed by tag."""
    readers: dict[int, Read] = {}
    specs = fields_of(cls)
    for spec in specs:
        group = [one for one in specs if spec.oneof and one.oneof == spec.oneof and one is not spec]
        others = [(one.name, ZERO[one.kind]) for one in group]
        if spec.kind is Kind.MESSAGE:
            readers[spec.number << 3 | LENGTH] = _message_reader(spec, others)
        elif spec.kind in (Kind.BYTES, Kind.STRING):
            readers[spec.number << 3 | LENGTH] = _text_reader(spec, others)
        else:
            readers[spec.number << 3 | VARINT] = _number_reader(spec, others)
            if spec.repeated:
                readers[spec.number << 3 | LENGTH] = _packed_reader(spec)
    return readers


def _text_reader(spec: FieldSpec, others: list[tuple[str, Any]]) -> Read:
    name, is_text = spec.name, spec.kind is Kind.STRING

    def read(message: Any, data: bytes, position: int, end: int, bounds: _Bounds) -> int:
        start, stop = _read_length(data, position, end)
        value: Any = data[start:stop]
        if is_text:
            value = value.decode("utf-8", "replace")
        if spec.repeated:
            getattr(message, name).append(value)
        else:
            setattr(message, name, value)
            for other, zero in others:
                setattr(message, other, zero)
        return stop

    return read


def _number_reader(spec: FieldSpec, others: list[tuple[str, Any]]) -> Read:
    name, convert = spec.name, _NUMBERS[spec.kind]

    def read(message: Any, data: bytes, position: int, end: int, bounds: _Bounds) -> int:
        number, position = _read_varint(data, position, end)
        if spec.repeated:
            getattr(message, name).append(convert(number))
        else:
            setattr(message, name, convert(number))
            for other, zero in others:
                setattr(message, other, zero)
        return position

    return read


def _packed_reader(spec: FieldSpec) -> Read:
    name, convert = spec.name, _NUMBERS[spec.kind]

    def read(message: Any, data: bytes, position: int, end: int, bounds: _Bounds) -> int:
        position, stop = _read_length(data, position, end)
        values = getattr(message, name)
        while position < stop:
            _count_part(bounds)
            number, position = _read_varint(data, position, stop)
            values.append(convert(number))
        return stop

    return read


def _message_reader(spec: FieldSpec, others: list[tuple[str, Any]]) -> Read:
    name, cls = spec.name, spec.of
    assert cls is not None

    def read(message: Any, data: bytes, position: int, end: int, bounds: _Bounds) -> int:
        start, stop = _read_length(data, position, end)
        bounds.nesting -= 1
        if not bounds.nesting:
            raise InvalidRequest("proto: exceeded max depth")
        # as in Go, a repeated occurrence is merged into the earlier one, except in a oneof
        before = None if spec.repeated or spec.oneof else getattr(message, name)
        value = cls() if before is None else before
        _decode_into(value, data, start, stop, bounds)
        bounds.nesting += 1
        if spec.repeated:
            getattr(message, name).append(value)
        else:
            setattr(message, name, value)
            for other, zero in others:
                setattr(message, other, zero)
        return stop

    return read


def _count_part(bounds: _Bounds) -> None:
    bounds.parts -= 1
    if bounds.parts < 0:
        raise TooManyOps(_TOO_MANY_FIELDS)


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


def _skip_field(wire_type: int, data: bytes, position: int, end: int, bounds: _Bounds) -> int:
    """Skip an unknown field, which may be a group of fields, and return the position after it."""
    depth = 0
    while True:
        position = _skip(wire_type, data, position, end)
        depth += (wire_type == START_GROUP) - (wire_type == END_GROUP)
        if depth < 0:
            raise InvalidRequest("proto: unexpected end of group")
        if not depth:
            return position
        _count_part(bounds)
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
