"""Raft's safety invariants, checked after every step of a core."""
