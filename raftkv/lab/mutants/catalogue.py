"""The list of all mutants.

``CATALOGUE`` holds typical Raft and storage bugs, each with the checks that should catch it. ``HELD_OUT`` and
``REVIEW`` are the held-out mutants of ``holdout.py``.
"""

from raftkv.errors import ConfigError
from raftkv.lab.mutants import (
    blind_core,
    blind_node,
    content,
    disks,
    elections,
    leases,
    links,
    members,
    reads,
    replication,
    review,
    streams,
)
from raftkv.lab.mutants.mutant import Mutant

CATALOGUE: tuple[Mutant, ...] = (
    *elections.MUTANTS,
    *replication.MUTANTS,
    *disks.MUTANTS,
    *content.MUTANTS,
    *reads.MUTANTS,
    *members.MUTANTS,
    *streams.MUTANTS,
    *leases.MUTANTS,
    *links.MUTANTS,
)

HELD_OUT: tuple[Mutant, ...] = (*blind_core.MUTANTS, *blind_node.MUTANTS)

REVIEW: tuple[Mutant, ...] = review.MUTANTS

BY_ID: dict[str, Mutant] = {mutant.id: mutant for mutant in (*CATALOGUE, *HELD_OUT, *REVIEW)}


def mutant_named(name: str) -> Mutant:
    """Return the mutant with this id. Raises ConfigError."""
    if name not in BY_ID:
        raise ConfigError(f"unknown mutant {name!r}; use one of {', '.join(BY_ID)}")
    return BY_ID[name]
