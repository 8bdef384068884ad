"""Deterministic simulator: the production node with virtual time, network and disks, driven by one seed.

A ``Scenario`` (``scenario.py``) lists faults and client operations. ``run.py`` runs it: ``world.py`` builds
the cluster on the event loop of ``loop.py``, ``driver.py`` injects the faults and runs the clients, and
``checks.py`` judges the result. ``search/`` generates scenarios from seeds, runs many of them and shrinks
those that fail.
"""
