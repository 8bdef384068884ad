"""Mutants: raftkv with one deliberate bug, to measure whether the simulator finds it.

Each mutant patches a function or method for the duration of a ``with installed(mutant)`` block. All of them
are model-written. ``catalogue.py`` lists them, and ``search.py`` runs seeds until a check fails.
"""
