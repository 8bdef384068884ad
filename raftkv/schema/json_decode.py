"""Decoding of JSON to messages, as in etcd 3.5's gateway (jsonpb of grpc-gateway v1.16).

- Field names may be snake_case or lowerCamelCase; the latter wins if both are present.
- Unknown fields are ignored, and null means absent.
- 64-bit integers may be numbers or strings, and enums may be names or numbers.
- As in etcd 3.6, an integer may also be written as 60.0 or 6e1, and base64 may be URL-safe or unpadded.
- If several members of a oneof are set, one wins (here the last).
- Error texts are Go's. Nesting is limited to ``MAX_NESTING`` messages, whereas etcd has no limit.
"""

import dataclasses
import json
import re
from binascii import a2b_base64
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, partial
from itertools import repeat
from typing import Any, NoReturn, TypeVar

from raftkv.errors import InvalidRequest, TooManyOps
from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of
from raftkv.schema.go_errors import MAX_DEPTH_TEXT, IllegalBase64, decode_base64, stream_error, text_error

M = TypeVar("M")
Convert = Callable[[Any, int], Any]

MAX_NESTING = 150
"""Nested messages; more raise InvalidRequest. The deepest txn that a member serves needs 130."""

MAX_UNKNOWN_DEPTH = 10_000
"""Nested values in an unknown field, as in Go; more raise InvalidRequest.

Before Python 3.14, the parser gives up earlier.
"""

MAX_PARTS = 20_000
_MARKS = b",", b"{", b"["
_MAX_FINDS = 100
_SHORT_BYTES = 2048
_VALUE_START = b'"value":"'
_LONG_VALUE_BYTES = 16 * 1024
_MIN_COLUMN_ITEMS = 8
OBJECT = "map[string]json.RawMessage"
LIST = "[]json.RawMessage"

TOP_LEVEL_ENUMS = frozenset({"AlarmType"})
"""Enums that etcd declares outside any message. Error texts qualify the others with their message's name."""

RANGES = {
    Kind.INT64: (-(1 << 63), (1 << 63) - 1),
    Kind.UINT64: (0, (1 << 64) - 1),
    Kind.UINT32: (0, (1 << 32) - 1),
    Kind.ENUM: (-(1 << 31), (1 << 31) - 1),
}
_QUOTED_INTEGER = re.compile(r"[ \t\r\n]*+-?(?:0|[1-9][0-9]{0,19})[ \t\r\n]*+")
_MAX_INTEGER_CHARS = 20


class _Literal(str):
    """The source text of a number that fits no integer field."""

    __slots__ = ()


class _NotJson(ValueError):
    """Raised for NaN and Infinity, which Python's parser accepts but JSON does not."""


_PLAIN_KEY = re.compile(r"[a-z/_-]{3,}")

BASE64_ADVICE = "encode keys and values in base64, such as Zm9v for foo"


def _parse_int(text: str) -> int | _Literal:
    return int(text) if len(text) <= _MAX_INTEGER_CHARS else _Literal(text)


def _parse_constant(text: str) -> NoReturn:
    raise _NotJson(text)


_new_parser = partial(json.JSONDecoder, parse_float=_Literal, parse_int=_parse_int)
_parser = _new_parser(parse_constant=_parse_constant)


def decode(cls: type[M], body: bytes, max_parts: int = MAX_PARTS) -> M:
    """Decode the first JSON value in ``body``. An empty body and null both mean ``{}``.

    Raises InvalidRequest with Go's text. Raises TooManyOps if the body has more than ``max_parts`` members
    and elements: only a txn can have that many, and decoding them would block the event loop too long.
    """
    if len(body) > max_parts and _has_more_parts(body, max_parts):
        raise TooManyOps(f"{max_parts} fields in one request")
    value = _parse(body)
    if value is None:
        return cls()
    if type(value) is not dict:
        # Python's parser accepts the "1" of "1." and stops, whereas Go's reports a syntax error
        raise InvalidRequest(stream_error(body) or wrong_type(value, OBJECT))
    message: M = decoder_of(cls)(value, 0)  # type: ignore[arg-type]  # mypy: a class is hashable
    return message


