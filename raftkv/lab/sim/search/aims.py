"""Steering: seeds that aim at the pairs of a state and an event that a campaign has rarely or never seen.

The number of an aimed seed spells out its aim, so it replays and shrinks like any other seed. In the seed
1140300257, for example, 14 is the turn, 03 the state, and 00257 a bit mask of the events.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from raftkv.lab.sim.faults.trigger_events import PAIRED_EVENTS, pair_name
from raftkv.lab.sim.search.patterns.pairs import reachable_in
from raftkv.lab.sim.world.states import STATES

FIRST_AIMED = 10**9
TURN_STRIDE, STATE_STRIDE = 10**7, 10**5

ROUND_SEEDS = 5
AIMED_PER_ROUND = 3
"""After each ``ROUND_SEEDS`` ordinary seeds, a campaign runs this many aimed ones."""

ENOUGH_HITS = 2
"""A pair stays an aim until it has this many hits, because a bug does not show at every hit."""

AIMED_STATES = tuple(state for state in STATES if state != "founding")
"""A cluster is founded only once, so every aimed seed begins with one episode in that state."""


class Aim(NamedTuple):
    """A state, and the events that a member should meet in it. ``turn`` tells equal aims apart."""

    state: str
    events: tuple[str, ...]
    turn: int = 0

    @property
    def seed(self) -> int:
        """The seed that has this aim."""
        mask = sum(1 << PAIRED_EVENTS.index(event) for event in self.events)
        return FIRST_AIMED + TURN_STRIDE * self.turn + STATE_STRIDE * AIMED_STATES.index(self.state) + mask


def aim_of(seed: int) -> Aim | None:
    """Return the aim of a seed, or None for an ordinary seed."""
    turn, rest = divmod(seed - FIRST_AIMED, TURN_STRIDE)
    state, mask = divmod(rest, STATE_STRIDE)
    if turn < 0 or state >= len(AIMED_STATES):
        return None
    events = tuple(event for bit, event in enumerate(PAIRED_EVENTS) if mask & (1 << bit))
    return Aim(AIMED_STATES[state], events, turn)


def steered(seeds: Iterable[int], hits: Callable[[str], int]) -> Iterator[int]:
    """Yield ``seeds`` in rounds, each followed by aimed ones. ``hits`` counts a pair's hits so far."""
    tries: Counter[str] = Counter()

    def rare_in(state: str) -> tuple[str, ...]:
        return tuple(event for event in reachable_in(state) if hits(pair_name(state, event)) < ENOUGH_HITS)

    for count, seed in enumerate(seeds, 1):
        yield seed
        if count % ROUND_SEEDS:
            continue
        for turn in range(seed, seed + AIMED_PER_ROUND):
            # The states take turns, so that a pair which is hard to reach does not get every seed.
            state = min(AIMED_STATES, key=lambda state: (tries[state], -len(rare_in(state))))
            tries[state] += 1
            yield Aim(state, rare_in(state), turn).seed
