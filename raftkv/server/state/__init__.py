"""The replicated state machine: the key-value store, leases, members, auth, alarms and deduplication.

The node passes committed entries to ``machine.Machine``, and members that have applied the same entries hold
the same state. The package is pure: it uses no clock, randomness, files or tasks, and does not import Raft.
"""
