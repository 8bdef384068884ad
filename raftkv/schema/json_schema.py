"""OpenAPI 3.0 schemas for the messages' JSON form, derived from their declarations.

No field is required, because zero values are omitted. The schemas describe what a member writes. A member
also accepts lowerCamelCase names and unquoted 64-bit integers.
"""

from collections.abc import Iterable
from inspect import cleandoc
from typing import Any

from raftkv.schema.base import FieldSpec, Kind, fields_of

Schema = dict[str, Any]

_SCALARS: dict[Kind, Schema] = {
    Kind.BYTES: {"type": "string", "format": "byte"},
    Kind.STRING: {"type": "string"},
    Kind.INT64: {"type": "string", "format": "int64"},
    Kind.UINT64: {"type": "string", "format": "uint64"},
    Kind.UINT32: {"type": "integer", "minimum": 0, "maximum": (1 << 32) - 1},
    Kind.BOOL: {"type": "boolean"},
}


def reference(name: str) -> Schema:
    """Return a ``$ref`` to a named schema."""
    return {"$ref": f"#/components/schemas/{name}"}


def description_of(cls: type) -> str:
    """Return a class's docstring as Markdown."""
    return cleandoc(cls.__doc__ or "").replace("``", "`")


def schemas_of(classes: Iterable[type]) -> dict[str, Schema]:
    """Return the schemas of ``classes`` and all their sub-messages, keyed by class name, which is unique."""
    waiting, found = list(classes), dict[str, Schema]()
    while waiting:
        cls = waiting.pop()
        if cls.__name__ not in found:
            found[cls.__name__] = _schema_of(cls)
            waiting += [
                spec.of for spec in fields_of(cls) if spec.kind is Kind.MESSAGE and spec.of is not None
            ]
    return dict(sorted(found.items()))


def _schema_of(cls: type) -> Schema:
    specs = fields_of(cls)
    properties = {spec.name: _field(spec) for spec in specs}
    schema: Schema = {"type": "object", "description": description_of(cls), "properties": properties}
    if len({spec.oneof for spec in specs}) == 1 and specs[0].oneof:
        schema["maxProperties"] = 1  # the whole message is a single oneof
    return schema


def _field(spec: FieldSpec) -> Schema:
    if spec.kind is Kind.MESSAGE:
        assert spec.of is not None
        one = reference(spec.of.__name__)
    elif spec.kind is Kind.ENUM:
        assert spec.of is not None
        one = {"type": "string", "enum": list(spec.of.__members__)}  # type: ignore[attr-defined]
    else:
        one = _SCALARS[spec.kind]
    return {"type": "array", "items": one} if spec.repeated else one
