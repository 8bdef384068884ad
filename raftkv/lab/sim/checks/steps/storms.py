"""Step check that ends a message storm, in which simulated time would barely advance."""

# ruff: noqa: SLF001

from collections.abc import Callable

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.world.world import CheckFailed
from raftkv.raft import Message

CHECK = "message storm"

MAX_MESSAGES = 5_000
MAX_MESSAGES_PER_OPERATION = 4
"""Messages that a member may handle between two ticks; after a pause, those of all operations may arrive."""


class StormCheck:
    """Counts the messages that one incarnation handles between two ticks."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._limit = MAX_MESSAGES + MAX_MESSAGES_PER_OPERATION * len(probe.world.scenario.operations)
        self._count = 0
        intercept(probe.node, "on_tick", self._on_tick)
        intercept(probe.node._outbound, "received", self._received)

    def _on_tick(self, on_tick: Callable[[], None]) -> None:
        self._count = 0
        on_tick()

    def _received(self, received: Callable[[Message], None], message: Message) -> None:
        self._count += 1
        if self._count > self._limit:
            problem = f"received over {self._limit} messages in one tick, the last a {type(message).__name__}"
            self._probe.fail(CHECK, problem)
            raise CheckFailed(CHECK, problem)  # stops the member, and with it the storm
        received(message)
