"""The fault schedule: which fault runs when, on which nodes and for how long, generated from a seed.

There are three lanes (``Lane``), which run concurrently. Each runs its kinds one after another in random
order, then reshuffles; a kind that had no effect gets a second attempt. The remaining time is divided among
the kinds still due, so every kind runs at least once if time allows. On a slow machine it may not; the kinds
that the run still needs then follow in overtime, one at a time.
"""

import asyncio
from collections.abc import Callable, Sequence
from math import inf
from random import Random
from typing import Any

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.checks.coverage import kinds_needed
from raftkv.lab.chaos.errors import ChaosError, NotApplicable
from raftkv.lab.chaos.nemesis.catalogue import Kind, Lane, kinds_for
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.interface import Effect, Fault, FaultRecord

MAX_FAULT_SECONDS = 6.0
"""Longest duration of a fault in seconds, unless its kind needs longer."""

MIN_FAULT_SECONDS = 0.8
REPEAT_SLOT_SECONDS = 4.0
"""Seconds budgeted per fault, including its setup and pause, once every kind has run."""

MAX_OUTAGE_SECONDS = 1.5
ACTIVE_SHARE = 0.6
"""Fraction of its time slot for which a fault is active. The rest is for setup, recovery and a pause."""

PAUSE_SHARE = 0.25
"""Length of the pause after a fault, as a fraction of the fault's duration."""

OVERLAP_PROBABILITY = 0.15
"""Probability that a fault which disables nodes starts even though others are already disabled."""

MAX_WAIT_SECONDS = 3.0
"""Seconds that it otherwise waits for them to recover; less if many faults are still due."""

FIRST_ROUND_SECONDS = 60.0
"""Seconds during which a repeat of a node-disabling kind yields to kinds that have not run yet."""

OVERTIME_SECONDS = 60.0
"""No fault begins later than this after the run's time, nor later than twice the run's time."""

OVERTIME_FAULT_SECONDS = 1.5
"""Duration of a fault in overtime, unless its kind needs longer to have an effect."""

RETRY_SECONDS = 0.2
HEAL_SECONDS = 60.0

OnRecord = Callable[[FaultRecord], None]


def ignore(record: FaultRecord) -> None:
    """Ignore a fault record."""


