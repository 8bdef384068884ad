"""Step checks: they watch the layers above the core, and fail at the first wrong step of any workload.

A history checker sees a bug only once a client is harmed, which often needs further luck. These checks send
nothing and draw no random numbers, and therefore do not change a run. Each of the modules below adds its
checks to ``base.CHECKS`` when it is imported.
"""

from raftkv.lab.sim.checks.steps import apply, calls, duties, housekeeping, leases, reads, recovery, watch

__all__ = ["apply", "calls", "duties", "housekeeping", "leases", "reads", "recovery", "watch"]
