"""Faults: the table of their kinds, their injection, the triggers that time them, and healing.

Each of the modules below adds its kinds to ``driver.KINDS`` when it is imported.

To add a fault, write a function with the decorator ``fault_kind``, and list it in
docs/lab/simulator-scripts.md. A fault with a duration declares ``lasts``, and calls ``driver.schedule_end``.
If its effect is known only at its end, it returns a function that gives the answer then.

For a bug that needs several faults to coincide, add a state of a member, into which campaigns then steer
crashes, elections and other events. It needs a test in ``STATES`` (``world/states.py``), and script lines
that hold a member there in ``STATE_RECIPES`` (``search/patterns/pairs.py``).
"""

from raftkv.lab.sim.faults import admin, disks, lost_data, network, operator_requests, processes, triggers

__all__ = ["admin", "disks", "lost_data", "network", "operator_requests", "processes", "triggers"]