def _has_more_parts(body: bytes, limit: int) -> bool:
    """Return whether ``body`` has more than ``limit`` commas and opening brackets.

    ``find`` is tried first because it skips long values thirty times faster than ``count``.
    """
    if len(body) <= _SHORT_BYTES:
        return len(body) - len(body.translate(None, b",{[")) > limit
    found, index = 0, -1
    for mark in _MARKS:
        while (index := body.find(mark, index + 1)) >= 0:
            found += 1
            if found > _MAX_FINDS:
                return sum(map(body.count, _MARKS)) > limit
    return found > limit


def _parse(body: bytes) -> Any:
    rest, parser = _cut_long_values(body) if len(body) > _LONG_VALUE_BYTES else (body, _parser)
    text = rest.lstrip(b" \t\r\n").decode("utf-8", "replace")
    if not text:
        return None
    try:
        return parser.raw_decode(text)[0]
    except RecursionError:
        raise InvalidRequest(MAX_DEPTH_TEXT) from None
    except ValueError:
        raise InvalidRequest(stream_error(body) or "invalid JSON") from None


def _cut_long_values(body: bytes) -> tuple[bytes, json.JSONDecoder]:
    """Decode the leading long values in place, which halves their cost. Return the rest, and its parser.

    NaN stands for each value that was cut out, and the parser turns it into that value's bytes.
    """
    pieces, values, position = [], [], 0
    with suppress(ValueError):  # no further value, or one that is not plain base64
        while True:
            start = body.index(_VALUE_START, position) + len(_VALUE_START)
            if (end := body.index(b'"', start)) - start < _LONG_VALUE_BYTES:
                break
            values.append(a2b_base64(memoryview(body)[start:end], strict_mode=True))
            pieces.append(body[position : start - 1])
            position = end + 1
    rest = b"NaN".join([*pieces, body[position:]])
    if not values or rest.count(b"NaN") > len(values):
        return body, _parser
    values.reverse()
    return rest, _new_parser(
        parse_constant=lambda text: values.pop() if text == "NaN" else _parse_constant(text)
    )


def _check_depth(value: Any) -> None:
    """Raise InvalidRequest if the value of an ignored field is nested too deeply."""
    level = [value]
    for _ in range(MAX_UNKNOWN_DEPTH):
        containers = [
            one.values() if type(one) is dict else one for one in level if type(one) in (dict, list)
        ]
        if not containers:
            return
        level = [item for container in containers for item in container]
    raise InvalidRequest(MAX_DEPTH_TEXT)


def camel_case(name: str) -> str:
    """Return the lowerCamelCase form of a declared name, by the protobuf rule."""
    return re.sub(r"_([a-z])", lambda match: match.group(1).upper(), name)


_Field = tuple[str, Convert, str | None, str]
"""For one JSON name: the field, its converter, the spelling that takes precedence, and its oneof group."""


def _fields_by_name(cls: type) -> dict[str, _Field]:
    fields: dict[str, _Field] = {}
    for spec in fields_of(cls):
        camel, convert = camel_case(spec.name), _converter(cls, spec)
        fields[spec.name] = (spec.name, convert, camel, spec.oneof)
        fields[camel] = (spec.name, convert, None, spec.oneof)
    return fields


@cache
def decoder_of(cls: type[M]) -> Callable[[Any, int], M]:
    """Return the decoder for a message class. It takes a JSON object and its nesting depth."""
    fields: dict[str, _Field] = {}

    def decode_object(value: Any, depth: int) -> M:
        if type(value) is not dict:
            raise InvalidRequest(wrong_type(value, OBJECT))
        if depth > MAX_NESTING:
            raise InvalidRequest(MAX_DEPTH_TEXT.replace("[", "{"))
        if not fields:  # filled on first use, because message classes can be recursive
            fields.update(_fields_by_name(cls))
        message = cls()
        chosen: dict[str, str] = {}
        for key, item in value.items():
            if item is None or key not in fields:
                _check_depth(item)
                continue
            name, convert, rival, oneof = fields[key]
            if rival is not None and rival in value:
                continue
            if oneof:
                if oneof in chosen:
                    setattr(message, chosen[oneof], getattr(cls(), chosen[oneof]))
                chosen[oneof] = name
            setattr(message, name, convert(item, depth + 1))
        return message

    return decode_object


