"""The load of a run, which alternates between calm and busy spells, as swarm testing varies its settings.

A race needs two requests for one key at one node, and messages that overtake each other. So a busy spell has
more clients and keys, and each link between nodes gets a mean delay of its own: one replica lags while the
others go ahead. A run that is always busy would miss the bugs whose steps need a few exact requests.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random

from raftkv.lab.chaos.clients.traffic import Traffic
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import System

SPELL_SECONDS = 3.0

BUSY_SPELLS = 3
"""Busy spells between two calm ones. A run begins calm, because few clients give a simpler report."""

MEAN_DELAYS_SECONDS = ((0.0005, 0.003), (0.001, 0.005, 0.03))
"""A busy spell draws one of these lists, and each link draws its mean delay from that list.

Long delays widen races, but short ones leave a system more requests to serve.
"""


class Load:
    """Varies the load of one run. Only ``with_delays`` does a busy spell delay messages, which is a fault."""

    def __init__(
        self, system: System, traffic: Traffic, log: FaultLog, random: Random, *, with_delays: bool
    ) -> None:
        self._system = system
        self._traffic = traffic
        self._log = log
        self._random = random
        self.with_delays = with_delays
        self._is_reserved = False
        self._end_delays: Callable[[], None] = lambda: None

    async def vary(self, until: float) -> None:
        """Alternate between calm and busy spells ``until`` a time, except while the load is ``reserved``."""
        spell = int(self._traffic.is_busy)
        while (left := until - self._system.clock()) > 0:
            if not self._is_reserved:
                self.begin_spell(is_busy=spell % (BUSY_SPELLS + 1) > 0)
                spell += 1
            await asyncio.sleep(min(SPELL_SECONDS, left))
            if left <= SPELL_SECONDS:
                break
        self.begin_spell(is_busy=False)

    @contextmanager
    def reserved(self) -> Iterator[None]:
        """Keep the load calm during a sequence, unless its steps begin a busy spell themselves."""
        self._is_reserved = True
        self.begin_spell(is_busy=False)
        yield
        self.begin_spell(is_busy=False)
        self._is_reserved = False

    def begin_spell(self, *, is_busy: bool) -> None:
        """End the current spell, and begin another."""
        self._end_delays()
        self._end_delays = lambda: None
        self._traffic.is_busy = is_busy
        if is_busy and self.with_delays:
            means = self._random.choice(MEAN_DELAYS_SECONDS)
            detail = f"random delays, with a mean of at most {max(means) * 1000:.0f} ms on each link"
            entry = self._log.begin("links-jitter", "links", self._system.nodes, detail)
            undo = self._system.jitter(partial(self._random.choice, means))
            self._end_delays = partial(self._log.end, entry, undo)
