"""Conversion between messages and positional lists, which msgpack encodes into the Raft log.

A message becomes the list of its field values, ordered by field number. Trailing zero values are omitted, so
new fields can be appended without a new format version. A sub-message is a nested list, or None if it is
absent. Bytes, strings, integers and booleans are stored unchanged.
"""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any, NoReturn

from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of
from raftkv.schema.codegen import link, make_function

Packer = Callable[[Any], list[Any]]

SCALAR_TYPE: dict[Kind, type] = {
    Kind.BYTES: bytes,
    Kind.STRING: str,
    Kind.INT64: int,
    Kind.UINT64: int,
    Kind.UINT32: int,
    Kind.BOOL: bool,
    Kind.ENUM: int,
}


def pack(message: Any) -> list[Any]:
    """Return the positional form of ``message``."""
    return packer_of(message.__class__)(message)


def unpack[M](cls: type[M], values: Sequence[Any]) -> M:
    """Build a ``cls`` from its positional form, a list or tuple.

    Raises ValueError if ``values`` does not fit.
    """
    unpacked: M = unpacker_of(cls)(values)  # type: ignore[arg-type]  # mypy: a class is hashable
    return unpacked


@cache
def packer_of(cls: type) -> Packer:
    """Generate the packing function for a message class."""
    namespace: dict[str, Any] = {}
    values: list[str] = []
    lines = ["return []"]
    for index, spec in enumerate(fields_of(cls)):
        value = field = f"message.{spec.name}"
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"pack{index}", packer_of, spec.of)
            # a sub-message is truthy even if all its fields are zero
            value = f"{field} and pack{index}({field})"
            if spec.repeated:  # a comprehension calls Python functions faster than map does
                value = f"[pack{index}(item) for item in {field}]"
        values.append(value)
        lines.insert(0, f"if {field}: return [{', '.join(values)}]")
    pack_fields: Packer = make_function(f"pack_{cls.__name__}", "message", lines, namespace)
    return pack_fields


@cache
def unpacker_of[M](cls: type[M]) -> Callable[[Sequence[Any]], M]:
    """Generate the unpacking function for a message class."""
    specs = fields_of(cls)  # type: ignore[arg-type]  # mypy: a class is hashable
    namespace: dict[str, Any] = {"cls": cls, "refuse": partial(_reject, cls), "scalars": _unpack_scalars}
    namespace["absent"] = [list(map(_absent, specs[count:])) for count in range(len(specs) + 1)]
    namespace["sequences"] = (list, tuple)
    names = [f"v{index}" for index in range(len(specs))]
    lines = [f"if type(values) not in sequences or len(values) > {len(specs)}:", "    refuse(values)"]
    if specs:
        lines.append(f"{', '.join(names)}, = [*values, *absent[len(values)]]")
    for index, (name, spec) in enumerate(zip(names, specs, strict=True)):
        namespace |= {f"type{index}": SCALAR_TYPE.get(spec.kind), f"spec{index}": spec}
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"unpack{index}", unpacker_of, spec.of)
        if spec.repeated:
            lines += [f"if type({name}) not in sequences:", f"    refuse(values, spec{index})"]
            items = (
                f"[unpack{index}(item) for item in {name}]"
                if spec.kind is Kind.MESSAGE
                else f"scalars(spec{index}, {name})"
            )
            lines.append(f"{name} = {items} if {name} else []")
        elif spec.kind is Kind.MESSAGE:
            lines += [f"if {name} is not None:", f"    {name} = unpack{index}({name})"]
        else:
            lines += [f"if type({name}) is not type{index}:", f"    refuse(values, spec{index})"]
    lines.append(f"return cls({', '.join(names)})")
    unpack_fields: Callable[[Sequence[Any]], M] = make_function(
        f"unpack_{cls.__name__}", "values", lines, namespace
    )
    return unpack_fields


def _absent(spec: FieldSpec) -> Any:
    return () if spec.repeated else ZERO[spec.kind]


def _unpack_scalars(spec: FieldSpec, value: Any) -> list[Any]:
    if any(type(item) is not SCALAR_TYPE[spec.kind] for item in value):
        raise ValueError(f"{spec.name} has an element that is not of type {spec.kind.value}: {value!r:.80}")
    return list(value)


def _reject(cls: type, values: Any, spec: FieldSpec | None = None) -> NoReturn:
    wrong = ""
    if spec is not None:
        wrong = f", {spec.name} is not " + ("a list" if spec.repeated else f"of type {spec.kind.value}")
    raise ValueError(f"not the fields of a {cls.__name__}{wrong}: {values!r:.80}")
