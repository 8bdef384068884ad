"""Guesses the value with which the keys of a history started, for the hint about ``--initial``.

A wrong guess does no harm: the hint is given only if the history, checked again, is no longer invalid.
"""

from collections.abc import Hashable, Sequence
from math import inf

from raftkv.lab.checkers.formats.records import COUNTER, RW_REGISTER
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.models import CasRegister, KvAppend
from raftkv.lab.checkers.verdict import output_of


def likely_initial(operations: Sequence[Operation], model: str) -> int | float | str | None:
    """Return the number or string that the reads suggest, or None. ``operations`` are in call order."""
    guesses = {
        CasRegister.name: _of_register,
        RW_REGISTER: _of_transactions,
        KvAppend.name: _of_string,
        COUNTER: _of_counter,
    }
    value = guesses[model](operations) if model in guesses else None
    return value if isinstance(value, int | float | str) else None


def _of_register(operations: Sequence[Operation]) -> Hashable:
    """Return the first value that was observed before any write of it was called."""
    first_written: dict[tuple[Hashable, Hashable], float] = {}
    for operation in operations:
        name, key, *values = operation.input
        if name != "read" and operation.outcome is not Outcome.FAIL and operation.output is not False:
            first_written.setdefault((key, values[-1]), operation.call)
    for operation in operations:
        name, key, *values = operation.input
        if name == "read" and operation.output is not None:
            observed = operation.output
        elif name == "cas" and operation.output is True:
            observed = values[0]
        else:
            continue
        if observed is not None and first_written.get((key, observed), inf) > (operation.returned or 0):
            return observed
    # The usual initial value can hide behind a concurrent write of it, or an indeterminate cas from it.
    return 0 if any(map(_sees_zero, operations)) else None


def _sees_zero(operation: Operation) -> bool:
    name, _, *values = operation.input
    if name == "cas":
        return values[0] == 0 and operation.outcome is not Outcome.FAIL
    return name == "read" and operation.output == 0


def _of_transactions(operations: Sequence[Operation]) -> Hashable:
    """Return the first value that was read but never written."""
    written = {value for one in operations for name, _, value in one.input[1] if name != "r"}
    read = (value for one in operations for name, _, value in output_of(one) or () if name == "r")
    return next((value for value in read if value is not None and value not in written), None)


def _of_string(operations: Sequence[Operation]) -> Hashable:
    """Return the first result of a get, without the earlier appends at its end."""
    for place, get in enumerate(operations):
        if isinstance(text := get.output, str):
            for name, key, *values in (one.input for one in reversed(operations[:place])):
                if name == "append" and key == get.input[1]:
                    text = text.removesuffix(values[0])
            return text or None
    return None


def _of_counter(operations: Sequence[Operation]) -> Hashable:
    """Return the result of a read that comes first. After an add, a guess would explain away a lost one."""
    first = operations[0]
    return first.output if first.input[0] == "read" else None
