"""Extension points of a member, through which the test lab adds faults, checks and other cores."""

from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from typing import Final

from raftkv.platform import clock
from raftkv.raft import Consensus, make_core
from raftkv.server.api.http.replies import EndpointHandler
from raftkv.server.config import Config
from raftkv.server.node.node import Node
from raftkv.server.node.transport import Transport
from raftkv.server.storage.disk import Disk
from raftkv.server.storage.wal import SEGMENT_BYTES
from raftkv.trace import Emit, FaultSet

LOG: Final = "log"
SNAPSHOTS: Final = "snapshots"
"""Names of a member's two disks."""

Names = Callable[[], Mapping[int, str]]
"""Returns the members' names by id; the name is empty if a member has not published one."""


class Hooks:
    """Hooks that change nothing, as used in production. ``raftkv.lab.member`` overrides them."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.segment_bytes = SEGMENT_BYTES

    def time(self) -> float:
        """Return the wall clock, in seconds since the epoch."""
        return clock.wall()

    def now(self) -> datetime:
        """Return the wall clock as a date."""
        return datetime.fromtimestamp(self.time(), UTC)

    def disk(self, name: str, disk: Disk) -> Disk:
        """Return the disk to use for ``LOG`` or ``SNAPSHOTS``."""
        return disk

    def transport(self, transport: Transport, member_id: int) -> Transport:
        """Return the peer transport that the node uses."""
        return transport

    def faults(self) -> list[FaultSet]:
        """Return the injected faults that are in effect."""
        return []

    def routes(self, node: Node, names: Names, emit: Emit) -> Mapping[str, EndpointHandler]:
        """Return additional endpoints for the client port."""
        return {}

    def core_factory(self, emit: Emit, resources: AsyncExitStack) -> Callable[..., Consensus]:
        """Return the function that builds the consensus core; it is called like ``raft.make_core``."""
        return make_core

    @staticmethod
    def describe_bugs(config: Config, errors: list[BaseException]) -> str:
        """Return a one-line summary of the unexpected exceptions that stopped the member."""
        texts = (f"{type(error).__name__}: {error}".removesuffix(": ") for error in errors)
        return f"internal error: {'; '.join(texts)}"
