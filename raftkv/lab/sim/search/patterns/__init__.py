"""Patterns: each draws the faults of one kind or of one episode for a seed."""
