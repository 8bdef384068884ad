"""One run: start the system, run clients and faults, heal, and check the recorded history."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from math import inf
from pathlib import Path
from time import perf_counter
from typing import NamedTuple, Protocol

from raftkv.lab.chaos.checks.coverage import MIN_OPS, RECOVERY_SECONDS, Thresholds, measure, shortcomings
from raftkv.lab.chaos.clients.workers import Workers, port_factory
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.record import Record, RunVerdict, Sample
from raftkv.lab.chaos.systems.etcd.change_log import (
    FIRST_REVISION,
    NodeWatcher,
    ObservedRevision,
    agreement,
    as_line,
    complete_change_log,
    merge_observed,
    skipped,
)
from raftkv.lab.chaos.systems.etcd.convergence import converge
from raftkv.lab.chaos.systems.interface import FaultRecord, System
from raftkv.lab.checkers.linearizability.custom import CUSTOM
from raftkv.lab.checkers.registry import MODELS
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.port import Finding, Truth, Workload
from raftkv.text.values import plain

HEALING = "healing"
"""Name of the check that the cluster recovers after the last fault."""

WATCHING = "watching"
"""Name of the check that every node eventually delivers all revisions to a watch on all keys."""

MIN_STEP_SECONDS = 1e-7
"""Smallest difference in seconds between two readings of the run's clock."""

INCOMPLETE_CHANGE_LOG = "the change log is incomplete, so responses were only checked against each other"
"""The reason given for a run that is inconclusive because its change log has gaps."""

CRASHES = "crashes"
"""Name of the check that no node exits unexpectedly."""

POLL_SECONDS = 0.1
HEAL_SECONDS = 60.0
"""Seconds that a healed system gets to serve every client again, and as many again to converge."""

PREPARE_SECONDS = 30.0
WATCHER_SECONDS = 60.0
"""Seconds that a healed node gets to deliver its remaining revisions to its watcher."""


class FaultKind(Protocol):
    """A kind of fault that a run may inject."""

    @property
    def name(self) -> str:
        """The kind's name."""
        ...

    @property
    def group(self) -> str:
        """The kind's group in ``--faults``."""
        ...


class FaultSource(Protocol):
    """The source of a run's faults. ``Schedule`` implements it."""

    @property
    def kinds(self) -> Sequence[FaultKind]:
        """The kinds that may be injected."""
        ...

    @property
    def records(self) -> Sequence[FaultRecord]:
        """The faults that have finished so far."""
        ...

    @property
    def active(self) -> Sequence[str]:
        """The kinds that are active now."""
        ...

    async def run(self, seconds: float) -> None:
        """Inject faults for ``seconds``, end them, and wait until the system has recovered.

        Raises ``ChaosError`` if it does not recover.
        """
        ...


class Settings(NamedTuple):
    """Settings of a run. ``seconds`` is the length of the workload phase; ``through`` is http or client."""

    seconds: float
    seed: int
    clients: int
    through: str = "http"
    min_ops: int = MIN_OPS


class Progress(NamedTuple):
    """A progress update. ``acknowledged`` counts the operations of the last second."""

    phase: str
    time: float
    acknowledged: int
    faults: Sequence[str]
    leader: str


class Clock:
    """The run's clock in seconds, which is 0 when the clients start and negative before.

    It is strictly increasing, so a client's response always precedes its next call. The event loop's clock is
    too coarse for that: uvloop's has milliseconds.
    """

    def __init__(self) -> None:
        self._zero = perf_counter() + 3600.0
        self._last = -7200.0

    def begin(self) -> None:
        """Set the clock to 0."""
        self._zero, self._last = perf_counter(), 0.0

    def __call__(self) -> float:
        """Return the time."""
        self._last = max(perf_counter() - self._zero, self._last + MIN_STEP_SECONDS)
        return self._last


@dataclass
class Components:
    """The components of a run. ``crashes`` returns the crashed nodes, each with its last log lines."""

    system: System
    workload: Workload
    faults: FaultSource
    clock: Clock
    on_progress: Callable[[Progress], None]
    crashes: Callable[[], Sequence[tuple[str, str]]] = tuple


