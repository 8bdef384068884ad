"""Hooks for recording a run, as the timeline does. Tracing never changes the run."""

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Observer
from raftkv.raft import Message
from raftkv.trace import Event

if TYPE_CHECKING:
    from raftkv.lab.sim.world.world import World

Link = tuple[int, int]
"""A directed link: (source, target)."""


class TimedObserver(Observer):
    """Invariant observer that accumulates its own running time in ``seconds``."""

    def __init__(self) -> None:
        super().__init__()
        self.seconds = 0.0

    def observe(self, step: Step) -> None:
        """Check the invariants against one step."""
        begun = time.perf_counter()
        super().observe(step)
        self.seconds += time.perf_counter() - begun


class Tracer:
    """Base class whose hooks do nothing. Override those you need.

    ``now`` is the simulated time in seconds, and ``name`` is a member's name. ``sent`` and ``requested``
    return a number that identifies the message or request in later calls.
    """

    def observer(self, clock: Callable[[], float]) -> TimedObserver:
        """Return the run's invariant observer, which sees every step of every core."""
        return TimedObserver()

    def attach(self, world: "World") -> None:
        """Get access to the world, before any member starts."""

    def stop(self) -> None:
        """Trace that the run has failed. The members are still running."""

    def sent(self, now: float, message: Message) -> int:
        """Record that one copy of a message was sent."""
        return 0

    def arrived(self, now: float, number: int) -> None:
        """Record a message's arrival, just before it is handed to its target."""

    def lost(self, now: float, number: int, why: str) -> None:
        """Record a message's loss."""

    def cut(self, now: float, link: Link) -> None:
        """Record that a working link was cut."""

    def link_restored(self, now: float, link: Link) -> None:
        """Record that a link was restored."""

    def happened(self, now: float, name: str, event: Event) -> None:
        """Record an event that a member emitted."""

    def started(self, now: float, name: str) -> None:
        """Record a member's start."""

    def crashed(self, now: float, name: str, outcome: str) -> None:
        """Record a crash.

        ``outcome`` names the kind of power loss, or is "" if only the process was killed.
        """

    def ended(self, now: float, name: str, reasons: list[BaseException]) -> None:
        """Record that a member stopped with an error of its own."""

    def paused(self, now: float, name: str) -> None:
        """Record that a member was paused."""

    def resumed(self, now: float, name: str) -> None:
        """Record that a member was resumed. May be called more than once for the same pause."""

    def fault(self, now: float, kind: str, words: tuple[str, ...], seconds: float) -> None:
        """Record an injected fault. ``seconds`` is 0 if it has no scheduled end."""

    def healed(self, now: float, core: list[str]) -> None:
        """Record the healing of these members."""

    def requested(self, now: float, client: str, via: str, words: tuple[str, ...]) -> int:
        """Record a client's request to member ``via``."""
        return 0

    def responded(self, now: float, number: int, outcome: str, answer: object) -> None:
        """Record a request's outcome (ok, fail or unknown) and the ``answer`` in the client's history."""


NO_TRACER = Tracer()
