"""Faults: the table of their kinds, their injection, the triggers that time them, and healing.

Each of the modules below adds its kinds to ``driver.KINDS`` when it is imported.
"""

from raftkv.lab.sim.faults import admin, disks, lost_data, network, operator_requests, processes, triggers

__all__ = ["admin", "disks", "lost_data", "network", "operator_requests", "processes", "triggers"]
