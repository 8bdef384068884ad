"""Helpers that declare a message's fields with their protobuf number and type.

A message is a dataclass with slots in which every field has a ``Kind``. As in proto3, an absent field equals
its zero value: None for a sub-message, and an empty list for a repeated field. Enum fields hold plain
integers, because etcd preserves numbers that are not in the enum. All codecs are generated from these
declarations.
"""

import dataclasses
import sys
from enum import Enum, IntEnum
from functools import cache
from typing import Any, NamedTuple, dataclass_transform


class Kind(Enum):
    """The protobuf field types that the API uses."""

    BYTES = "bytes"
    STRING = "string"
    INT64 = "int64"
    UINT64 = "uint64"
    UINT32 = "uint32"
    BOOL = "bool"
    ENUM = "enum"
    MESSAGE = "message"


ZERO: dict[Kind, Any] = {
    Kind.BYTES: b"",
    Kind.STRING: "",
    Kind.INT64: 0,
    Kind.UINT64: 0,
    Kind.UINT32: 0,
    Kind.BOOL: False,
    Kind.ENUM: 0,
    Kind.MESSAGE: None,
}


class FieldSpec(NamedTuple):
    """A declared field. ``of`` is its enum or message class, and ``oneof`` the name of its group, if any."""

    name: str
    number: int
    kind: Kind
    repeated: bool
    of: type | None
    oneof: str


_GENERATED = ("__init__", "__repr__", "__eq__")


class _Deferred(NamedTuple):
    """Descriptor for a method in ``_GENERATED``. The first use of one replaces them all."""

    cls: type
    name: str

    def __get__(self, instance: object, owner: type) -> Any:
        # Under python -OO, Python 3.15 derives cls.__doc__ from __init__, so reading it would come back here.
        namespace = {"__doc__": self.cls.__name__, "__module__": self.cls.__module__}
        same_fields = type(self.cls.__name__, (self.cls,), namespace)
        methods = vars(dataclasses.dataclass(same_fields))
        for name in (*_GENERATED, "__dataclass_params__"):
            setattr(self.cls, name, methods[name])
        return methods[self.name].__get__(instance, owner)


@dataclass_transform()
def message_class[T](cls: type[T]) -> type[T]:
    """Like ``dataclass(slots=True)``, but compile the methods at their first use.

    A process uses few of the API's messages, and compiling all took a tenth of a member's start.
    """
    cls.__hash__ = None  # type: ignore[assignment,method-assign]
    cls = dataclasses.dataclass(cls, slots=True, init=False, repr=False, eq=False)
    for name in _GENERATED:
        setattr(cls, name, _Deferred(cls, name))
    return cls


def _field(kind: Kind, number: int, of: type | None = None, oneof: str = "") -> Any:
    return dataclasses.field(default=ZERO[kind], metadata={"spec": (number, kind, False, of, oneof)})


def bytes_(number: int, oneof: str = "") -> Any:
    """Declare a ``bytes`` field."""
    return _field(Kind.BYTES, number, oneof=oneof)


def string(number: int) -> Any:
    """Declare a ``str`` field."""
    return _field(Kind.STRING, number)


def int64(number: int, oneof: str = "") -> Any:
    """Declare a signed 64-bit field."""
    return _field(Kind.INT64, number, oneof=oneof)


def uint64(number: int) -> Any:
    """Declare an unsigned 64-bit field."""
    return _field(Kind.UINT64, number)


def uint32(number: int) -> Any:
    """Declare an unsigned 32-bit field."""
    return _field(Kind.UINT32, number)


def bool_(number: int) -> Any:
    """Declare a ``bool`` field."""
    return _field(Kind.BOOL, number)


def enum(number: int, of: type[IntEnum]) -> Any:
    """Declare a field of the enum ``of``. It is stored as an integer, which need not be in the enum."""
    return _field(Kind.ENUM, number, of)


def message(number: int, of: type, oneof: str = "") -> Any:
    """Declare an optional sub-message."""
    return _field(Kind.MESSAGE, number, of, oneof)


def repeated(number: int, of: type | Kind) -> Any:
    """Declare a list of sub-messages (a class), of enum values (an IntEnum) or of scalars (a Kind)."""
    if isinstance(of, Kind):
        kind, cls = of, None
    else:
        kind, cls = Kind.ENUM if issubclass(of, IntEnum) else Kind.MESSAGE, of
    return dataclasses.field(default_factory=list, metadata={"spec": (number, kind, True, cls, "")})


def forward(name: str) -> Any:
    """Refer by name to a message class that is declared later in the same module."""
    return name


@cache
def fields_of(cls: type) -> tuple[FieldSpec, ...]:
    """Return the declared fields of a message class, ordered by field number."""
    specs = []
    for field in dataclasses.fields(cls):
        number, kind, is_repeated, of, oneof = field.metadata["spec"]
        if isinstance(of, str):
            of = getattr(sys.modules[cls.__module__], of)
        specs.append(FieldSpec(field.name, number, kind, is_repeated, of, oneof))
    return tuple(sorted(specs, key=lambda spec: spec.number))


@cache
def is_flat(cls: type) -> bool:
    """Return whether a class has no lists or sub-messages, so that it can be encoded in one piece."""
    return all(spec.kind is not Kind.MESSAGE and not spec.repeated for spec in fields_of(cls))
