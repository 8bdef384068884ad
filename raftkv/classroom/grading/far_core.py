"""A core in a box, as the harness knows cores: an answer brings all that the harness asks next."""

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import Any

from raftkv.classroom.grading.far import FarThing
from raftkv.classroom.grading.news import NOTHING, StatusListener
from raftkv.classroom.grading.talking_core import Account
from raftkv.errors import MemberRemoved, ProposalDropped
from raftkv.lab.rafttest.group import LongestTimeouts
from raftkv.raft import Change, Entry, HardState, Message, Part, PeerEvent, Ready, Snapshot, Status
from raftkv.trace import Emit


class FarCores:
    """Makes cores in a box; see ``CoreMaker``. ``parts``: what they have to have."""

    def __init__(self, code: FarThing, parts: frozenset[Part]) -> None:
        self._code = code
        self.parts = parts
        self._chance: Random | None = None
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
    ) -> "FarCore":
        """Make the core of a member. All cores of a group draw from one generator, which is in the box."""
        state = None
        if rng is not self._chance:
            self._chance, self._number = rng, self._number + 1
            state = None if isinstance(rng, LongestTimeouts) else rng.getstate()
        disk = node_id, tuple(entries), hard_state
        return FarCore(self._code((self._number, state), disk, options), self.parts, emit)


class FarCore:
    """One core; fulfils ``raftkv.raft.Consensus``."""

    def __init__(self, far: FarThing, parts: frozenset[Part], emit: Emit) -> None:
        self.parts = parts
        self._far, self._emit = far, emit
        self._ready: deque[Ready | None] = deque()
        self._told = StatusListener()
        self._call("ready")

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("_") or name == "parts":
            super().__setattr__(name, value)
        else:
            self._far.tune(name, value)

    def _call(self, method: str, *arguments: Any) -> None:
        account = self._far.call(method, *arguments)
        if not isinstance(account, Account):
            raise TypeError("that is no account of a call")
        if account.news != NOTHING:
            self._told.hear(account.news)
        for event in account.events:
            self._emit(event)
        while None in self._ready:  # it was true before this call
            self._ready.remove(None)
        self._ready += account.ready
        if account.refusal is not None:
            raise (MemberRemoved if account.removed else ProposalDropped)(account.refusal)

    @property
    def leader(self) -> int:
        """See ``Consensus``; so all others."""
        return self._told.status.leader

    @property
    def current_term(self) -> int:
        """See there."""
        return self._told.status.term

    def status(self) -> Status:
        """See there."""
        return self._told.status

    def ready(self) -> Ready | None:
        """See there."""
        if not self._ready:
            self._call("ready")
        return self._ready.popleft()

    def tick(self, intervals: int = 1) -> None:
        """See there."""
        self._call("tick", intervals)

    def step(self, message: Message) -> None:
        """See there."""
        self._call("step", message)

    def propose(self, data: bytes) -> None:
        """See there."""
        self._call("propose", data)

    def read_index(self, context: int) -> None:
        """See there."""
        self._call("read_index", context)

    def propose_change(self, change: Change, context: bytes) -> None:
        """See there."""
        self._call("propose_change", change, context)

    def transfer_leadership(self, target: int) -> None:
        """See there."""
        self._call("transfer_leadership", target)

    def report(self, peer: int, event: PeerEvent) -> None:
        """See there."""
        self._call("report", peer, event)

    def persisted(self, number: int) -> None:
        """See there."""
        self._call("persisted", number)

    def applied(self, index: int) -> None:
        """See there."""
        self._call("applied", index)

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        """See there."""
        self._call("compacted", snapshot, first_index)
