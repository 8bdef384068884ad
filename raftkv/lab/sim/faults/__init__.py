"""Faults: the table of their kinds, their injection, the triggers that time them, and healing."""
