"""Leader churn (``coups`` in scenarios): isolate every leader soon after its election.

The previous leader is reconnected at the same moment. Each leader thus leaves entries that few or no other
members have, and the logs diverge as in figures 3.6 and 3.7 of the thesis. If a majority remains, some
followers ("companions") may be isolated together with the leader and receive its entries. They are
reconnected a few leaders later, by which time that leader may have led again.
"""

from collections.abc import Sequence
from random import Random

from raftkv.lab.sim.scenario import Link
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.world import World
from raftkv.trace import Event, RoleChanged

MAX_COMPANION_ROUNDS = 4
"""The maximum number of later leaders for which companions stay isolated."""


class LeaderChurn(Listener):
    """Isolates each new leader within ``max_delay`` seconds, until ``stop`` or the healing."""

    def __init__(self, world: World, direction: str, max_delay: float) -> None:
        self.has_isolated = False
        self._world, self._network = world, world.network
        self._direction = direction
        self._max_delay = max_delay
        self._random = Random(f"{world.random.random()}:coups")
        self._back_next: list[Link] = []
        self._back_later: list[Link] = []
        self._rounds_left = 0  # leaders until `_back_later` is reconnected
        self._is_stopped = False
        world.subscribe(self)

    def stop(self) -> None:
        """Reconnect all isolated members and stop."""
        self._is_stopped = True
        self._network.restore_links(self._back_next + self._back_later)

    def happened(self, node: int, event: Event) -> None:
        if isinstance(event, RoleChanged) and event.role == "leader" and not self._is_stopped:
            self._world.loop.call_world_at(
                self._world.loop.now + self._random.random() * self._max_delay, self._isolate, node
            )

    def _isolate(self, leader: int) -> None:
        if self._is_stopped or self._world.healed_at is not None:
            return
        self.has_isolated = True
        companions = [] if self._back_later else self._companions(leader)
        outside = [other for other in self._world.members if other not in (leader, *companions)]
        back, self._back_next = self._back_next, self._cut([leader], outside)
        if companions:
            self._back_later = self._cut(companions, outside)
            self._rounds_left = self._random.randint(1, MAX_COMPANION_ROUNDS)
        else:
            self._release_companions()
        self._network.restore_links(back)

    def _release_companions(self) -> None:
        """Count down the companions' isolation; at zero, reconnect them together with the current leader."""
        self._rounds_left -= 1
        if self._rounds_left <= 0:
            self._back_next += self._back_later
            self._back_later = []

    def _companions(self, leader: int) -> list[int]:
        """Choose followers to isolate with the leader, few enough that a majority remains outside."""
        others = [other for other in self._world.voters() if other != leader]
        limit = max(0, len(others) // 2 - 1)
        return self._random.sample(others, self._random.randint(0, limit)) if limit else []

    def _cut(self, group: Sequence[int], outside: Sequence[int]) -> list[Link]:
        links = links_between(group, outside, self._direction)
        self._network.cut(links)
        return links


def links_between(group: Sequence[int], others: Sequence[int], direction: str) -> list[Link]:
    """Return the links between two groups: ``out`` of the first, ``in`` to it, or ``both``."""
    outward = [(one, other) for one in group for other in others]
    inward = [(other, one) for one in group for other in others]
    return {"out": outward, "in": inward, "both": outward + inward}[direction]
