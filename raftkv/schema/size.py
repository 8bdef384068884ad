"""The protobuf size of a message, computed without encoding it. etcd's size limits use this measure.

As in proto3, a zero scalar takes no space, and a sub-message that is set takes its tag and length even if it
is empty. Enums and integers are varints, of ten bytes if negative. Repeated numbers are packed.
"""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

from raftkv.schema.base import FieldSpec, Kind, fields_of, is_flat
from raftkv.schema.codegen import link, make_function
from raftkv.schema.rows import Layout, Rows, source_of

Size = Callable[[Any], int]
_UINT64_MASK = (1 << 64) - 1

_VARINT_BYTES = tuple((bits + 6) // 7 for bits in range(65))
"""The size of a positive number's varint, by its bit length. A lookup is faster than a call."""

_CONTENT_BOUND = {Kind.BYTES: "len({})", Kind.STRING: "4 * len({})"}
"""Source of an expression for the most bytes that a field's content can take."""

_MAX_FIELD_BYTES = 11
"""The size of a field without its bytes, text or sub-message: a tag and the longest varint."""


def encoded_size(message: Any) -> int:
    """Return the size of ``message`` in protobuf, in bytes."""
    return sizer_of(message.__class__)(message)


def size_bound(message: Any, limit: int) -> int:
    """Return an upper bound on the size of ``message``, or any number above ``limit`` if the bound is.

    Every field counts, set or not, so the result also bounds the work of encoding. This is several times as
    fast as ``encoded_size``, and stops at the limit.
    """
    fixed = _fixed_bytes(message.__class__)
    return fixed + _bounder_of(message.__class__)(message, limit - fixed)


@cache
def _fixed_bytes(cls: type) -> int:
    return _MAX_FIELD_BYTES * len(fields_of(cls))


@cache
def _bounder_of(cls: type) -> Callable[[Any, int], int]:
    """Generate the function that bounds a message's size beyond ``_fixed_bytes``; see ``size_bound``."""
    namespace: dict[str, Any] = {"Rows": Rows}
    lines = ["total = 0"]
    for index, spec in enumerate(fields_of(cls)):
        fixed = 0
        add = _CONTENT_BOUND[spec.kind].format("value") if spec.kind in _CONTENT_BOUND else ""
        if spec.kind is Kind.MESSAGE:
            fixed = _fixed_bytes(spec.of)
            if is_flat(spec.of):  # needs no call
                texts = [one for one in fields_of(spec.of) if one.kind in _CONTENT_BOUND]
                add = " + ".join(_CONTENT_BOUND[one.kind].format(f"value.{one.name}") for one in texts)
            else:
                link(namespace, f"add{index}", _bounder_of, spec.of)
                add = f"add{index}(value, limit - total)"
        if spec.repeated:
            lines += _BOUND_ITEMS.format(
                name=spec.name, fixed=_MAX_FIELD_BYTES + fixed, add=f"total += {add}" if add else "break"
            ).splitlines()
        elif add:
            lines += [f"if value := message.{spec.name}:", f"    total += {add} + {fixed}"]
        elif fixed:
            lines.append(f"total += {fixed}")
    bound: Callable[[Any, int], int] = make_function(
        f"bound_{cls.__name__}", "message, limit", [*lines, "return total"], namespace
    )
    return bound


_BOUND_ITEMS = """\
items = message.{name}
total += {fixed} * len(items)
if type(items) is Rows and total <= limit:
    total += items.content_bytes()
else:
    for value in items:
        if total > limit:
            break
        {add}"""


def varint_size(number: int) -> int:
    """Return the size of ``number`` as a varint: 1 to 10 bytes."""
    if 0 <= number < 128:
        return 1
    return ((number & _UINT64_MASK).bit_length() + 6) // 7 or 1


@cache
def sizer_of(cls: type, layout: Layout | None = None) -> Size:
    """Generate the size function for a message class, or for its rows."""
    namespace: dict[str, Any] = {"varint_size": varint_size, "by_bits": _VARINT_BYTES}
    lines = ["total = 0"]
    for index, spec in enumerate(fields_of(cls)):
        if spec.kind is Kind.MESSAGE:
            link(namespace, f"size{index}", sizer_of, spec.of)
        lines += [f"if value := {source_of(spec.name, layout)}:", *_size_lines(spec, f"size{index}(%s)")]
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
