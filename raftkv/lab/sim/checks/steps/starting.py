"""Step check that a member serves no data before it has caught up since its start."""

from collections.abc import Awaitable, Callable

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.world.calls import ClientStream
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.world import World
from raftkv.schema.maintenance import StatusRequest

CHECK = "stale start"


class Starts:
    """The check of each member's latest start."""

    def __init__(self, _world: World) -> None:
        self.by_member: dict[int, StartCheck] = {}

    def is_catching_up(self, member: int) -> bool:
        """Return whether a member has yet to catch up, and so has a reason to delay any request."""
        check = self.by_member.get(member)
        return check is None or not check.has_caught_up


class StartCheck(StepCheck):
    """Allows one incarnation to answer only requests for its status until it has passed a read barrier."""

    def start(self) -> None:
        self.has_caught_up = False
        self.world.get(Starts).by_member[self.member.number] = self
        intercept(self.probe.barrier, "wait", self._wait)
        on(self.probe.connection, "responded", self._responded)

    async def _wait(self, wait: Callable[[], Awaitable[None]]) -> None:
        await wait()
        self.has_caught_up = True

    def _responded(self, stream: ClientStream, response: object) -> None:
        if not (self.has_caught_up or isinstance(stream.call.request, StatusRequest)):
            self.fail(
                CHECK,
                "answered before it had caught up since its start",
                **stream.call.facts(answer=response),
            )
