"""Changes as JSON: ``rev``, ``type`` (put or delete), ``key``, ``value``, ``create`` and what else is known.

``create`` tells whether the key was new. Keys and values are text; bytes that are none are kept as JSON's
lone surrogates.
"""

from collections.abc import Iterable
from typing import Any

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.values import ShapeError, boolean, show, whole


def as_text(value: bytes | None) -> str | None:
    """Decode bytes to text that ``as_bytes`` converts back without loss."""
    return None if value is None else value.decode("utf-8", "surrogateescape")


def as_bytes(value: str | None) -> bytes | None:
    """Encode text from JSON as bytes."""
    return None if value is None else value.encode("utf-8", "surrogateescape")


def key_of(item: dict[str, Any], name: str = "key") -> bytes:
    """Return a required field as bytes. Raises ``ValueError`` if it is null."""
    found = as_bytes(item[name])
    if found is None:
        raise ShapeError(f"{name} is null")
    return found


def value_of(item: dict[str, Any]) -> bytes | None:
    """Return the value of a change or an event, None for a deletion. Raises ``ValueError``."""
    if item["type"] not in ("put", "delete"):
        raise ShapeError(f"the type of a change is put or delete, not {show(item['type'])}")
    return None if item["type"] == "delete" else key_of(item, "value")


def changes_of(items: Iterable[dict[str, Any]]) -> list[Change]:
    """Parse a change log from JSON objects in revision order.

    A missing create revision is derived from ``create`` and the earlier changes. Raises ``KeyError``,
    ``TypeError``, ``ValueError`` or ``AttributeError`` for malformed input.
    """
    created: dict[bytes, int] = {}
    changes: list[Change] = []
    last = 0
    for item in items:
        revision, key, value = whole(item["rev"]), key_of(item), value_of(item)
        if revision < last:
            raise ShapeError(f"revision {revision} follows {last}")
        last = revision
        create = 0
        if value is not None:
            create = whole(
                item.get("create_revision", revision if boolean(item["create"]) else created.get(key, 0))
            )
        created[key] = create
        rest = (whole(item.get("version", 0)), whole(item.get("lease", 0)))
        changes.append(Change(revision, key, value, create, *rest))
    return changes


def change_object(change: Change) -> dict[str, Any]:
    """Return a change as a JSON object."""
    return {
        "rev": change.revision,
        "type": "delete" if change.value is None else "put",
        "key": as_text(change.key),
        "value": as_text(change.value),
        "create": change.value is not None and change.create_revision == change.revision,
        "create_revision": change.create_revision,
        "version": change.version,
        "lease": change.lease,
    }
