"""The cluster's feature level, which plays the role of etcd's cluster version.

A release that adds a command, a snapshot section or a rule for all members gets a higher level. Members
announce the level that they support, and the leader raises the cluster's level once all support a higher one.
It never decreases. A command above the cluster's level is not proposed, so no log or snapshot contains
anything that a member cannot read.
"""

from collections.abc import Iterable
from typing import ClassVar

from raftkv.errors import FormatTooNew
from raftkv.server.state.sections import CopiedDump, invalid_snapshot, pack_block, unpack_block

FIRST_LEVEL = 1
"""The level of the first log format. Assumed for a member or a log that states no level."""

WITH_LEASES, WITH_AUTH = 2, 3
"""The levels that introduced leases (and levels themselves), and users and roles."""

WITH_STORAGE_IDS = 4
"""The level from which the members' storage ids are recorded."""

WITH_NAMED_VOTERS = 5
"""The level from which only recorded data directories vote. Every member is recorded before it is reached."""

SUPPORTED_LEVEL = WITH_NAMED_VOTERS
"""The highest level that this version supports."""

BOOTSTRAP_LEVEL = WITH_AUTH
"""The level in a new cluster's first entry. It is fixed: founders of different releases must write the same
entry."""


def check_supported(level: int) -> None:
    """Raise FormatTooNew for a level that this version does not support."""
    if level > SUPPORTED_LEVEL:
        raise FormatTooNew(
            f"the cluster is at level {level}, which needs a later version; supported: {SUPPORTED_LEVEL}"
        )


class FeatureLevel:
    """The cluster's current feature level."""

    name: ClassVar[str] = "level"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self.number = FIRST_LEVEL

    def raise_to(self, number: int) -> None:
        """Raise the level to at least ``number``. Raises FormatTooNew if this version does not support it."""
        check_supported(number)
        self.number = max(self.number, number)

    def content(self) -> Iterable[int]:
        return (self.number,)

    def dump(self) -> CopiedDump:
        """See ``Section``: one block, which is empty at the first level."""
        return CopiedDump([pack_block(self.number) if self.number > FIRST_LEVEL else pack_block()])

    def load(self, data: bytes) -> None:
        """See ``Section``. Raises FormatTooNew too."""
        match unpack_block(data):
            case (int(number),) if number > FIRST_LEVEL:
                self.raise_to(number)
            case _:
                raise invalid_snapshot("no level")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False
