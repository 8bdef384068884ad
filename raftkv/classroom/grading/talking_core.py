"""Placeholder."""

from random import Random
from typing import Any, NamedTuple

from raftkv.classroom.core_stage import as_claims
from raftkv.classroom.grading.news import StatusDelta, StatusEncoder
from raftkv.errors import MemberRemoved, ProposalDropped
from raftkv.lab.rafttest.group import ELECTION_TICKS, LongestTimeouts
from raftkv.raft import Entry, HardState, Ready
from raftkv.trace import Event


class CallResult(NamedTuple):
    """The result of one call of a core, with everything that the host reads afterwards.

    ``ready`` holds the pending effects, up to the first whose entries must be applied before the next.
    ``refusal`` is the error text if the call was refused, and ``removed`` is true if the error was
    ``MemberRemoved``.
    """

    refusal: str | None
    removed: bool
    events: tuple[Event, ...]
    ready: tuple[Ready | None, ...]
    delta: StatusDelta


class CoreEndpoint:
    """The worker's wrapper around a student's core. It returns a ``CallResult`` for each call."""

    def __init__(
        self,
        make: Any,
        rngs: dict[int, Random],
        rng_state: tuple[int, tuple[Any, ...] | None],
        disk: tuple[int, tuple[Entry, ...], HardState],
        options: dict[str, Any],
    ) -> None:
        """Create the core. ``rng_state`` is the number and initial state of a shared random generator."""
        number, state = rng_state
        if number not in rngs:
            rngs[number] = LongestTimeouts() if state is None else Random()
            if state is not None:
                rngs[number].setstate(state)
        self._events: list[Event] = []
        self._encoder = StatusEncoder()
        with as_claims():
            self._core = make(
                *disk,
                rng=rngs[number],
                election_ticks=ELECTION_TICKS,
                emit=self._events.append,
                **options,
            )

    def call(self, method: str, *arguments: Any) -> CallResult:
        """Call one method of ``Consensus``, and collect the resulting events, effects and status."""
        refusal, removed = None, False
        with as_claims():
            try:
                if method != "ready":
                    getattr(self._core, method)(*arguments)
            except (ProposalDropped, MemberRemoved) as error:
                refusal, removed = str(error), isinstance(error, MemberRemoved)
            ready = () if removed else tuple(self._gather())
            delta = self._encoder.encode(self._core.status())
        events = tuple(self._events)
        self._events.clear()
        return CallResult(refusal, removed, events, ready, delta)

    def tune(self, name: str, value: Any) -> None:
        """Set an attribute of the core, as an exercise may do before a run."""
        setattr(self._core, name, value)

    def _gather(self) -> list[Ready | None]:
        found: list[Ready | None] = []
        while not found or (found[-1] is not None and not found[-1].committed):
            found.append(self._core.ready())
        return found
