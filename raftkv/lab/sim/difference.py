"""Finds the place at which an observed value differs from the expected one, for failure reports."""

from dataclasses import fields, is_dataclass
from typing import Any

from raftkv.schema.rows import Rows
from raftkv.text.values import plain

MAX_VALUE_CHARS = 150
_NOTHING = object()


def difference(found: object, expected: object, path: str = "the value") -> str:
    """Name the first innermost part that differs, with both of its values. Return "" if there is none."""
    if found == expected:
        return ""
    if isinstance(found, Rows):
        found = list(found)
    if type(found) is type(expected):
        found_parts, expected_parts = _parts(found), _parts(expected)
        for name in found_parts | expected_parts:
            found_part, expected_part = found_parts.get(name, _NOTHING), expected_parts.get(name, _NOTHING)
            if text := difference(found_part, expected_part, path + name):
                return text
    return f"{path} is {_text(found)}, expected {_text(expected)}"


def _parts(value: Any) -> dict[str, object]:
    """Return the parts of a value by the suffix that selects each, such as ``.key`` or ``[3]``."""
    if is_dataclass(value) and not isinstance(value, type):
        return {f".{field.name}": getattr(value, field.name) for field in fields(value)}
    if hasattr(value, "_fields"):
        return {f".{name}": part for name, part in value._asdict().items()}
    if isinstance(value, dict):
        return {f"[{name}]": part for name, part in value.items()}
    # A short tuple is a row, whose fields make sense only together.
    is_sequence = isinstance(value, list) or (
        isinstance(value, tuple) and len(plain(value)) > MAX_VALUE_CHARS
    )
    return {f"[{place}]": part for place, part in enumerate(value)} if is_sequence else {}


def _text(value: object) -> str:
    if value is _NOTHING:
        return "nothing"
    text = value.__name__ if isinstance(value, type) else plain(value)
    return text if len(text) <= MAX_VALUE_CHARS else f"{text[:MAX_VALUE_CHARS]}..."
