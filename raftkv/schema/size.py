"""The protobuf size of a message, computed without encoding it. etcd's size limits use this measure.

As in proto3, a zero scalar takes no space, and a sub-message that is set takes its tag and length even if it
is empty. Enums and integers are varints, of ten bytes if negative. Repeated numbers are packed.
"""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from raftkv.schema.base import FieldSpec, Kind, fields_of
from raftkv.schema.codegen import link, make_function

Size = Callable[[Any], int]
_UINT64_MASK = (1 << 64) - 1

_VARINT_BYTES = tuple((bits + 6) // 7 for bits in range(65))
"""The size of a positive number's varint, by its bit length. A lookup is faster than a call."""


def encoded_size(message: Any) -> int:
    """Return the size of ``message`` in protobuf, in bytes."""
    return sizer_of(message.__class__)(message)


def varint_size(number: int) -> int:
    """Return the size of ``number`` as a varint: 1 to 10 bytes."""
    if 0 <= number < 128:
        return 1
    return ((number & _UINT64_MASK).bit_length() + 6) // 7 or 1


@cache
def sizer_of(cls: type) -> Size:
    """Generate the size function for a message class."""
    namespace: dict[str, Any] = {"varint_size": varint_size, "by_bits": _VARINT_BYTES}
    lines = ["total = 0"]
    for index, spec in enumerate(fields_of(cls)):
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"size{index}", sizer_of, spec.of)
        lines += [f"value = message.{spec.name}", "if value:", *_size_lines(spec, f"size{index}(%s)")]
    size: Size = make_function(f"size_of_{cls.__name__}", "message", [*lines, "return total"], namespace)
    return size


def _size_lines(spec: FieldSpec, nested: str) -> Iterator[str]:
    """Yield the source lines that add a non-zero field's size. ``nested`` computes a sub-message's size."""
    tag = varint_size(spec.number << 3)
    if spec.kind in (Kind.BYTES, Kind.STRING, Kind.MESSAGE):
        content = {Kind.BYTES: "len(%s)", Kind.STRING: "len(%s.encode())"}.get(spec.kind, nested)
        # most lengths fit into one byte, so that case comes first
        one = f"total += {tag + 1} + size if size < 128 else {tag} + by_bits[size.bit_length()] + size"
        if spec.repeated:
            yield "    for item in value:"
            yield f"        size = {content % 'item'}"
            yield f"        {one}"
        else:
            yield f"    size = {content % 'value'}"
            yield f"    {one}"
    elif spec.repeated:
        yield "    size = sum(map(varint_size, value))"
        yield f"    total += {tag} + varint_size(size) + size"
    elif spec.kind is Kind.BOOL:
        yield f"    total += {tag + 1}"
    else:
        yield f"    total += {tag} + (by_bits[value.bit_length()] if value > 0 else 10)"
