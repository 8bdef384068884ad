"""The pace of a run's clients: their rate, their quiet periods, and the count of their successes."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from random import Random

from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.port import READ

CYCLE_SECONDS = 15.0
"""There is one quiet period in this many seconds, or in a shorter run."""

SILENT_FROM, READS_FROM, QUIET_UNTIL = 0.45, 0.49, 0.58
"""A quiet period, as fractions of the cycle: first without any request, then with reads only."""

IDLE_SECONDS = 0.7
"""Seconds without new requests after which a system counts as idle."""

WAIT_SECONDS = 0.02
"""Seconds for which a client waits if it may send nothing."""

MAX_THINK_SECONDS = 0.004
"""Longest pause in seconds between two operations. Without a pause the clients would use all CPUs."""

BACKOFF_SECONDS = 0.05
MAX_BACKOFF_SECONDS = 1.0
"""Back-off in seconds after a failed operation: doubled for each consecutive failure, up to the maximum."""

FINAL_SECONDS = 60.0
"""Seconds that a healed system gets to serve the clients' final operations."""

FINAL_OPERATIONS = "last words"
"""Name of the check that it does. Files have this name; reports show another."""


def backoff(failures: int) -> float:
    """Return the back-off in seconds after this many consecutive failures."""
    return min(BACKOFF_SECONDS * 2.0 ** min(failures - 1, 10), MAX_BACKOFF_SECONDS) if failures else 0.0


def think_and_back_off(random: Random, failures: int) -> float:
    """Return the usual pause in seconds between two operations of a client."""
    return random.uniform(0.0, MAX_THINK_SECONDS) + backoff(failures)


async def together(works: Iterable[Coroutine[None, None, None]]) -> None:
    """Run coroutines concurrently. The first error cancels the others, and is raised as it is."""
    tasks = [asyncio.create_task(work) for work in works]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class Traffic:
    """Paces the clients, and counts for the nemesis and the run.

    A system that is always busy hides the bugs of an idle one, so the first ``seconds`` have quiet periods.
    ``rate`` limits the requests per second of all clients together (0: no limit). ``read_only`` names the
    nodes that get no writes now. ``acknowledged`` has the time of each successful operation, and ``writes``
    counts those that may have changed something.

    The nodes in ``read_only`` get requests of the kind ``probe`` alone, which is one of the clients'
    ``probes``: whatever enters a leader's log ends its idleness, and so hides a stale answer to another.
    """

    def __init__(self, clock: Callable[[], float], seconds: float = 0.0, rate: float = 0.0) -> None:
        self.rate = rate  # requests per second of all clients together; 0: no limit
        self.read_only: Sequence[str] = ()  # the nodes that get no writes now
        self.probes = [READ]  # the kinds of request that can test such a node for stale state
        self.probe = READ  # the one kind that those nodes get now
        self.is_silent = False  # whether all clients are stopped
        self.acknowledged: list[float] = []  # the time of each successful operation
        self.writes = 0
        self._clock = clock
        self._seconds = seconds
        self._last_turn = 0.0  # when the most recently scheduled request is due

    async def run_client(
        self,
        random: Random,
        keep_going: Callable[[], bool],
        operate: Callable[[], Awaitable[Outcome | None]],
        pause: Callable[[Random, int], float] = think_and_back_off,
    ) -> None:
        """Run one client: wait for its turn, let it operate, and pause.

        ``operate`` returns None if it sent no request. ``pause`` gets the number of consecutive failures.
        """
        failures = 0
        while keep_going():
            await self.turn(random, keep_going)
            outcome = await operate()
            if outcome is None:
                await asyncio.sleep(WAIT_SECONDS)
                continue
            failures = 0 if outcome is Outcome.OK else failures + 1
            await asyncio.sleep(pause(random, failures))

    async def turn(self, random: Random, keep_going: Callable[[], bool]) -> None:
        """Wait until a client may send its next request: for the rate limit, and then for any silence to end.

        The wait for the rate limit is cut short once ``keep_going`` returns False.
        """
        if self.rate:
            gap = random.uniform(0, 2 / self.rate)  # on average 1 / rate
            self._last_turn = due = max(self._clock(), self._last_turn + gap)
            # Sleep in short steps, to notice the end of the run. Timers are only exact to a millisecond.
            while (left := due - self._clock()) > 0.001 and keep_going():  # noqa: ASYNC110
                await asyncio.sleep(min(left, 0.5))
        # The clients are silent when a fault asks for it, and for a fixed part of each cycle.
        while self.is_silent or SILENT_FROM <= self._phase() < READS_FROM:  # noqa: ASYNC110
            await asyncio.sleep(WAIT_SECONDS)

    def may_write(self, node: str) -> bool:
        """Return whether a node may get a write now."""
        return node not in self.read_only and not SILENT_FROM <= self._phase() < QUIET_UNTIL

    def note_success(self, *, is_write: bool) -> None:
        """Count an acknowledged operation."""
        self.acknowledged.append(self._clock())
        if is_write:
            self.writes += 1

    async def let_idle(self) -> None:
        """Stop all requests until ``is_silent`` is reset, and give those in flight time to finish.

        Even a read keeps a leader busy if it goes through the log.
        """
        self.is_silent = True
        await asyncio.sleep(IDLE_SECONDS)

    def _phase(self) -> float:
        """Return the fraction of the current cycle that has passed, or 0 outside the workload phase."""
        now = self._clock()
        return now / min(CYCLE_SECONDS, self._seconds) % 1 if 0 < now < self._seconds else 0.0
