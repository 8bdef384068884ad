"""Decoding of JSON to messages, as in etcd 3.5's gateway (jsonpb of grpc-gateway v1.16).

- Field names may be snake_case or lowerCamelCase; the latter wins if both are present.
- Unknown fields are ignored, and null means absent.
- 64-bit integers may be numbers or strings, and enums may be names or numbers.
- As in etcd 3.6, an integer may also be written as 60.0 or 6e1, and base64 may be URL-safe or unpadded.
- If several members of a oneof are set, one wins (here the last).
- Error texts are Go's. Nesting is limited to ``MAX_NESTING`` messages, whereas etcd has no limit.
"""

import json
import re
from binascii import a2b_base64
from collections.abc import Callable
from functools import cache, partial
from typing import Any, NoReturn

from raftkv.errors import InvalidRequest, TooManyOps
from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of
from raftkv.schema.codegen import link, make_function
from raftkv.schema.go_errors import MAX_DEPTH_TEXT, IllegalBase64, decode_base64, stream_error, text_error

Convert = Callable[[Any, int], Any]

MAX_NESTING = 150
"""Nested messages; more raise InvalidRequest. The deepest txn that a member serves needs 130."""

MAX_UNKNOWN_DEPTH = 10_000
"""Nested values in an unknown field, as in Go; more raise InvalidRequest."""

MAX_PARTS = 20_000
_MARKS = b",{["
_MAX_FINDS = 100
_SHORT_BYTES = 2048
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


_parser = json.JSONDecoder(parse_float=_Literal, parse_int=_parse_int, parse_constant=_parse_constant)


def decode[M](cls: type[M], body: bytes, max_parts: int = MAX_PARTS) -> M:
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
    message: M = decoder_of(cls, in_place=True)(value, 0)  # type: ignore[arg-type]  # a class is hashable
    return message


def _has_more_parts(body: bytes, limit: int) -> bool:
    """Return whether ``body`` has more than ``limit`` commas and opening brackets.

    ``find`` is tried first because it skips long values much faster than ``translate``.
    """
    if len(body) <= _SHORT_BYTES:
        return _count_marks(body) > limit
    found, index = 0, -1
    for mark in _MARKS:
        while (index := body.find(mark, index + 1)) >= 0:
            found += 1
            if found > _MAX_FINDS:
                return found > limit or _count_marks(body) > limit
    return found > limit


def _count_marks(body: bytes) -> int:
    return len(body) - len(body.translate(None, _MARKS))


def _parse(body: bytes) -> Any:
    text = body.lstrip(b" \t\r\n").decode("utf-8", "replace")
    if not text:
        return None
    try:
        return _parser.raw_decode(text)[0]
    except RecursionError:
        raise InvalidRequest(MAX_DEPTH_TEXT) from None
    except ValueError:
        raise InvalidRequest(stream_error(body) or "invalid JSON") from None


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


_READ_OBJECT = """\
if type(value) is not dict:
    raise InvalidRequest(wrong_type(value, OBJECT))
if depth > MAX_NESTING:
    raise InvalidRequest(MAX_DEPTH_TEXT.replace("[", "{"))
depth += 1
message = cls()
for key, item in value.items():
    if item is None:
        continue"""

_STORE_BYTES = """\
if type(item) is str:
    try:
        message.{name} = a2b_base64(item, strict_mode=True)
        continue
    except ValueError:
        pass
message.{name} = convert_{name}(item, depth)"""
"""Source that decodes standard base64 without calling the converter, which handles the other forms."""


@cache
def decoder_of[M](cls: type[M], *, in_place: bool = False) -> Callable[[Any, int], M]:
    """Generate the decoder for a message class. It takes a JSON object and its nesting depth.

    ``in_place`` overwrites the object's lists, so that each message reuses the memory of the item before it.
    """
    namespace = globals() | {"cls": cls, "a2b_base64": a2b_base64}
    specs = fields_of(cls)  # type: ignore[arg-type]  # mypy: a class is hashable
    declared, camel_cased = [], []  # members write the declared names, so those are compared first
    for spec in specs:
        link(namespace, f"convert_{spec.name}", partial(_converter, spec=spec, in_place=in_place), cls)
        rivals = [other for other in specs if spec.oneof and other.oneof == spec.oneof and other != spec]
        store = [f"        message.{other.name} = {ZERO[other.kind]!r}" for other in rivals]
        store += [f"        {line}" for line in _store_source(spec).splitlines()]
        declared.append(f"    elif key == {spec.name!r}:")
        if (camel := camel_case(spec.name)) != spec.name:
            declared.append(f"        if {camel!r} in value: continue")
            camel_cased += [f"    elif key == {camel!r}:", *store]
        declared += store
    lines = [*_READ_OBJECT.splitlines(), *declared, *camel_cased, "    else:", "        _check_depth(item)"]
    decode_object: Callable[[Any, int], M] = make_function(
        f"decode_{cls.__name__}", "value, depth", [*lines, "return message"], namespace
    )
    return decode_object


def _store_source(spec: FieldSpec) -> str:
    """Return the source that converts ``item`` and stores it in a field."""
    if spec.kind is Kind.BYTES and not spec.repeated:
        return _STORE_BYTES.format(name=spec.name)
    return f"message.{spec.name} = convert_{spec.name}(item, depth)"


def _converter(owner: type, spec: FieldSpec, *, in_place: bool) -> Convert:
    is_message = spec.kind is Kind.MESSAGE
    one = decoder_of(spec.of, in_place=in_place) if is_message else _scalar_converter(owner, spec)
    if not spec.repeated:
        return one
    zero = _element_zero(spec)

    def convert_list(value: Any, depth: int) -> Any:
        if type(value) is not list:
            raise InvalidRequest(wrong_type(value, LIST))
        items = value if in_place else value.copy()
        for index, item in enumerate(items):
            items[index] = zero() if item is None else one(item, depth)
        return items

    return convert_list


def _element_zero(spec: FieldSpec) -> Callable[[], Any]:
    if spec.of is not None:
        return spec.of
    return {Kind.BYTES: bytes, Kind.STRING: str, Kind.BOOL: bool}.get(spec.kind, int)


def _scalar_converter(owner: type, spec: FieldSpec) -> Convert:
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
            is_digits = value.isdecimal() and value.isascii() and len(value) <= _MAX_INTEGER_CHARS
            number = int(value) if is_digits and (value[0] != "0" or value == "0") else _parse_quoted(value)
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
