"""Deterministic simulator: the production node with virtual time, network and disks, driven by one seed.

A ``Scenario`` (``scenario.py``) lists faults and client operations, and ``run.py`` runs it. ``world/`` is the
cluster, ``faults/`` disturbs it, ``clients.py`` sends requests, and ``checks/`` judges the result.
``search/`` generates scenarios from seeds, runs many of them and shrinks those that fail. ``report/``
explains a failure.
"""
