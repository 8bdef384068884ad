"""Placeholder."""

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import Any

from raftkv.classroom.grading.far import RemoteObject
from raftkv.classroom.grading.news import NO_CHANGE, StatusDecoder
from raftkv.classroom.grading.talking_core import CallResult
from raftkv.errors import MemberRemoved, ProposalDropped
from raftkv.lab.rafttest.group import LongestTimeouts
from raftkv.raft import Change, Entry, HardState, Message, Part, PeerEvent, Ready, Snapshot, Status
from raftkv.trace import Emit


class RemoteCoreFactory:
    """Factory of cores in the sandbox; see ``CoreMaker``. ``parts`` are the features to test."""

    def __init__(self, code: RemoteObject, parts: frozenset[Part]) -> None:
        self._code = code
        self.parts = parts
        self._rng: Random | None = None
        self._number = 0

    def __call__(
        self,
        node_id: int,
        entries: Sequence[Entry],
        hard_state: HardState,
        *,
        rng: Random,
        election_ticks: int,
        emit: Emit,
        **options: Any,
    ) -> "RemoteCore":
        """Create a member's core. All cores of a cluster share one random generator in the sandbox."""
        state = None
        if rng is not self._rng:
            self._rng, self._number = rng, self._number + 1
            state = None if isinstance(rng, LongestTimeouts) else rng.getstate()
        disk = node_id, tuple(entries), hard_state
        return RemoteCore(self._code((self._number, state), disk, options), self.parts, emit)


class RemoteCore:
    """Proxy for one core in the sandbox. Implements ``raftkv.raft.Consensus``.

    Each response carries everything that the harness reads next, so ``status`` needs no request.
    """

    def __init__(self, remote: RemoteObject, parts: frozenset[Part], emit: Emit) -> None:
        self.parts = parts
        self._remote, self._emit = remote, emit
        self._ready: deque[Ready | None] = deque()
        self._decoder = StatusDecoder()
        self._call("ready")

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("_") or name == "parts":
            super().__setattr__(name, value)
        else:
            self._remote.tune(name, value)

    def _call(self, method: str, *arguments: Any) -> None:
        result = self._remote.call(method, *arguments)
        if not isinstance(result, CallResult):
            raise TypeError("the response is not a CallResult")
        if result.delta != NO_CHANGE:
            self._decoder.decode(result.delta)
        for event in result.events:
            self._emit(event)
        while None in self._ready:  # "nothing is ready" held only before this call
            self._ready.remove(None)
        self._ready += result.ready
        if result.refusal is not None:
            raise (MemberRemoved if result.removed else ProposalDropped)(result.refusal)

    @property
    def leader(self) -> int:
        """See ``Consensus``."""
        return self._decoder.status.leader

    @property
    def current_term(self) -> int:
        """See ``Consensus``."""
        return self._decoder.status.term

    def status(self) -> Status:
        """See ``Consensus``."""
        return self._decoder.status

    def ready(self) -> Ready | None:
        """See ``Consensus``."""
        if not self._ready:
            self._call("ready")
        return self._ready.popleft()

    def tick(self, intervals: int = 1) -> None:
        """See ``Consensus``."""
        self._call("tick", intervals)

    def step(self, message: Message) -> None:
        """See ``Consensus``."""
        self._call("step", message)

    def propose(self, data: bytes) -> None:
        """See ``Consensus``."""
        self._call("propose", data)

    def read_index(self, context: int) -> None:
        """See ``Consensus``."""
        self._call("read_index", context)

    def propose_change(self, change: Change, context: bytes) -> None:
        """See ``Consensus``."""
        self._call("propose_change", change, context)

    def transfer_leadership(self, target: int) -> None:
        """See ``Consensus``."""
        self._call("transfer_leadership", target)

    def report(self, peer: int, event: PeerEvent) -> None:
        """See ``Consensus``."""
        self._call("report", peer, event)

    def persisted(self, number: int) -> None:
        """See ``Consensus``."""
        self._call("persisted", number)

    def applied(self, index: int) -> None:
        """See ``Consensus``."""
        self._call("applied", index)

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        """See ``Consensus``."""
        self._call("compacted", snapshot, first_index)
