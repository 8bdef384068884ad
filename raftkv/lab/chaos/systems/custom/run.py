"""A chaos run against a user's system: ``Run`` without the steps that need etcd's API."""

from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.chaos.checks.coverage import Thresholds
from raftkv.lab.chaos.clients.generators import generator_for
from raftkv.lab.chaos.clients.workers import Workers
from raftkv.lab.chaos.nemesis.schedule import Schedule
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.run import HEAL_SECONDS, Clock, Components, Progress, Run, Settings
from raftkv.lab.chaos.systems.custom.adapter import Adapter
from raftkv.lab.chaos.systems.custom.cluster import CustomCluster
from raftkv.lab.chaos.systems.custom.workload import CustomWorkload, NodePort
from raftkv.lab.chaos.systems.etcd import change_log
from raftkv.lab.checkers.elle.levels import SERIALIZABLE, STRICT
from raftkv.lab.model_loader import model_named

CLIENTS_PER_NODE = 2


class CustomRun(Run):
    """One run. The record's facts give the workload, the faults and the number of nodes.

    ``system`` and ``model`` name the user's classes. Raises ``ConfigError`` before starting anything.
    """

    def __init__(
        self,
        system: str,
        model: str,
        *,
        directory: Path,
        settings: Settings,
        record: Record,
        on_progress: Callable[[Progress], None],
    ) -> None:
        facts, clock, adapter = record.facts, Clock(), Adapter(system)
        if getattr(adapter.user, "consistency", STRICT) not in (STRICT, SERIALIZABLE):
            raise ConfigError(f"--system {system}: consistency must be {STRICT!r} or {SERIALIZABLE!r}")
        custom = model_named(model) if model else None
        settings = settings._replace(clients=settings.clients or CLIENTS_PER_NODE * facts["nodes"])
        generator = generator_for(facts["workload"], custom)
        self._workload = CustomWorkload(facts["workload"], settings.clients, adapter, generator, custom)
        cluster = CustomCluster(adapter, facts["nodes"], directory, Random(f"{settings.seed}:links"))  # noqa: S311
        faults = Schedule(cluster, facts["faults"], settings.seed, clock=clock, safe_revision=int)
        facts |= {"system": adapter.name, "custom": True, "through": "perform", "clients": settings.clients}
        facts["kinds"] = [[kind.name, kind.group] for kind in faults.kinds]
        parts = Components(cluster, self._workload, faults, clock, on_progress, lambda: cluster.crashes)
        super().__init__(parts, settings, record)

        def make_port(node: str, _timeout: float) -> Any:
            return NodePort(cluster.views[node], clock)

        self._workers = Workers(cluster, self._workload, make_port, clock)
        record.operations = self._workers.operations

    async def _watch_nodes(self) -> None:
        """Watch nothing: the system has no change log."""

    async def _settle(self) -> None:
        self._phase = "last words"
        await self._workers.last_words(HEAL_SECONDS)
        self._phase = "check"

    def _change_log(self, observed: Sequence[change_log.ObservedRevision]) -> None:
        return None

    def _check(self) -> None:
        super()._check()
        self.record.findings = [one for one in self.record.findings if one.model != change_log.MODEL]
        self.record.report = self._workload.report

    def thresholds(self) -> Thresholds:
        """Return the thresholds without leader changes, which the system may not have."""
        return super().thresholds()._replace(leaders=False)
