"""Queues of the clients that wait for a lock or an election, reconstructed from the change log.

As in etcd's recipes, a candidate for ``name`` has the key ``name/ID``, and the key with the lowest create
revision is at the front.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftkv.lab.checkers.history import NEVER, Change


class Candidate(NamedTuple):
    """A candidate's key, which existed from revision ``token`` until its deletion at revision ``until``."""

    token: int
    key: bytes
    until: float = NEVER


class Queue:
    """The candidates for one name, in token order."""

    def __init__(self, candidates: Iterable[Candidate]) -> None:
        self.candidates = sorted(candidates)
        self._by_token = {candidate.token: number for number, candidate in enumerate(self.candidates)}
        self._front: list[float] = []
        """For each candidate, the first revision at which it had been created and all older ones deleted."""
        older_ones_gone = 0.0
        for candidate in self.candidates:
            self._front.append(max(older_ones_gone, candidate.token))
            older_ones_gone = max(older_ones_gone, candidate.until)

    def candidate(self, token: int) -> Candidate | None:
        """Return the candidate with this token, or None."""
        number = self._by_token.get(token)
        return None if number is None else self.candidates[number]

    def front_from(self, token: int) -> float:
        """Return the revision at which the candidate with this token reached the front.

        The token must exist.
        """
        return self._front[self._by_token[token]]


def queues_of(changes: Iterable[Change]) -> dict[bytes, Queue]:
    """Return the queue for each name, from all keys that contain a slash.

    Each lifetime of a key ``name/ID`` is one candidate, whose token is the revision that created the key.
    """
    created_at: dict[bytes, int] = {}  # the keys that exist
    candidates: dict[bytes, list[Candidate]] = {}
    for change in changes:
        if change.value is not None:
            created_at.setdefault(change.key, change.revision)
        elif token := created_at.pop(change.key, 0):
            deleted = Candidate(token, change.key, until=change.revision)
            candidates.setdefault(_name(change.key), []).append(deleted)
    for key, token in created_at.items():
        candidates.setdefault(_name(key), []).append(Candidate(token, key))
    return {name: Queue(found) for name, found in candidates.items() if name}


def _name(key: bytes) -> bytes:
    return key.rpartition(b"/")[0]