class Run:
    """One run. Its ``record`` is filled in even if the run is aborted."""

    def __init__(self, parts: Components, settings: Settings, record: Record) -> None:
        self.record = record
        self._parts = parts
        self._settings = settings
        self._watchers: dict[str, NodeWatcher] = {}
        make_port = port_factory(settings.through, parts.system, parts.clock, self.seen)
        self._workers = Workers(parts.system, parts.workload, make_port, parts.clock)
        record.operations = self._workers.operations
        self._phase = "start"

    async def run(self) -> None:
        """Execute and check the run. Harness errors are raised; the system's violations are findings."""
        try:
            await self._work()
        except asyncio.CancelledError:
            self.record.error = "interrupted"
            raise
        except BaseException as error:
            self.record.error = str(error) or type(error).__name__
            raise
        finally:
            try:
                await self._parts.system.stop()
            finally:
                self._check_all()

    async def _work(self) -> None:
        parts, settings = self._parts, self._settings
        await parts.system.start()
        self.record.facts["version"] = parts.system.version
        self.record.facts["node_names"] = list(parts.system.nodes)
        self._phase = "prepare"
        async with _in_background(self._watch_nodes), _in_background(self._sample_nodes):
            await self._workers.prepare(PREPARE_SECONDS)
            parts.clock.begin()
            self.record.samples.clear()
            async with _in_background(self._report):
                self._phase = "run"
                faults = asyncio.create_task(parts.faults.run(settings.seconds))
                try:
                    longer = partial(self._is_recovering, faults)
                    await self._workers.work(settings.clients, settings.seed, settings.seconds, longer)
                    self._phase = "heal"
                    await self._healed(faults)
                finally:
                    faults.cancel()
                    await asyncio.gather(faults, return_exceptions=True)
                await self._settle()

    def _is_recovering(self, faults: "asyncio.Task[None]") -> bool:
        """Return whether clients must keep working after their time, so that the last faults are covered."""
        clock, records = self._parts.clock, self._parts.faults.records
        if self._parts.faults.kinds and not faults.done():
            return True  # overtime and healing have their own deadlines
        ended = max((one.ended for one in records), default=None)
        if ended is None or clock() >= ended + RECOVERY_SECONDS:
            return False
        newest = takewhile(lambda one: (one.returned or inf) > ended, reversed(self._workers.operations))
        return sum(one.outcome == "ok" for one in newest) < self._settings.min_ops

    async def _healed(self, faults: "asyncio.Task[None]") -> None:
        """Wait until the system has recovered. A failure to recover is a finding."""
        try:
            await faults
        except ChaosError as error:
            self.record.findings.append(violation(HEALING, "liveness", str(error)))

    async def _settle(self) -> None:
        """Run the clients' final operations, then wait for the nodes and the watchers to catch up."""
        self._phase = "last words"
        await self._workers.last_words(HEAL_SECONDS)
        self._phase = "converge"
        ends, finding = await converge(self._parts.system, HEAL_SECONDS)
        self.record.ends = ends
        self.record.findings.append(finding)
        if ends and finding.verdict.validity is Validity.VALID:
            await self._wait_for_watchers(ends[0].revision)
        self._phase = "check"

    def seen(self) -> int:
        """Return the highest revision up to which some watcher has received everything."""
        return max((one.position for one in self._watchers.values()), default=0)

    async def _wait_for_watchers(self, revision: int) -> None:
        """Wait until the watcher of every current node has reached ``revision``.

        All nodes are up and hold that revision, so a failure to deliver it is a finding.
        """
        until = self._parts.clock() + WATCHER_SECONDS
        while late := self._late_watchers(revision):
            if self._parts.clock() >= until:
                text = f"{WATCHER_SECONDS:g} s after all nodes held revision {revision}: {'; '.join(late)}"
                self.record.findings.append(violation(WATCHING, "liveness", text))
                return
            await asyncio.sleep(POLL_SECONDS)

    def _late_watchers(self, revision: int) -> list[str]:
        """Describe the watchers that have not reached ``revision``."""
        found = {name: self._watchers.get(name) for name in self._parts.system.nodes}
        on_record = {name: one.position if one is not None else 0 for name, one in found.items()}
        return [
            f"the watch on {name} has only reached revision {position}"
            for name, position in on_record.items()
            if position < revision
        ]

    # ---------------------------------------------------------------- background tasks

    async def _watch_nodes(self) -> None:
        """Keep one watcher running for each current node."""
        system, tasks = self._parts.system, dict[str, asyncio.Task[None]]()
        try:
            while True:
                for task in tasks.values():
                    if task.done():
                        task.result()  # a watcher never returns, so this raises its error
                for name in [name for name in tasks if name not in system.nodes]:
                    tasks.pop(name).cancel()
                for name in [name for name in system.nodes if name not in tasks]:
                    watcher = self._watchers.setdefault(name, NodeWatcher(name))
                    tasks[name] = asyncio.create_task(watcher.watch(_url_of(system, name)))
                await asyncio.sleep(POLL_SECONDS)
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)

    async def _sample_nodes(self) -> None:
        """Sample the nodes' states ten times a second."""
        clock, samples = self._parts.clock, self.record.samples
        while True:
            begun = clock()
            nodes = await self._parts.system.poll()
            samples.append(Sample(begun, tuple(nodes)))
            await asyncio.sleep(max(0.0, POLL_SECONDS - (clock() - begun)))

    async def _report(self) -> None:
        """Report progress once a second."""
        observed = 0
        while True:
            await asyncio.sleep(1.0)
            new = self._workers.operations[observed:]
            observed += len(new)
            acknowledged = sum(one.outcome == "ok" for one in new)
            leader = self.record.samples[-1].nodes if self.record.samples else ()
            names = [node.name for node in leader if node.role == "leader"]
            active = tuple(self._parts.faults.active)
            self._parts.on_progress(
                Progress(self._phase, self._parts.clock(), acknowledged, active, " ".join(names) or "nobody")
            )

    # ---------------------------------------------------------------- the verdict

    def _check_all(self) -> None:
        """Run the checks. If a checker fails, record that as the run's error."""
        try:
            self._check()
        except BaseException as error:
            self.record.error = f"a checker failed: {plain(error)}"
            self.record.verdict = RunVerdict.ERROR
            raise

    def _check(self) -> None:
        """Check everything that was recorded, even if the run was aborted."""
        record, workload = self.record, self._parts.workload
        observed = merge_observed({name: one.seen for name, one in self._watchers.items()})
        anomalies = [text for one in self._watchers.values() for text in one.anomalies]
        anomalies += skipped(self._watchers.values())
        truth, crashes = self._change_log(observed), self._parts.crashes()
        record.operations.sort(key=lambda done: done.call)
        record.faults = list(self._parts.faults.records)
        record.changes = [as_line(one) for one in observed]
        record.histories = workload.histories(truth)
        record.findings = [
            *workload.check(truth),
            agreement(observed, anomalies),
            *self._workers.findings(),
            *(
                violation(CRASHES, "crash", f"{name} exited unexpectedly:\n{end}")
                for name, end in crashes[:1]
            ),
            *record.findings,
        ]
        judge(record, self.thresholds(), self._parts.system.logs().values())

    def _change_log(self, observed: Sequence[ObservedRevision]) -> Truth | None:
        """Return the change log if it has no gap up to the nodes' final revision, or None."""
        truth = complete_change_log(observed)
        last = self.record.ends[0].revision if self.record.ends else 0
        known = truth.changes[-1].revision if truth is not None and truth.changes else FIRST_REVISION
        if truth is None or not last or known < last:
            self.record.reasons.append(INCOMPLETE_CHANGE_LOG)
            return None
        return truth._replace(compacted=max(end.compact_revision for end in self.record.ends))

    def thresholds(self) -> Thresholds:
        """Return the run's coverage thresholds."""
        kinds = tuple((kind.name, kind.group) for kind in self._parts.faults.kinds)
        return Thresholds(kinds, self._settings.seconds, self._settings.min_ops)


