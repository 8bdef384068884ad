"""Model-specific analysis of one independent part of a history, which shortens the search for an order."""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from raftkv.lab.checkers.history import NEVER, Operation, Outcome
from raftkv.lab.checkers.linearizability.models import Model


class Refutation(NamedTuple):
    """Proof that a history has no order: ``refused`` cannot follow ``placed``, for this reason."""

    reason: str
    placed: tuple[Operation, ...]
    refused: Operation


class Analysis:
    """Analysis that uses the ``Model`` protocol only. Subclasses know a model and do better."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self.model = model
        self.operations = operations
        """The operations to search. A subclass may drop indeterminate ones that no order needs."""
        self._examples: dict[Hashable, Operation] = {}

    def unwritten_read(self) -> Refutation | None:
        """Find a read of a value that no operation could have written."""
        return None

    def stale_read(self) -> Refutation | None:
        """Find a read of a value that had certainly been overwritten."""
        return None

    def expiry(self, _operation: Operation) -> float:
        """Return the time after which an indeterminate operation can no longer change the state."""
        return NEVER

    def effect(self, operation: Operation) -> Hashable:
        """Return a value that is equal for indeterminate operations which can replace each other."""
        return operation.input

    def group(self, write: Operation) -> Hashable:
        """Return a key shared by writes for which ``Model.sets`` gives the same results."""
        key = write.input, write.output, write.outcome is Outcome.OK
        self._examples.setdefault(key, write)
        return key

    def sources(self, observation: Operation) -> Iterable[Hashable]:
        """Return the groups of the writes that may set what an observation saw."""
        return [key for key, write in self._examples.items() if self.model.sets(write, observation)]
