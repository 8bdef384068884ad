"""Serialization for the sandbox's pipe: plain values and raftkv's small immutable types.

The decoder must be safe on hostile input. A message names its types, and only named tuples and enums from
raftkv modules that are already loaded are accepted. Decoding calls nothing but their constructors.
"""

import sys
from collections.abc import Callable
from enum import Enum
from functools import cache
from typing import Any

import msgpack

LENGTH_BYTES = 4

MAX_MESSAGE_BYTES = 1 << 20
"""Size limit of one message. A larger one is rejected."""

TUPLE = msgpack.ExtType(0, b"")
"""The tag of a plain tuple. That of a named tuple or an enum has the type's name as its data."""


class _Tag:
    """The decoded first item of an array that is not a list. ``build`` makes the value from the others."""

    def __init__(self, build: Callable[[list[Any]], Any]) -> None:
        self.build = build


def framed(value: object) -> bytes:
    """Encode a value with a length prefix.

    Raises TypeError for an unsupported type or a huge integer, and ValueError if the message is too large.
    """
    data: bytes = _PACKER.pack(value)
    if len(data) > MAX_MESSAGE_BYTES:
        raise ValueError(f"a message of {len(data)} bytes is too large")
    return len(data).to_bytes(LENGTH_BYTES, "big") + data


def unpack(data: bytes) -> Any:
    """Decode a message without its length prefix. Malformed input can raise any exception."""
    return msgpack.unpackb(data, strict_map_key=False, list_hook=_untagged, ext_hook=_decoded_tag)


def _tagged(value: Any) -> list[Any]:
    """Convert a value that msgpack does not know to an array that starts with a tag."""
    kind: Any = type(value)
    if kind is tuple:
        return [TUPLE, *value]
    return [_tag(kind), *value] if isinstance(value, tuple) else [_tag(kind), value.name]


_PACKER = msgpack.Packer(default=_tagged, strict_types=True)


@cache
def _tag(kind: Any) -> msgpack.ExtType:
    if not (issubclass(kind, Enum) or (issubclass(kind, tuple) and hasattr(kind, "_fields"))):
        raise TypeError(f"a value of type {kind.__name__} cannot be sent to the grader")
    return msgpack.ExtType(0, f"{kind.__module__}:{kind.__qualname__}".encode())


def _untagged(items: list[Any]) -> Any:
    """Undo ``_tagged``."""
    return items.pop(0).build(items) if items and type(items[0]) is _Tag else items


@cache
def _decoded_tag(_code: int, name: bytes) -> _Tag:
    if not name:
        return _Tag(tuple)
    kind = _find(name.decode())
    return _Tag((lambda items: kind[items[0]]) if issubclass(kind, Enum) else kind._make)


def _find(name: str) -> Any:
    """Look up a type by name. Raises ValueError unless it is a named tuple or enum of raftkv."""
    module, _, kind = name.partition(":")
    found = getattr(sys.modules.get(module), kind, None) if module.startswith("raftkv.") else None
    is_value = isinstance(found, type) and (issubclass(found, Enum) or hasattr(found, "_fields"))
    if not is_value or found.__module__ != module:
        raise ValueError(f"{name:.60} is not a value type of raftkv")
    return found
