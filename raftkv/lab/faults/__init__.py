"""Fault injection inside a member that runs with ``--chaos``: its disks, peer links and wall clock.

Each fault is a wrapper around the real component, installed through ``hooks``; no module of the node knows
about faults. Faults are set over HTTP (``endpoint``) by a local client that has the token, and never outlive
the process.
"""