def _converter(owner: type, spec: FieldSpec) -> Convert:
    one = _value_converter(owner, spec)
    if not spec.repeated:
        return one
    zero = _element_zero(spec)
    columns = _columns_of(spec.of) if spec.kind is Kind.MESSAGE else None

    def convert_list(value: Any, depth: int) -> Any:
        if type(value) is not list:
            raise InvalidRequest(wrong_type(value, LIST))
        if len(value) == 1 and value[0] is not None:  # the common case; a comprehension costs a call
            return [one(value[0], depth)]
        if columns and len(value) >= _MIN_COLUMN_ITEMS and depth <= MAX_NESTING:
            with suppress(TypeError, ValueError):
                return list(map(zero, *_read_columns(value, columns)))
        return [zero() if item is None else one(item, depth) for item in value]

    return convert_list


def _columns_of(cls: Any) -> dict[str, Kind] | None:
    """Return the kinds of a class's fields as they are declared, if ``_read_columns`` reads them all."""
    plain = {spec.name: spec.kind for spec in fields_of(cls) if not (spec.repeated or spec.oneof)}
    names = [field.name for field in dataclasses.fields(cls)]
    is_plain = all(plain.get(name) in (Kind.BYTES, Kind.INT64) for name in names)
    return {name: plain[name] for name in names} if is_plain else None


def _read_columns(objects: list[Any], kinds: dict[str, Kind]) -> Iterator[list[Any]]:
    """Convert one field of all objects at a time, which needs no call of a Python function for each value.

    Raises TypeError or ValueError unless the objects are written exactly as a member writes them.
    """
    if {*map(type, objects)} != {dict} or not (present := set().union(*objects)) <= kinds.keys():
        raise ValueError
    low, high = RANGES[Kind.INT64]
    for name, kind in kinds.items():
        if name not in present:
            yield [ZERO[kind]] * len(objects)
            continue
        texts = list(map(dict.get, objects, repeat(name), repeat("" if kind is Kind.BYTES else "0")))
        if {*map(type, texts)} != {str}:
            raise ValueError
        if kind is Kind.BYTES:
            yield [a2b_base64(text, strict_mode=True) for text in texts]
            continue
        numbers = list(map(int, texts))
        if list(map(repr, numbers)) != texts or min(numbers) < low or max(numbers) > high:
            raise ValueError
        yield numbers


def _element_zero(spec: FieldSpec) -> Callable[[], Any]:
    if spec.of is not None:
        return spec.of
    return {Kind.BYTES: bytes, Kind.STRING: str, Kind.BOOL: bool}.get(spec.kind, int)


def _value_converter(owner: type, spec: FieldSpec) -> Convert:
    if spec.kind is Kind.MESSAGE:
        assert spec.of is not None
        return decoder_of(spec.of)
    if spec.kind is Kind.ENUM:
        return _enum_converter(owner, spec)
    if spec.kind in RANGES:
        return _integer_converter(spec.kind)
    if (spec.kind, spec.name) == (Kind.BYTES, "key"):
        return _to_key
    return {Kind.BYTES: _to_bytes, Kind.STRING: _to_string, Kind.BOOL: _to_bool}[spec.kind]


def _to_bytes(value: Any, depth: int) -> bytes:
    if type(value) is str:
        try:
            return decode_base64(value)
        except IllegalBase64 as error:
            raise InvalidRequest(f"{error}: {BASE64_ADVICE}") from None
    if type(value) is bytes:  # from ``_cut_long_values``
        return value
    if type(value) is list:
        return bytes([_to_byte(item) for item in value])
    raise InvalidRequest(wrong_type(value, "[]uint8"))


