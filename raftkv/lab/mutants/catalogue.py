"""The list of all mutants."""

from raftkv.errors import ConfigError
from raftkv.lab.mutants import core, node, state_machine, storage, watches
from raftkv.lab.mutants.mutant import Mutant

SUBJECTS = "ELWSAKRMTZNBV"
"""The first letters of the ids, in the order of reports.

Elections, log, WAL, snapshots, apply, keys, reads, membership, watches, leases, network; blind, review.
"""


def report_order(name: str) -> tuple[int, int, str]:
    """Return the sort key of an id: its subject, then its number. Ids of other subjects come last."""
    subject = SUBJECTS.index(name[0]) if name[0] in SUBJECTS else len(SUBJECTS)
    return subject, int("".join(filter(str.isdecimal, name)) or 0), name


_ALL = sorted(
    (mutant for table in (core, storage, node, state_machine, watches) for mutant in table.MUTANTS),
    key=lambda mutant: report_order(mutant.id),
)

BY_ID: dict[str, Mutant] = {mutant.id: mutant for mutant in _ALL}
assert len(BY_ID) == len(_ALL), "two mutants have the same id"

HELD_OUT = tuple(mutant for mutant in _ALL if mutant.id.startswith("B"))
"""The mutants that were written without looking at the checks."""


def mutant_named(name: str) -> Mutant:
    """Return the mutant with this id. Raises ConfigError."""
    if name not in BY_ID:
        raise ConfigError(f"unknown mutant {name!r}; use one of {', '.join(BY_ID)}")
    return BY_ID[name]
