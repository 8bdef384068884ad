"""Values of events: checked for their shape, made hashable for the checks, and printed for messages."""

import json
from typing import Any, NamedTuple

TYPES = ("invoke", "ok", "fail", "info")
"""Types of events: the first begins an operation, the others complete it."""

_SEQUENCES = (list, tuple)
_PLAIN = frozenset({int, str, type(None)})
"""The types whose values ``frozen`` leaves as they are."""

_MAX_SHOWN = 80
"""Characters of a value in a message. The rest is cut off."""


class ShapeError(ValueError):
    """A value does not have the shape that the model expects. The message is for users."""


WRONG = (KeyError, IndexError, TypeError, ValueError, AttributeError)
"""Exceptions raised by reading a value of a wrong shape."""


def cause(error: Exception, expected: str) -> str:
    """Describe one of the ``WRONG`` exceptions in the user's terms."""
    if isinstance(error, KeyError):
        return f"the field {show(error.args[0])} is missing"
    return str(error) if isinstance(error, ShapeError) else f"expected {expected}"


def whole(value: Any) -> int:
    """Return an integer. Raises ``ShapeError`` for anything else."""
    if type(value) is not int:
        raise ShapeError(f"expected an integer, found {show(value)}")
    return value


def boolean(value: Any) -> bool:
    """Return true or false, also for 1, 0 and null. Raises ``ShapeError`` for anything else."""
    if value not in (True, False, None):
        raise ShapeError(f"expected true or false, found {show(value)}")
    return bool(value)


def sequence(value: Any) -> list[Any] | tuple[Any, ...]:
    """Return a list, vector or set. Raises ``ShapeError`` for anything else."""
    if not isinstance(value, _SEQUENCES):
        raise ShapeError(f"expected a list, found {show(value)}")
    return value


def frozen(value: Any) -> Any:
    """Return a hashable copy, in which true and false differ from 1 and 0."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, _SEQUENCES):
        if _PLAIN.issuperset(map(type, value)):  # most lists, and the long ones
            return tuple(value)
        return tuple(frozen(one) for one in value)
    if isinstance(value, dict):
        return tuple(sorted(((frozen(key), frozen(one)) for key, one in value.items()), key=repr))
    if isinstance(value, bool):
        return "#true" if value else "#false"
    return value


def show(value: Any) -> str:
    """Return a value as JSON, cut off if it is long."""
    text = json.dumps(value, ensure_ascii=False, skipkeys=True, default=_as_text)
    text = text.replace('"#true"', "true").replace('"#false"', "false")
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}..."


def show_name(value: Any) -> str:
    """Return a key or a name as ``show`` does, but a string without its quotes."""
    return value if isinstance(value, str) and value and not value.startswith("#") else show(value)


def escape_surrogates(text: str) -> str:
    """Write each lone surrogate as its JSON escape. A JSON string can hold one, but a UTF-8 file cannot."""
    return text.encode("utf-8", "backslashreplace").decode("utf-8")


def _as_text(value: Any) -> str:
    return value.decode("utf-8", "backslashreplace") if isinstance(value, bytes) else str(value)


class Maybe(NamedTuple):
    """A shape, or None."""

    shape: Any


class Many(NamedTuple):
    """A tuple of any length whose items all have one shape."""

    shape: Any


type Shape = Any
"""A type, a tuple of shapes, ``Maybe`` or ``Many``."""

type Shapes = dict[str, tuple[tuple[Shape, ...], Shape]]
"""Operation name -> the shapes of its arguments and of its response."""


def fits(value: Any, shape: Shape) -> bool:
    """Return whether a value has a shape. A bool does not count as an int."""
    if isinstance(shape, Maybe):
        return value is None or fits(value, shape.shape)
    if isinstance(shape, Many):
        return type(value) is tuple and all(fits(one, shape.shape) for one in value)
    if isinstance(shape, tuple):
        if type(value) is not tuple or len(value) != len(shape):
            return False
        return all(fits(item, item_shape) for item, item_shape in zip(value, shape, strict=True))
    return type(value) is shape
