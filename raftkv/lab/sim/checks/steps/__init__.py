"""Step checks: they watch the layers above the core, and fail at the first wrong step of any workload.

A history checker sees a bug only once a client is harmed, which often needs further luck. These checks
intercept methods of each member's objects when it starts, so the store contains no code for them. They send
nothing and draw no random numbers, and therefore do not change a run.
"""

from raftkv.lab.invariants.own_core import audit
from raftkv.lab.sim.checks.steps.apply import ApplyCheck, ApplyHistory
from raftkv.lab.sim.checks.steps.duties import BadDiskCheck, LeaseClockCheck, RefusalCheck, WakeUpCheck
from raftkv.lab.sim.checks.steps.housekeeping import HousekeepingCheck
from raftkv.lab.sim.checks.steps.leases import LeaseCheck
from raftkv.lab.sim.checks.steps.periodic import AutoCompactionCheck, CorruptionAlarmCheck
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.checks.steps.reads import ReadCheck
from raftkv.lab.sim.checks.steps.recovery import RecoveryCheck
from raftkv.lab.sim.checks.steps.reference import Reference
from raftkv.lab.sim.checks.steps.storms import StormCheck
from raftkv.lab.sim.checks.steps.watch import WatchCheck
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.members import Member, Startup
from raftkv.lab.sim.world.world import World


class StepChecks(Listener):
    """Attaches all step checks to every member that starts in a world."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._reference = Reference(world.observer.ledger)
        self._history = ApplyHistory()
        self._recovery = RecoveryCheck(world)
        self._read_contexts: dict[int, set[int]] = {}
        world.subscribe(self)

    def recovered(self, member: Member, startup: Startup) -> None:
        probe = Probe(self._world, member)
        if member.wiped:
            RefusalCheck(probe)
            return  # it is not part of the cluster's history; ``LostData`` checks that it stays out
        interval = probe.node.config.heartbeat_interval / 1000
        is_own = audit(startup.core, lambda: probe.local_time() / interval)
        self._recovery.attach(probe, startup)
        ApplyCheck(probe, self._history, self._reference)
        reads = ReadCheck(probe, self._history, self._read_contexts.setdefault(member.number, set()))
        LeaseCheck(probe, reads)
        WatchCheck(probe, self._reference)
        HousekeepingCheck(probe, own_core=is_own)
        WakeUpCheck(probe, startup.core if is_own else None)
        BadDiskCheck(probe)
        CorruptionAlarmCheck(probe)
        if retention := int(self._world.scenario.options.get("auto-compaction-seconds", 0)):
            AutoCompactionCheck(probe, retention)
        if probe.node.config.lease_reads:
            LeaseClockCheck(probe)
        if is_own:
            StormCheck(probe)
