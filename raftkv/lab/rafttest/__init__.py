"""Bare Raft cores driven step by step, from scripts or random schedules, like etcd's ``rafttest``."""
