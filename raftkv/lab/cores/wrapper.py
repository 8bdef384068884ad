"""The base class of everything that wraps a core."""

from abc import ABC, abstractmethod
from typing import Any, ClassVar

from raftkv.raft.messages import Message
from raftkv.raft.types import Change, Part, PeerEvent, Snapshot, Status


class CoreWrapper(ABC):
    """Base class for a wrapper around a core.

    Every method of ``Consensus`` that returns nothing goes through ``_call``. A subclass implements
    ``_call``, ``status`` and ``ready``.
    """

    parts: ClassVar[frozenset[Part]] = frozenset()
    """The optional parts. Each instance replaces this with the parts of the core that it wraps."""

    @abstractmethod
    def _call(self, method: str, *arguments: Any) -> Any:
        """Call a method of the core inside."""

    @abstractmethod
    def status(self) -> Status:
        """Return the status of the core inside."""

    @property
    def leader(self) -> int:
        return self.status().leader

    @property
    def current_term(self) -> int:
        return self.status().term

    def tick(self, intervals: int = 1) -> None:
        self._call("tick", intervals)

    def step(self, message: Message) -> None:
        self._call("step", message)

    def propose(self, data: bytes) -> None:
        self._call("propose", data)

    def read_index(self, context: int) -> None:
        self._call("read_index", context)

    def propose_change(self, change: Change, context: bytes) -> None:
        self._call("propose_change", change, context)

    def transfer_leadership(self, target: int) -> None:
        self._call("transfer_leadership", target)

    def report(self, peer: int, event: PeerEvent) -> None:
        self._call("report", peer, event)

    def persisted(self, number: int) -> None:
        self._call("persisted", number)

    def applied(self, index: int) -> None:
        self._call("applied", index)

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        self._call("compacted", snapshot, first_index)
