"""Mutants: raftkv with one deliberate bug, to measure whether the simulator finds it.

A mutant is a row in one of the tables ``core``, ``storage``, ``node``, ``state_machine`` and ``watches``,
usually one edit of a method's source. It is in effect inside ``with installed(mutant)``. ``catalogue.py``
collects the tables, and ``search.py`` runs seeds until a check fails.

All mutants are model-written. B1 to B20 were written from common bugs in such systems, without looking at the
checks (``sim mutants --blind``). V1 to V5 come from a review of the simulator, and each exposed a gap in it.
"""