class Schedule:
    """The faults of one run. ``records`` lists the finished faults, and ``active`` names the current ones.

    ``faults`` is the value of ``--faults``, or kinds that act on ``system``. ``clock`` is the run's clock.
    ``safe_revision`` returns the revision up to which the run has recorded all changes; compactions never
    pass it. ``on_record`` receives each record.

    Raises ``ConfigError`` for faults that the system does not support.
    """

    def __init__(
        self,
        system: Any,
        faults: str | Sequence[Kind],
        seed: int,
        *,
        clock: Callable[[], float],
        safe_revision: Callable[[], int],
        on_record: OnRecord = ignore,
    ) -> None:
        self.kinds: Sequence[Kind] = kinds_for(faults, system) if isinstance(faults, str) else faults
        self.records: list[FaultRecord] = []
        self.active: list[str] = []
        self._system = system
        self._seed = seed
        self._clock = clock
        if isinstance(system, Cluster):
            system.safe_revision = safe_revision
        self._on_record = on_record
        self._reserved: Lane | None = None
        self._begun = 0.0
        self._has_time: dict[Lane, bool] = {}

    @property
    def missed(self) -> list[str]:
        """The kinds that have not run yet or had no effect."""
        effective = {record.kind for record in self.records if record.effects}
        return [kind.name for kind in self.kinds if kind.name not in effective]

    async def run(self, seconds: float) -> None:
        """Inject faults for ``seconds``, end them, and wait until the system has recovered.

        Raises ``ChaosError`` if it does not recover. If cancelled, it heals nothing.
        """
        self._begun = self._clock()
        end = self._begun + seconds
        async with asyncio.TaskGroup() as lanes:
            for lane in Lane:
                kinds = [kind for kind in self.kinds if kind.lane == lane]
                if kinds:
                    lanes.create_task(self._run_lane(lane, kinds, end))
            await asyncio.sleep(seconds)
        await self.heal()
        await self._overtime(seconds, end + min(seconds, OVERTIME_SECONDS))

    async def _overtime(self, seconds: float, deadline: float) -> None:
        """Inject the kinds that are missing for a conclusive run; each gets at most two attempts."""
        random = Random(f"{self._seed}:faults:overtime")  # noqa: S311
        may_be_missed = len(self.kinds) - kinds_needed(len(self.kinds), seconds)
        for kind in [*self.kinds, *self.kinds]:
            if len(self.missed) <= may_be_missed or self._clock() >= deadline:
                return
            if kind.name in self.missed:
                await self._run_fault(kind, random, OVERTIME_FAULT_SECONDS, inf)
                await self.heal()

    async def heal(self) -> None:
        """Start every node, and wait until all respond and follow one leader. Raises ``ChaosError``."""
        if not isinstance(self._system, Cluster):
            return
        cluster, end = self._system, self._clock() + HEAL_SECONDS
        cluster.record_crashes()
        for name in cluster.nodes:
            await cluster.launch(name)
        while True:
            states = await cluster.poll()
            leaders = {state.leader for state in states if state.role}
            if len(leaders) == 1 and "" not in leaders and all(state.role for state in states):
                return
            if self._clock() > end:
                ill = "; ".join(f"{state.name}: {state.role or 'no response'}" for state in states)
                raise ChaosError(f"the cluster has not recovered {HEAL_SECONDS:g} s after the faults: {ill}")
            await asyncio.sleep(RETRY_SECONDS)

    # ---------------------------------------------------------------- one lane

    async def _run_lane(self, lane: Lane, kinds: Sequence[Kind], end: float) -> None:
        random = Random(f"{self._seed}:faults:{lane}")  # noqa: S311  seeded on purpose
        first = True
        self._has_time[lane] = (end - self._clock()) / len(kinds) >= MAX_FAULT_SECONDS
        while self._clock() < end:
            fitting = len(kinds) if first else max(1, int((end - self._clock()) / REPEAT_SLOT_SECONDS))
            deck = random.sample(kinds, len(kinds))
            deck.sort(
                key=lambda kind: kind.name not in self.missed
            )  # kinds without an effect so far go first
            first, deck = False, deck[:fitting]
            overlapping = {kind.name for kind in kinds if random.random() < OVERLAP_PROBABILITY}
            began, again = self._clock(), list(self.missed)
            while deck and self._clock() < end:
                kind = deck.pop(0)
                share = (end - self._clock()) / (len(deck) + 1)
                overdue = kind.name in overlapping or self._clock() > began + min(
                    MAX_WAIT_SECONDS, share * PAUSE_SHARE
                )
                may_start = not kind.impairs or self._may_impair(kind, overdue=overdue)
                ran = may_start and await self._run_fault(
                    kind, random, min(share * ACTIVE_SHARE, MAX_FAULT_SECONDS), end
                )
                if ran:
                    began = self._clock()
                    self._release_reservation(lane)
                    if kind.name not in again or kind.name not in self.missed:
                        continue
                    again.remove(kind.name)
                elif may_start and kind.needs_all:
                    self._reserved = lane
                deck.insert(0 if self._reserved is lane else len(deck), kind)
                await asyncio.sleep(RETRY_SECONDS)
        self._release_reservation(lane)

    def _may_impair(self, kind: Kind, *, overdue: bool) -> bool:
        """Return whether a fault may disable nodes: not while another lane is waiting for them."""
        if self._reserved not in (None, kind.lane) or self._others_first(kind):
            return False
        return overdue or self._has_spare_node()

    def _others_first(self, kind: Kind) -> bool:
        """Return whether this kind has already run while a kind in another lane still waits for nodes."""
        come = {record.kind for record in self.records}
        waiting = [one for one in self.kinds if one.impairs and one.name not in {*come, *self.active}]
        is_first = self._clock() < self._begun + FIRST_ROUND_SECONDS
        return is_first and kind.name in come and any(one.lane is not kind.lane for one in waiting)

    def _release_reservation(self, lane: Lane) -> None:
        """Release this lane's reservation, so that other lanes may disable nodes again."""
        if self._reserved is lane:
            self._reserved = None

    def _has_spare_node(self) -> bool:
        """Return whether a majority would remain if one more node were disabled."""
        if not isinstance(self._system, Cluster):
            return True
        return self._system.impaired < (len(self._system.nodes) - 1) // 2

    async def _run_fault(self, kind: Kind, random: Random, seconds: float, end: float) -> bool:
        """Run one fault and the pause after it. Return False if it cannot be injected now."""
        fault, begun = kind.make(), self._clock()
        try:
            targets, detail = await fault.begin(self._system, random)
        except NotApplicable:
            return False
        except RaftKvError as error:  # under faults, requests to the system are expected to fail
            self._note(FaultRecord(kind.name, kind.group, (), "", begun, self._clock(), error=str(error)))
            return False
        self.active.append(kind.name)
        longest = min(seconds, MAX_OUTAGE_SECONDS) if kind.outage else seconds
        min_seconds = max(
            MIN_FAULT_SECONDS, kind.min_seconds, kind.preferred_seconds if self._has_time[kind.lane] else 0.0
        )
        lasting = max(min_seconds, random.uniform(0.7, 1.0) * longest)
        await asyncio.sleep(max(0.0, min(lasting, end - self._clock())))
        effects, problem = await self._end(fault)
        self.active.remove(kind.name)
        self._note(
            FaultRecord(kind.name, kind.group, targets, detail, begun, self._clock(), tuple(effects), problem)
        )
        await asyncio.sleep(max(0.0, min(lasting * PAUSE_SHARE, end - self._clock())))
        return True

    async def _end(self, fault: Fault) -> tuple[Sequence[Effect], str]:
        try:
            return [effect for effect in await fault.end() if effect.amount], ""
        except RaftKvError as error:
            return (), str(error)

    def _note(self, record: FaultRecord) -> None:
        self.records.append(record)
        self._on_record(record)
