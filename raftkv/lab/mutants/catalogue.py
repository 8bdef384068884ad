"""The list of all mutants.

``CATALOGUE`` holds typical Raft and storage bugs, each with the checks that should catch it. ``HELD_OUT`` and
``REVIEW`` are the held-out mutants of ``holdout.py``.
"""

from raftkv.errors import ConfigError
from raftkv.lab.mutants import (
    elections,
    holdout,
    leases,
    members,
    reads,
    replication,
    state_machine,
    storage,
    transport,
    watches,
)
from raftkv.lab.mutants.mutant import Mutant

CATALOGUE: tuple[Mutant, ...] = (
    *elections.MUTANTS,
    *replication.MUTANTS,
    *storage.MUTANTS,
    *state_machine.MUTANTS,
    *reads.MUTANTS,
    *members.MUTANTS,
    *watches.MUTANTS,
    *leases.MUTANTS,
    *transport.MUTANTS,
)

HELD_OUT: tuple[Mutant, ...] = (*holdout.CORE_MUTANTS, *holdout.NODE_MUTANTS)

REVIEW: tuple[Mutant, ...] = holdout.REVIEW_MUTANTS

BY_ID: dict[str, Mutant] = {mutant.id: mutant for mutant in (*CATALOGUE, *HELD_OUT, *REVIEW)}


def mutant_named(name: str) -> Mutant:
    """Return the mutant with this id. Raises ConfigError."""
    if name not in BY_ID:
        raise ConfigError(f"unknown mutant {name!r}; use one of {', '.join(BY_ID)}")
    return BY_ID[name]
