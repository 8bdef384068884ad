"""Leader churn (``coups`` in scenarios): isolate every leader soon after its election.

The previous leader is reconnected at the same moment. Each leader thus leaves entries that few or no other
members have, and the logs diverge as in figures 3.6 and 3.7 of the thesis. If a majority remains, some
followers ("companions") may be isolated together with the leader and receive its entries. They are
reconnected a few leaders later, by which time that leader may have led again.
"""

from collections.abc import Callable, Sequence
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.sim.network import SimNetwork
from raftkv.lab.sim.observer import Link
from raftkv.lab.sim.world import World
from raftkv.trace import Event, RoleChanged

LONGEST_EXILE = 4
"""The maximum number of later leaders for which companions stay isolated."""


class Coups:
    """Isolates each new leader within ``longest`` seconds, until ``stop`` is called or the run is healed."""

    def __init__(self, world: World, way: str, longest: float, is_healed: Callable[[], bool]) -> None:
        """Start listening for elections.

        ``direction`` is ``out`` (the leader's messages are lost), ``in`` (messages to it are lost) or
        ``both``. Any other value raises ConfigError here, before the first election.
        """
        links_between((), (), way)
        self._world = world
        self._is_healed = is_healed
        self._way = way
        self._longest = longest
        self._random = Random(f"{world.random.random()}:coups")
        self._back_next: list[Link] = []
        self._back_later: list[Link] = []
        self._exile = 0  # leaders until `_back_later` is reconnected
        self._is_over = False
        world.listeners.append(self._told)

    def over(self) -> None:
        """Reconnect all isolated members and stop."""
        self._is_over = True
        self._world.listeners.remove(self._told)
        self._network.mend(self._back_next + self._back_later)

    @property
    def _network(self) -> SimNetwork:
        return self._world.network

    def _told(self, _now: float, name: str, event: Event) -> None:
        if isinstance(event, RoleChanged) and event.role == "leader":
            self._world.loop.call_world_at(
                self._world.loop.now + self._random.random() * self._longest, self._strike, int(name[1:])
            )

    def _strike(self, leader: int) -> None:
        if self._is_over or self._is_healed():
            return
        companions = [] if self._back_later else self._companions(leader)
        outside = [other for other in self._world.members if other not in (leader, *companions)]
        back, self._back_next = self._back_next, self._cut([leader], outside)
        if companions:
            self._back_later = self._cut(companions, outside)
            self._exile = self._random.randint(1, LONGEST_EXILE)
        else:
            self._let_back_later()
        self._network.mend(back)

    def _let_back_later(self) -> None:
        """Count down the companions' isolation; at zero, reconnect them together with the current leader."""
        self._exile -= 1
        if self._exile <= 0:
            self._back_next += self._back_later
            self._back_later = []

    def _companions(self, leader: int) -> list[int]:
        """Choose followers to isolate with the leader, few enough that a majority remains outside."""
        others = [other for other in self._world.voters() if other != leader]
        most = max(0, len(others) // 2 - 1)
        return self._random.sample(others, self._random.randint(0, most)) if most else []

    def _cut(self, party: Sequence[int], outside: Sequence[int]) -> list[Link]:
        links = links_between(party, outside, self._way)
        self._network.cut(links)
        return links


def links_between(party: Sequence[int], others: Sequence[int], way: str) -> list[Link]:
    """Return the links between two groups: ``out`` of the first, ``in`` to it, or ``both``.

    Raises ConfigError.
    """
    outward = [(one, other) for one in party for other in others]
    inward = [(other, one) for one in party for other in others]
    links = {"out": outward, "in": inward, "both": outward + inward}
    if way not in links:
        ways = f"{', '.join(links)} or, for leader-cut, one"
        raise ConfigError(f"unknown direction {way!r}; use {ways}")
    return links[way]
