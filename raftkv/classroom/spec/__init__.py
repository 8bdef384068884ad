"""Specifications: every small state of a server, and the results that Raft allows in it.

A ``Spec`` has three functions. ``states`` enumerates the states, smallest first. ``observe`` puts the
student's class into one of them, calls it, and returns plain values. ``judge`` compares those values with
what is allowed, and never looks at the student's code. An answer therefore passes whatever its style.

Two rules keep a specification from rejecting a right answer:

- Enumerate only states that a cluster can reach, because an answer may rely on Raft's invariants.
- Where Raft leaves a choice, allow every result.

A function that would give the answer away must have a name that starts with ``judge_``. The sandbox of
``raftkv grade`` has no such functions: it only observes.

===============  =========================================================================================
``states``       ``State``, its description, and generators of small logs and configurations
``methods``      builds a subclass of raftkv's core in a state, to call one of its methods
``pasts``        the states again, after the same object was asked in an earlier one
``host``         runs any core through the ``Consensus`` interface on a sequence of inputs
``elections``    the specifications of granting and counting votes, which several exercises share
``replication``  the same for the AppendEntries receiver and the commit rule
===============  =========================================================================================
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from raftkv.classroom.spec.methods import call_method
from raftkv.classroom.spec.states import RESULT, State, show

__all__ = ["RESULT", "Mismatch", "Seen", "Spec", "State"]


class Mismatch(Exception):
    """An observed value is not allowed. ``claim`` names the property, and ``field`` the value."""

    def __init__(self, claim: str, field: str, expected: str, got: str) -> None:
        super().__init__(got)
        self.claim, self.field, self.expected = claim, field, expected


class Seen(dict[str, Any]):
    """The observed values by their names in the paper, and the return value as ``RESULT``."""

    def __init__(self, values: Mapping[str, Any], spec: Spec) -> None:
        super().__init__(values)
        self._spec = spec

    def expect(self, claim: str, field: str, *allowed: object) -> None:
        """Raise Mismatch unless the observed value named ``field`` is one of ``allowed``.

        ``claim`` names the property that any other value violates.
        """
        if self[field] in allowed:
            return
        choices = " or ".join(dict.fromkeys(self._show(field, value) for value in allowed))
        got = self._show(field, self[field])
        if field == RESULT:
            raise Mismatch(claim, field, f"{self._spec.method} returns {choices}", f"it returns {got}")
        raise Mismatch(claim, field, f"{field} is {choices}", f"{field} is {got}")

    def returns(self, claim: str, *allowed: object) -> None:
        """Raise Mismatch unless the return value is one of ``allowed``."""
        self.expect(claim, RESULT, *allowed)

    def _show(self, field: str, value: object) -> str:
        if field == RESULT and self._spec.meaning:
            if_false, if_true = self._spec.meaning
            return f"{value} ({if_true if value else if_false})"
        return show(value, field)


class Spec(NamedTuple):
    """The specification of ``method``.

    Without ``observe``, the method is called with the state's arguments. ``meaning`` has the words for the
    results False and True. ``stage`` is the stage of the exercise that it belongs to, if there are stages.
    ``blames`` names another method for some properties, for a report that cannot name a line.
    """

    method: str
    states: Callable[[], Iterable[State]]
    judge: Callable[[State, Seen], None]
    observe: Callable[[Any, State], dict[str, Any]] | None = None
    meaning: tuple[str, ...] = ()
    stage: str = ""
    blames: Mapping[str, str] = {}

    def run(self, code: Any, state: State) -> dict[str, Any]:
        """Run the class ``code`` in a state and return the observed values."""
        return self.observe(code, state) if self.observe else call_method(code, state, self.method)

    def mismatch(self, state: State, values: Mapping[str, Any]) -> Mismatch | None:
        """Return what is wrong with the observed values, or None."""
        try:
            self.judge(state, Seen(values, self))
        except Mismatch as mismatch:
            return mismatch
        return None
