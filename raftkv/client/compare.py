"""Conditions for a transaction: ``compare.version("k").equals(3)``, ``compare.exists("k")``.

A missing key has version, revisions and lease 0, and every comparison of its value is false.
"""

from typing import cast

from raftkv.client.arguments import LeaseRef, id_of_lease, integer, wrong_type
from raftkv.client.keys import Text, as_bytes
from raftkv.schema.kv import Compare, CompareResult, CompareTarget

_FIELDS = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}


class Operand:
    """One field of a key, to be compared with a number or a value."""

    def __init__(self, key: Text, target: CompareTarget) -> None:
        self._key = as_bytes("key", key)
        self._target = target

    def equals(self, other: Text | int | LeaseRef) -> Compare:
        """Return the condition that the field equals ``other``."""
        return self._compare(CompareResult.EQUAL, other)

    def differs_from(self, other: Text | int | LeaseRef) -> Compare:
        """Return the condition that the field differs from ``other``."""
        return self._compare(CompareResult.NOT_EQUAL, other)

    def greater_than(self, other: Text | int | LeaseRef) -> Compare:
        """Return the condition that the field is greater than ``other``. Values compare bytewise."""
        return self._compare(CompareResult.GREATER, other)

    def less_than(self, other: Text | int | LeaseRef) -> Compare:
        """Return the condition that the field is less than ``other``. Values compare bytewise."""
        return self._compare(CompareResult.LESS, other)

    def _compare(self, result: CompareResult, other: object) -> Compare:
        field = _FIELDS[self._target]
        name = f"the {field} to compare with"
        compare = Compare(result=result, target=self._target, key=self._key)
        if self._target is CompareTarget.VALUE:
            compare.value = as_bytes(name, cast("Text", other))
        elif other is None:  # the checks below would take it for 0
            raise wrong_type(name, "an int", other)
        else:
            check = id_of_lease if self._target is CompareTarget.LEASE else integer
            setattr(compare, field, check(name, other))
        return compare


def version(key: Text) -> Operand:
    """Select the key's version: the number of puts since it was created."""
    return Operand(key, CompareTarget.VERSION)


def create_revision(key: Text) -> Operand:
    """Select the revision at which the key was created."""
    return Operand(key, CompareTarget.CREATE)


def mod_revision(key: Text) -> Operand:
    """Select the revision of the key's last put."""
    return Operand(key, CompareTarget.MOD)


def value(key: Text) -> Operand:
    """Select the key's value."""
    return Operand(key, CompareTarget.VALUE)


def lease(key: Text) -> Operand:
    """Select the id of the key's lease."""
    return Operand(key, CompareTarget.LEASE)


def exists(key: Text) -> Compare:
    """Return the condition that the key exists."""
    return create_revision(key).greater_than(0)


def missing(key: Text) -> Compare:
    """Return the condition that the key does not exist."""
    return create_revision(key).equals(0)
