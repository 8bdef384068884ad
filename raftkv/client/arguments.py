"""Checks of the clients' arguments. A wrong type raises a TypeError that names the argument."""

import math
import operator
from collections.abc import Iterable
from typing import SupportsFloat, SupportsIndex, SupportsInt, TypeGuard


class LeaseRef:
    """Base class of ``Lease`` and ``BlockingLease``, which are accepted wherever a lease id is."""

    id: int


def wrong_type(name: str, expected: str, value: object) -> TypeError:
    """Return the error for an argument of the wrong type."""
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def instance[T](name: str, value: object, kind: type[T], expected: str) -> T:
    """Return ``value`` if it is a ``kind``. The error describes that type as ``expected``."""
    if not isinstance(value, kind):
        raise wrong_type(name, expected, value)
    return value


def _is_number(value: object) -> TypeGuard[SupportsFloat]:
    """Return whether ``value`` is a number of any type, such as Decimal or one of NumPy's, but not a bool."""
    return isinstance(value, SupportsFloat | SupportsIndex) and not isinstance(value, bool)


def integer(name: str, value: object, expected: str = "an int") -> int:
    """Return a whole number as an int. None counts as 0, which means "not set" in etcd's API."""
    if type(value) is int:  # the checks below are slow
        return value
    if value is None:
        return 0
    if _is_number(value):
        if isinstance(value, SupportsIndex):
            return operator.index(value)
        if float(value).is_integer() and isinstance(value, SupportsInt):
            return int(value)  # not of the float, which is too coarse for an id
    raise wrong_type(name, expected, value)


def flag(name: str, value: object) -> bool:
    """Return a boolean option. None counts as False."""
    if value is not None and not isinstance(value, bool) and not _is_number(value):
        raise wrong_type(name, "a bool", value)
    return bool(value)


def duration(name: str, value: object) -> float:
    """Return a number of seconds. Raises ValueError if it is negative."""
    if not _is_number(value):
        raise wrong_type(name, "a number of seconds", value)
    seconds = float(value)
    if seconds < 0 or math.isnan(seconds):
        raise ValueError(f"{name} must be 0 or more seconds, not {value}")
    return seconds


def ttl_seconds(value: object) -> int:
    """Return a TTL in whole seconds, rounded up."""
    if _is_number(value) and math.isfinite(value):
        return math.ceil(value)
    if value is None:
        raise wrong_type("ttl", "a number of seconds", value)
    return integer("ttl", value, "a number of seconds")


def id_of_lease(name: str, value: object) -> int:
    """Return the id of a lease that is given as an object or as its id."""
    return value.id if isinstance(value, LeaseRef) else integer(name, value, "a Lease or its id")


def url_list(name: str, value: object) -> list[str]:
    """Return one URL, several separated by commas, or a collection of URLs, as a list."""
    if isinstance(value, str):
        return [url.strip() for url in value.split(",") if url.strip()]
    if isinstance(value, bytes) or not isinstance(value, Iterable):
        raise wrong_type(name, "a URL or a list of URLs", value)
    return [instance(f"each of {name}", url, str, "a str") for url in value]


def credentials(login: object) -> tuple[str, str] | None:
    """Return the ``login`` argument. The error does not show the password."""
    match login:
        case None:
            return None
        case (str(user), str(password)):
            return user, password
    raise TypeError("login must be a pair of str: (user, password)")