def violation(model: str, name: str, text: str) -> Finding:
    """Return a finding for a single violation that does not come from a history."""
    return Finding(model, Verdict(Validity.INVALID, 1, text, anomalies=(Anomaly(name, text),)), 1)


def _url_of(system: System, name: str) -> Callable[[], str]:
    return lambda: system.direct_url(name)


def judge(record: Record, thresholds: Thresholds, logs: Iterable[Path] = ()) -> None:
    """Add the statistics, reasons and verdict to a record that has its findings."""
    figures = measure(record.operations, record.samples, record.faults, thresholds, logs)
    record.figures = figures.as_object()
    record.reasons += shortcomings(figures, thresholds)
    record.reasons += unchecked(record.findings)
    record.reasons += [
        f"{one.model}: the check was inconclusive: {one.verdict.reason}"
        for one in record.findings
        if one.verdict.validity is Validity.UNKNOWN
    ]
    record.verdict = verdict_of(record.findings, record.error, record.reasons)


def unchecked(findings: Sequence[Finding]) -> list[str]:
    """Return a reason for each empty history, which would be valid whatever the system did."""
    of_histories = [one for one in findings if one.model in (*MODELS, "echo", CUSTOM)]
    if not of_histories:
        return ["no client history was checked"]
    return [f"{one.model}: there was nothing to check" for one in of_histories if not one.operations]


def verdict_of(findings: Sequence[Finding], error: str, reasons: Sequence[str]) -> RunVerdict:
    """Return a run's verdict. A violation takes precedence over a harness error."""
    if any(one.verdict.validity is Validity.INVALID for one in findings):
        return RunVerdict.FAILED
    if error:
        return RunVerdict.ERROR
    return RunVerdict.INCONCLUSIVE if reasons else RunVerdict.PASSED


@asynccontextmanager
async def _in_background(work: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    """Run a background task for the duration of a block. If the task fails, so does the block."""
    block = asyncio.current_task()
    assert block is not None
    broken: list[BaseException] = []

    def ended(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            broken.append(error)
            block.cancel()

    task = asyncio.ensure_future(work())
    task.add_done_callback(ended)
    try:
        yield
    except asyncio.CancelledError:
        if broken:
            raise ChaosError(f"internal error in the harness: {plain(broken[0])}") from broken[0]
        raise
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