def _to_key(value: Any, depth: int) -> bytes:
    """Like ``_to_bytes``, but refuse a plain word that happens to be unpadded base64, such as "foo"."""
    key = _to_bytes(value, depth)
    if type(value) is str and len(value) % 4 and _PLAIN_KEY.fullmatch(value) and not _is_text(key):
        raise InvalidRequest(f"{IllegalBase64(len(value) // 4 * 4)}: {BASE64_ADVICE}")
    return key


def _is_text(data: bytes) -> bool:
    return data.decode(errors="ignore").encode() == data


def _to_byte(value: Any) -> int:
    if value is None:
        return 0
    if type(value) is int and 0 <= value <= 255:
        return value
    raise InvalidRequest(wrong_type(value, "uint8", literal=True))


def _to_string(value: Any, depth: int) -> str:
    if type(value) is not str:
        raise InvalidRequest(wrong_type(value, "string"))
    # a lone surrogate cannot be encoded as UTF-8; Go substitutes U+FFFD
    return value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def _to_bool(value: Any, depth: int) -> bool:
    if type(value) is not bool:
        raise InvalidRequest(wrong_type(value, "bool"))
    return value


def _integer_converter(kind: Kind) -> Convert:
    low, high = RANGES[kind]

    def to_integer(value: Any, depth: int) -> int:
        number = value
        if type(value) is str:
            number = int(value) if _QUOTED_INTEGER.fullmatch(value) else _parse_quoted(value)
            if number is None:
                return 0
        if type(number) is int and low <= number <= high:
            return number
        if (whole := _whole_number(number, low, high)) is not None:
            return whole
        raise InvalidRequest(wrong_type(number, kind.value, literal=True))

    return to_integer


def _whole_number(value: Any, low: int, high: int) -> int | None:
    """Return the integer that a number such as 60.0 or 6e1 stands for; None if there is none in the range."""
    if type(value) is not _Literal:
        return None
    from decimal import Decimal, InvalidOperation  # rarely needed

    try:
        number = Decimal(value)
    except InvalidOperation:  # its exponent is too large
        return None
    return int(number) if low <= number <= high and number == number.to_integral_value() else None


def _parse_quoted(text: str) -> Any:
    """Parse the content of a quoted number. As in Go, it may be any JSON value."""
    error = text_error(text.encode("utf-8", "replace"))
    if error is not None:
        raise InvalidRequest(error)
    return _parse(text.encode())


def _enum_converter(owner: type, spec: FieldSpec) -> Convert:
    assert spec.of is not None
    numbers = {name: member.value for name, member in spec.of.__members__.items()}  # type: ignore[attr-defined]
    inside = "" if spec.of.__name__ in TOP_LEVEL_ENUMS else f"{owner.__name__}."
    enum_name = f"etcdserverpb.{inside}{spec.of.__name__}"
    low, high = RANGES[Kind.ENUM]

    def to_enum(value: Any, depth: int) -> int:
        if type(value) is int and low <= value <= high:
            return value
        if type(value) is str:
            number: int | None = numbers.get(value)
            if number is not None:
                return number
            raise InvalidRequest(f"unknown value {json.dumps(json.dumps(value))} for enum {enum_name}")
        if (whole := _whole_number(value, low, high)) is not None:
            return whole
        raise InvalidRequest(wrong_type(value, "protoreflect.EnumNumber", literal=True))

    return to_enum


def wrong_type(value: Any, wanted: str, *, literal: bool = False) -> str:
    """Return Go's error text for a JSON value that does not fit the Go type ``wanted``."""
    if type(value) is bool:
        found = "bool"
    elif type(value) in (int, _Literal):
        found = f"number {value}" if literal else "number"
    else:
        found = {str: "string", list: "array", dict: "object"}[value.__class__]
    return f"json: cannot unmarshal {found} into Go value of type {wanted}"
