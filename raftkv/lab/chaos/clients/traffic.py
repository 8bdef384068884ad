"""The pace of a run's clients: their rate, the work that each node gets, and the count of their successes."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from enum import Enum, auto
from math import floor, inf
from random import Random

from raftkv.lab.chaos.checks.coverage import RECOVERY_SECONDS
from raftkv.lab.chaos.interface import cancel_all
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.port import READ

CYCLE_SECONDS = 15.0
"""There is one quiet period in this many seconds, or in a shorter run."""

SILENT_FROM, READS_FROM, QUIET_UNTIL = 0.45, 0.49, 0.58
"""A quiet period, as fractions of the cycle: first without any request, then with reads only."""

IDLE_SECONDS = 0.7
"""Seconds without new requests after which a system counts as idle."""

WAIT_SECONDS, DIRECTED_WAIT_SECONDS = 0.02, 0.3
"""Seconds for which a client waits if it may send nothing. The nemesis wakes it when it has new work."""

CALM_WAIT_SECONDS = 0.1
"""Seconds between two looks of an extra client for a busy spell."""

MAX_THINK_SECONDS = 0.004
"""Longest pause in seconds between two operations. Without a pause the clients would use all CPUs."""

BACKOFF_SECONDS = 0.05
MAX_BACKOFF_SECONDS = 1.0
"""Back-off in seconds after a failed operation: doubled for each consecutive failure, up to the maximum."""

UNKNOWN_SHARE = 0.14
"""The share of indeterminate operations up to which writes are sent that will probably get no answer."""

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
        await cancel_all(tasks)


class Work(Enum):
    """The requests that the clients of a node send."""

    NONE = auto()
    USUAL = auto()
    READ = auto()
    WRITE = auto()
    PROBE = auto()
    """Only ``Traffic.probe``: whatever enters an idle leader's log hides a stale answer to another kind."""


class Traffic:
    """Paces the clients, lets the nemesis direct them, and counts their requests.

    A system that is always busy hides the bugs of an idle one, so the first ``seconds`` have quiet periods.
    ``rate`` limits the requests per second of all clients together.
    """

    def __init__(self, clock: Callable[[], float], seconds: float = 0.0, rate: float = inf) -> None:
        self.rate = rate
        self.is_busy = False  # whether the extra clients and keys of a busy spell are in use
        self.probes = [READ]  # the kinds of request that can test an idle leader for stale state
        self.probe = READ  # the one that is in use
        self.burst = 1  # the requests of ``Work.WRITE`` that it takes until one probably writes
        self.acknowledged: list[float] = []  # the time of each successful operation
        self.writes = 0  # those of them that may have changed something
        self.unknown = 0  # the indeterminate operations
        self.sent = Counter[str]()  # each node's requests since the last call of ``direct``
        self.served = Counter[str]()  # those of them that have succeeded
        self.read_backs: set[tuple[str, object]] = set()  # the (node, key) read since the leader last changed
        self._clock = clock
        self._seconds = seconds
        self._work: Mapping[str, Work] = {}
        self._others = Work.USUAL
        self._limit = inf
        self._directed_at = -inf
        self._redirected = asyncio.Event()
        self._turns = asyncio.Lock()  # the queue of clients that wait for the rate limit
        self._next_turn = 0.0

    # ---------------------------------------------------------------- for the nemesis

    def direct(self, work: Mapping[str, Work], *, others: Work = Work.NONE, limit: float = inf) -> None:
        """Give some nodes this work from now on, with at most ``limit`` requests for each."""
        self._work, self._others, self._limit, self._directed_at = work, others, limit, self._clock()
        self.sent.clear()
        self.served.clear()
        self._redirected.set()
        self._redirected.clear()

    def release(self) -> None:
        """Give all nodes their usual work again."""
        self.direct({}, others=Work.USUAL)

    def forget_read_backs(self) -> None:
        """Have the latest writes read back again, because the leader may have changed."""
        self.read_backs.clear()

    @property
    def indeterminate_budget(self) -> int:
        """How many more indeterminate operations the run can afford, if it keeps a quarter of its pace."""
        now = max(self._clock(), 1.0)
        seconds_left = max(0.0, self._seconds - now - RECOVERY_SECONDS)  # the last ones may go to an election
        expected = len(self.acknowledged) * (1 + seconds_left / now / 4)
        return floor(UNKNOWN_SHARE * (expected + self.unknown)) - self.unknown

    # ---------------------------------------------------------------- for the clients

    @property
    def is_directed(self) -> bool:
        """Whether the nemesis chooses the work of every node."""
        return self._others is Work.NONE

    @property
    def is_probing(self) -> bool:
        """Whether an idle leader is being probed."""
        return Work.PROBE in self._work.values()

    def work_of(self, node: str) -> Work:
        """Return the work that a node gets now."""
        work = self._work.get(node, self._others)
        phase = 0.0 if self.is_directed else self._phase()
        if self.sent[node] >= self._limit or SILENT_FROM <= phase < READS_FROM or not self.rate:
            return Work.NONE
        return Work.READ if work is Work.USUAL and READS_FROM <= phase < QUIET_UNTIL else work

    async def run_client(
        self,
        random: Random,
        keep_going: Callable[[], bool],
        operate: Callable[[], Awaitable[Outcome | None]],
        pause: Callable[[Random, int], float] = think_and_back_off,
        *,
        is_extra: bool = False,
    ) -> None:
        """Run one client: wait for its turn, let it operate, and pause.

        ``operate`` calls ``note_request`` before it first waits, or else returns None. ``pause`` gets the
        number of consecutive failures. A client that ``is_extra`` works only in busy spells.
        """
        failures = 0
        while await self._turn(keep_going):
            if is_extra and (not self.is_busy or self.is_probing):
                await self._rest(CALM_WAIT_SECONDS)
                continue
            outcome = await operate()
            if outcome is None:
                await self._rest(DIRECTED_WAIT_SECONDS if self.is_directed else WAIT_SECONDS)
                continue
            failures = 0 if outcome is Outcome.OK else failures + 1
            await self._rest(pause(random, failures))

    def note_request(self, node: str, random: Random) -> None:
        """Count a request that is about to be sent. It uses up the turn."""
        self.sent[node] += 1
        gap = random.uniform(0, 2 / self.rate)  # on average 1 / rate
        self._next_turn = (
            max(self._next_turn, self._clock() - WAIT_SECONDS) + gap
        )  # timers fire a little late

    def note_success(self, node: str, sent: float, *, is_write: bool) -> None:
        """Count an acknowledged operation, which was sent at the time ``sent``."""
        self.acknowledged.append(self._clock())
        if sent >= self._directed_at:
            self.served[node] += 1
        if is_write:
            self.writes += 1

    async def _turn(self, keep_going: Callable[[], bool]) -> bool:
        """Wait until the rate allows another request, and return whether the clients keep going."""
        async with self._turns:
            # Sleep in short steps, to notice the end of the run. Timers are only exact to a millisecond.
            while self.rate < inf and (left := self._next_turn - self._clock()) > 0.001 and keep_going():  # noqa: ASYNC110
                await asyncio.sleep(min(left, 0.5))
        return keep_going()

    async def _rest(self, seconds: float) -> None:
        """Sleep, but wake up for new work."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._redirected.wait()

    def _phase(self) -> float:
        """Return the fraction of the current cycle that has passed, or 0 outside the workload phase."""
        now = self._clock()
        return now / min(CYCLE_SECONDS, self._seconds) % 1 if 0 < now < self._seconds else 0.0
