"""The checks of a system with etcd's API that compare its nodes: equal change logs, and convergence."""

import asyncio
from functools import partial

from raftkv.lab.chaos.checks.verdict import violation
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.systems.etcd.change_log import (
    NodeWatcher,
    ObservedRevision,
    agreement,
    as_line,
    complete_change_log,
    merge_observed,
    skipped,
)
from raftkv.lab.chaos.systems.etcd.cluster import EtcdSystem
from raftkv.lab.chaos.systems.etcd.convergence import converge
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.workloads.port import ChangeHistory

WATCHING = "watching"
"""Name of the check that every node eventually delivers all revisions to a watch on all keys."""

INCOMPLETE_CHANGE_LOG = (
    "the change log is incomplete, so responses were only checked against each other; "
    "leave compact out of --faults, or run on a less busy machine"
)
"""The reason given for a run that is inconclusive because its change log has gaps."""

POLL_SECONDS = 0.1

CONVERGE_SECONDS = 60.0
"""Seconds that healed nodes get to hold the same data."""

WATCHER_SECONDS = 60.0
"""Seconds that a healed node gets to deliver its remaining revisions to its watcher."""


class Replicas:
    """A ``Check`` that watches all keys on every node, and so also supplies the run's change log."""

    def __init__(self, system: EtcdSystem) -> None:
        self._system = system
        self._watchers: dict[str, NodeWatcher] = {}
        # The last revision of each watcher that ``check_for_violation`` has seen.
        self._compared: dict[str, int] = {}

    def seen(self) -> int:
        """Return the highest revision up to which some watcher has received everything."""
        return max((one.position for one in self._watchers.values()), default=0)

    async def observe(self) -> None:
        """Keep one watcher running for each current node."""
        system = self._system
        tasks: dict[str, asyncio.Task[None]] = {}
        try:
            while True:
                for task in tasks.values():
                    if task.done():
                        task.result()  # a watcher never returns, so this raises its error
                for name in [name for name in tasks if name not in system.nodes]:
                    tasks.pop(name).cancel()
                for name in [name for name in system.nodes if name not in tasks]:
                    watcher = self._watchers.setdefault(name, NodeWatcher(name, system.first_revision))
                    tasks[name] = asyncio.create_task(watcher.watch(partial(system.direct_url, name)))
                await asyncio.sleep(POLL_SECONDS)
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)

    def check_for_violation(self) -> bool:
        """Return whether a watch was out of order, or two nodes differ in a revision that is new."""
        watchers = self._watchers.values()
        for watcher in watchers:
            for revision in range(self._compared.get(watcher.name, 0) + 1, watcher.position + 1):
                if len({one.seen[revision] for one in watchers if revision in one.seen}) > 1:
                    return True
            self._compared[watcher.name] = watcher.position
        return any(watcher.anomalies for watcher in watchers)

    async def settle(self, record: Record) -> None:
        """Wait until the nodes hold the same data, and then until each has delivered it to its watcher."""
        if self._system.name == "etcd" and any(one.role == "learner" for one in await self._system.poll()):
            record.reasons.append("a change of members timed out, and etcd's learners cannot be compared")
            return
        record.ends, finding = await converge(self._system, CONVERGE_SECONDS)
        record.findings.append(finding)
        if not record.ends or finding.verdict.validity is not Validity.VALID:
            return
        revision, until = record.ends[0].revision, self._system.clock() + WATCHER_SECONDS
        while late := self._late_watchers(revision):
            if self._system.clock() >= until:
                text = f"{WATCHER_SECONDS:g} s after all nodes held revision {revision}: {'; '.join(late)}"
                record.findings.append(violation(WATCHING, "liveness", text))
                return
            await asyncio.sleep(POLL_SECONDS)

    def _late_watchers(self, revision: int) -> list[str]:
        """Describe the watchers that have not reached ``revision``."""
        late = []
        for name in self._system.nodes:
            position = self._watchers[name].position if name in self._watchers else 0
            if position < revision:
                late.append(f"the watch on {name} has only reached revision {position}")
        return late

    def conclude(self, record: Record) -> None:
        """Record the changes, and whether all nodes reported the same."""
        observed, watchers = self._observed(), self._watchers.values()
        record.facts["first_revision"] = self._system.first_revision
        record.changes = [as_line(one) for one in observed]
        problems = [*(text for one in watchers for text in one.anomalies), *skipped(watchers)]
        record.findings.insert(0, agreement(observed, problems))

    def change_log(self, record: Record) -> ChangeHistory | None:
        """Return the change log if it has no gap up to the nodes' final revision. Otherwise note that."""
        log = complete_change_log(self._observed(), self._system.first_revision)
        if log is not None and record.ends:
            final_revision = record.ends[0].revision
            last_logged = log.changes[-1].revision if log.changes else self._system.first_revision
            if 0 < final_revision <= last_logged:
                return log._replace(compacted=max(end.compact_revision for end in record.ends))
        record.facts["has_incomplete_change_log"] = True
        record.reasons.append(INCOMPLETE_CHANGE_LOG)
        return None

    def _observed(self) -> list[ObservedRevision]:
        return merge_observed({name: one.seen for name, one in self._watchers.items()})
