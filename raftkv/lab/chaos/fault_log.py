"""Injecting a fault, and the record of a run's faults."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.checks.coverage import MIN_FAULT_SHARE, covered
from raftkv.lab.chaos.errors import FaultFailed, NotApplicable
from raftkv.lab.chaos.interface import UNFINISHED, ChaosFault, Effect, FaultRecord, System, Undo
from raftkv.lab.chaos.record import LeaderChange, StepRecord

WANTED_FAULT_SHARE = MIN_FAULT_SHARE + 0.1
"""The share of the time under faults that a run aims at. The margin allows for a slow recovery at its end."""


class FaultLog:
    """The ``active`` faults, the ``records`` of the finished ones, and what the sequences have done."""

    def __init__(self, system: System) -> None:
        self.records: list[FaultRecord] = []
        self.active: list[FaultRecord] = []
        self.starts = Counter[str]()  # how often ``inject`` has begun each kind
        self.reached = Counter[str]()  # how often the sequences have reached each state
        self.steps: list[StepRecord] = []
        self.guessed_leaders: list[LeaderChange] = []
        self.opening_seconds = 0.0  # how long the opening sequences took
        self.skips_elections = False  # whether restarts have replaced their steps, for want of a leader
        self._system = system

    async def inject(
        self,
        kind: str,
        group: str,
        fault: ChaosFault,
        random: Random,
        hold: Callable[[Sequence[str]], Awaitable[None]],
    ) -> bool:
        """Begin a fault, and end it when ``hold(targets)`` returns. Return whether it began."""
        clock = self._system.clock
        begun = clock()
        try:
            targets, detail = await fault.begin(self._system, random)
        except NotApplicable:
            return False
        except RaftKvError as error:  # under faults, requests to the system are expected to fail
            self.records.append(FaultRecord(kind, group, (), "", begun, clock(), error=str(error)))
            return False
        begun = getattr(fault, "struck_at", begun)
        self.active.append(entry := FaultRecord(kind, group, targets, detail, begun, begun))
        self.starts[kind] += 1
        await hold(targets)
        with self._ending(entry) as effects:
            effects.extend(await fault.end())
        return True

    def begin(
        self, kind: str, group: str, targets: Sequence[str], detail: str, *, keeps_cut: bool = False
    ) -> FaultRecord:
        """Note a fault that the caller injects itself, and return the entry for ``end``."""
        now = self._system.clock()
        self.active.append(
            entry := FaultRecord(kind, group, tuple(targets), detail, now, now, keeps_cut=keeps_cut)
        )
        return entry

    def end(self, entry: FaultRecord, undo: Undo) -> None:
        """Undo such a fault, and record it."""
        with self._ending(entry) as effects:
            effects.extend(undo())

    def seconds_owed(self) -> float:
        """Return how long a fault would have to last from now on, to reach ``WANTED_FAULT_SHARE``."""
        now = self._system.clock()
        spans = [(one.begun, one.ended) for one in self.records] + [(one.begun, now) for one in self.active]
        return max(0.0, WANTED_FAULT_SHARE * now - covered(spans, now)) / (1 - WANTED_FAULT_SHARE)

    def close(self) -> None:
        """Record the active faults as unfinished."""
        self.records += [one._replace(ended=self._system.clock(), error=UNFINISHED) for one in self.active]
        self.active.clear()

    @contextmanager
    def _ending(self, entry: FaultRecord) -> Iterator[list[Effect]]:
        """Record a fault with the effects that the block adds to the list, or with the block's error."""
        effects: list[Effect] = []
        try:
            yield effects
            record = entry._replace(effects=tuple(effect for effect in effects if effect.amount))
        except FaultFailed as error:  # it did not hold: say, traffic crossed a cut
            record = entry._replace(leak=str(error))
        except RaftKvError as error:
            record = entry._replace(error=str(error))
        self.active.remove(entry)
        self.records.append(record._replace(ended=self._system.clock()))
