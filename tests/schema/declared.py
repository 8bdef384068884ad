"""Every declared message as a class of Google's protobuf library, built from the declarations at run time."""

import dataclasses
import inspect
from enum import IntEnum
from functools import cache
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from raftkv.schema import auth, cluster, election, health, kv, lease, lock, maintenance, watch
from raftkv.schema.base import Kind, fields_of

FieldProto = descriptor_pb2.FieldDescriptorProto
TYPES = {
    Kind.BYTES: FieldProto.TYPE_BYTES,
    Kind.STRING: FieldProto.TYPE_STRING,
    Kind.INT64: FieldProto.TYPE_INT64,
    Kind.UINT64: FieldProto.TYPE_UINT64,
    Kind.UINT32: FieldProto.TYPE_UINT32,
    Kind.BOOL: FieldProto.TYPE_BOOL,
    Kind.ENUM: FieldProto.TYPE_ENUM,
    Kind.MESSAGE: FieldProto.TYPE_MESSAGE,
}
MODULES = (auth, cluster, election, health, kv, lease, lock, maintenance, watch)


@cache
def message_classes() -> dict[str, type]:
    """Return every declared message class by its name."""
    found = {}
    for module in MODULES:
        for name, cls in inspect.getmembers(module, dataclasses.is_dataclass):
            assert isinstance(cls, type)
            assert found.setdefault(name, cls) is cls, f"{name} is declared twice"
    return found


@cache
def google_classes() -> dict[str, Any]:
    """Return Google's classes for the same messages."""
    file = descriptor_pb2.FileDescriptorProto(name="raftkv.proto", package="raftkv", syntax="proto3")
    enums: dict[str, type[IntEnum]] = {}
    for name, cls in message_classes().items():
        message = file.message_type.add(name=name)
        oneofs: list[str] = []
        for spec in fields_of(cls):
            field = message.field.add(name=spec.name, number=spec.number, type=TYPES[spec.kind])
            field.label = FieldProto.LABEL_REPEATED if spec.repeated else FieldProto.LABEL_OPTIONAL
            if spec.of is not None:
                field.type_name = f".raftkv.{spec.of.__name__}"
            if spec.kind is Kind.ENUM:
                assert spec.of is not None
                assert issubclass(spec.of, IntEnum)
                enums[spec.of.__name__] = spec.of
            if spec.oneof:
                if spec.oneof not in oneofs:
                    oneofs.append(spec.oneof)
                    message.oneof_decl.add(name=spec.oneof)
                field.oneof_index = oneofs.index(spec.oneof)
    for name, enum in enums.items():
        declared = file.enum_type.add(name=name)
        for member in enum:
            declared.value.add(name=f"{name}_{member.name}", number=member.value)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {
        name: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"raftkv.{name}"))
        for name in message_classes()
    }


def to_google(message: Any) -> Any:
    """Convert a message to the corresponding class of Google's library."""
    made = google_classes()[type(message).__name__]()
    for spec in fields_of(type(message)):
        value = getattr(message, spec.name)
        if not value:
            continue
        if spec.kind is not Kind.MESSAGE:
            if spec.repeated:
                getattr(made, spec.name).extend(value)
            else:
                setattr(made, spec.name, value)
        elif spec.repeated:
            getattr(made, spec.name).extend(map(to_google, value))
        else:
            getattr(made, spec.name).CopyFrom(to_google(value))
    return made
