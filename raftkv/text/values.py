"""Formatter for values in messages and reports, so that no Python repr reaches a user."""

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from typing import Any


def plain(value: object) -> str:
    """Return a value as text: bytes decoded, sequences in brackets, records with their field names."""
    match value:
        case None:
            return "nothing"
        case Enum():
            return value.name.lower()
        case bool():
            return "true" if value else "false"
        case str():
            return value or '""'
        case bytes() | bytearray():
            return _escaped(value.decode("utf-8", "backslashreplace")) or '""'
        case BaseException():
            return f"{type(value).__name__}: {value}".removesuffix(": ")
    return _compound(value)


def counted(number: int, noun: str) -> str:
    """Return a number with its noun: "1 check", or "1,200 checks"."""
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"


def _compound(value: Any) -> str:
    if (names := _field_names(value)) or is_dataclass(value):
        items = ((name.replace("_", " "), getattr(value, name)) for name in names)
        shown = ", ".join(f"{name} {plain(item)}" for name, item in items if item not in (None, (), [], b""))
        return f"{type(value).__name__} ({shown or 'empty'})"
    if isinstance(value, Mapping):
        return "[" + ", ".join(f"{plain(key)}: {plain(item)}" for key, item in value.items()) + "]"
    if isinstance(value, set | frozenset):
        return "[" + ", ".join(sorted(map(plain, value))) + "]"
    if isinstance(value, tuple | list):
        return "[" + ", ".join(map(plain, value)) + "]"
    return str(value)


def _field_names(value: Any) -> list[str]:
    """Return the fields of a dataclass, a named tuple or a struct, and none for any other value."""
    if is_dataclass(value):
        return [field.name for field in fields(value)]
    return list(getattr(value, "_fields", None) or getattr(value, "__struct_fields__", ()))


def _escaped(text: str) -> str:
    return "".join(one if one.isprintable() else one.encode("unicode_escape").decode() for one in text)
