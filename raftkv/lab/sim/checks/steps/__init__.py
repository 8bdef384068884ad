"""Step checks: they watch the layers above the core, and fail at the first wrong step of any workload.

A history checker sees a bug only once a client is harmed, which often needs further luck. These checks send
nothing and draw no random numbers, and therefore do not change a run.

To add one, subclass ``StepCheck`` and list it in ``STEP_CHECKS``:

- ``history_of(self.world).states[index]`` is the model's state after an entry.
- ``intercept`` wraps a public method of the server. Only ``world/probe.py`` may use its private names.
- If the check sees only the result of an earlier wrong step, list it in ``NOTICED_LATER``.
- Make an exemption as narrow as its reason, and count it with ``self.world.applies``.
- Check a kind of bug, not one mutant, and add a row to ``BUGS`` in tests/lab/sim/checks/test_steps.py.

A check of the whole cluster is instead a ``Listener``, listed in ``run.py``.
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
