"""Compares answers of a multi-version store with each other, whatever operations made the other revisions.

``single_key`` finds the same conflicts, but its time grows quickly with the revisions that lack an answer.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from itertools import pairwise, starmap

from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv, changes_state, result_of, revision_of
from raftkv.lab.checkers.linearizability.timeline import done_with_results


@dataclass
class _Key:
    """The revisions that changed a key, those at which it was absent, and the spans in which it was neither.

    A span runs from a mod_revision to a revision at which the key still had it. ``reads`` are the results
    of its gets.
    """

    changes: list[int] = field(default_factory=list)
    absences: list[int] = field(default_factory=list)
    spans: list[tuple[int, int]] = field(default_factory=list)
    reads: list[Kv] = field(default_factory=list)

    def has_conflict(self) -> bool:
        changes, absences = (
            sorted([*self.changes, *(since for since, _ in self.spans)]),
            sorted(self.absences),
        )
        reads = sorted(self.reads, key=lambda kv: kv.mod_revision)
        return not all(starmap(_may_follow, pairwise(reads))) or any(
            bisect_right(changes, since) < bisect_right(changes, until)
            or bisect_left(absences, since) < bisect_right(absences, until)
            for since, until in self.spans
        )


def _may_follow(earlier: Kv, later: Kv) -> bool:
    if earlier.mod_revision == later.mod_revision:
        return earlier == later
    if earlier.create_revision == later.create_revision:
        return 0 < later.version - earlier.version <= later.mod_revision - earlier.mod_revision
    return earlier.mod_revision < later.create_revision


def have_conflict(operations: Iterable[Operation]) -> bool:
    """Return whether one answer shows a key as unchanged at a revision where another contradicts that."""
    keys: dict[Hashable, _Key] = defaultdict(_Key)
    for one in operations:
        if one.outcome is not Outcome.OK or (revision := revision_of(one)) is None:
            continue
        before = revision - 1 if changes_state(one) else revision
        # The mod_revision, or 0, that each key had before the operation.
        found = dict(one.input[1]) if one.name == "txn" and result_of(one)[0] else {}
        written = {}
        for (name, key, *_value), result in done_with_results(one):
            if name == "get" and key not in written:
                found[key] = Kv(*result).mod_revision if result else 0
                keys[key].reads += [Kv(*result)] if result else []
            elif name == "put" or (name == "delete" and result):
                written[key] = name
        for key, mod_revision in found.items():
            if mod_revision:
                keys[key].spans.append((mod_revision, before))
            else:
                keys[key].absences.append(before)
        for key, name in written.items():
            if name == "put":
                keys[key].spans.append((revision, revision))
            else:
                keys[key].changes.append(revision)
    return any(key.has_conflict() for key in keys.values())
