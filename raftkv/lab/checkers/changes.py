"""The change log: every write that the system itself recorded, independent of clients' responses."""

from typing import NamedTuple


class Change(NamedTuple):
    """One change of one key in the system's change log. ``value`` is None for a deletion."""

    revision: int
    key: bytes
    value: bytes | None
    create_revision: int = 0
    version: int = 0
    lease: int = 0
