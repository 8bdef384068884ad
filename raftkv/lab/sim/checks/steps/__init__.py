"""Step checks: they watch the layers above the core, and fail at the first wrong step of any workload.

A history checker sees a bug only once a client is harmed, which often needs further luck. These checks send
nothing and draw no random numbers, and therefore do not change a run.
"""

from raftkv.lab.sim.checks.steps import (
    apply,
    calls,
    duties,
    housekeeping,
    leases,
    reads,
    recovery,
    starting,
    watch,
)

STEP_CHECKS = (
    apply.ApplyCheck,
    starting.StartCheck,
    calls.CallOptionsCheck,
    calls.CallErrorCheck,
    reads.ReadCheck,
    duties.WakeUpCheck,
    duties.LeaseClockCheck,
    duties.BadDiskCheck,
    duties.RefusalCheck,
    duties.VotingRuleCheck,
    duties.PeerCheck,
    duties.StormCheck,
    housekeeping.HousekeepingCheck,
    housekeeping.CorruptionAlarmCheck,
    housekeeping.AutoCompactionCheck,
    housekeeping.PeriodicTaskCheck,
    leases.LeaseCheck,
    recovery.RecoveryCheck,
    watch.WatchCheck,
)
"""The checks of every member, in the order in which they see each step."""
