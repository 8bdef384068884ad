"""Finds the first wrong answer about a register, and the fewest requests that show it to be wrong."""

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from itertools import combinations
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import NEVER, Operation, Outcome, returned
from raftkv.lab.checkers.linearizability.check import check
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Validity

MAX_RECENT = 8
"""The latest acknowledged writes, and as many other answers, among which a proof is sought."""

MAX_CONTRADICTED = 3
"""The requests in a proof, without the writes of the values that they saw. A longer one is not found."""

MAX_STEPS = 200_000
"""Steps of each check. A prefix that needs more counts as linearizable."""


class Proof(NamedTuple):
    """The write of the value that a wrong answer saw, if there is one, and what the answer contradicts."""

    origins: Sequence[Operation]
    contradicted: Sequence[Operation]


def first_wrong_answer(history: Sequence[Operation]) -> Operation | None:
    """Return the operation with whose reply a history of registers stops being linearizable, or None.

    The checker's dead end may name a right read instead, which only a later one contradicts.
    """
    by_key: dict[Any, list[Operation]] = {}
    for one in history:
        by_key.setdefault(one.key, []).append(one)
    first = None
    for operations in by_key.values():
        until = NEVER if first is None else returned(first)
        replies = sorted((one for one in operations if returned(one) < until), key=returned)
        is_invalid_at = partial(_is_invalid_at, operations)
        if replies and is_invalid_at(replies[-1]):
            first = replies[bisect_left(replies, True, hi=len(replies) - 1, key=is_invalid_at)]  # noqa: FBT003
    return first


def _is_invalid_at(history: Sequence[Operation], reply: Operation) -> bool:
    end = returned(reply)
    return _is_invalid(
        [one if returned(one) <= end else _unanswered(one) for one in history if one.call <= end]
    )


def _unanswered(operation: Operation) -> Operation:
    return operation._replace(returned=None, output=None, outcome=Outcome.UNKNOWN)


def proof_against(wrong: Operation, history: Sequence[Operation]) -> Proof | None:
    """Return requests that are linearizable without the wrong answer but not with it, or None.

    ``history`` has the other operations on its key that were called before that answer.
    """
    answered = [one for one in history if one.outcome is Outcome.OK and returned(one) <= returned(wrong)]
    answered.sort(key=returned, reverse=True)
    writes = [one for one in answered if _may_write(one)]
    observers = [one for one in answered if not _may_write(one)]
    # The first answer with the same value shows that it was written by then.
    same = [one for one in answered if one.name != "write" and _seen(one) in (_seen(wrong), wrong.input[-1])]
    open_writes = [one for one in history if _may_write(one) and returned(one) > returned(wrong)]
    recent = (*writes[:MAX_RECENT], *observers[:MAX_RECENT], *same[-1:], *open_writes[-2:])
    candidates = list(dict.fromkeys(recent))
    origins = {one: _origin(one, history) for one in (*candidates, wrong)}
    for count in (*range(1, MAX_CONTRADICTED + 1), 0):  # one request gives context even where none is needed
        for chosen in combinations(candidates, count):
            of_reads = [write for one in chosen if one.name == "read" for write in origins[one]]
            contradicted = [one for one in dict.fromkeys([*of_reads, *chosen]) if one not in origins[wrong]]
            told = _self_contained([*origins[wrong], *contradicted])
            if _is_invalid([*told, wrong]) and not _is_invalid([*told, _unanswered(wrong)]):
                return Proof(origins[wrong], contradicted)
    return None


def _is_invalid(operations: Sequence[Operation]) -> bool:
    return check(operations, CasRegister(), max_steps=MAX_STEPS).validity is Validity.INVALID


def _may_write(operation: Operation) -> bool:
    return operation.name != "read" and operation.output is not False


def _seen(operation: Operation) -> Any:
    """Return what a read has returned, or what a cas has expected."""
    return operation.input[2] if operation.name == "cas" else operation.output


def _origin(observer: Operation, history: Sequence[Operation]) -> list[Operation]:
    """Return the write of the value that an operation saw, or []. A refused one counts only if all were.

    Of several, it is the one that can have taken effect last.
    """
    earlier = (one for one in history if one.name != "read" and one.call < returned(observer))
    writes = [one for one in earlier if one.input[-1] == _seen(observer) and one is not observer]
    possible = [one for one in writes if _may_write(one) and one.outcome is not Outcome.FAIL]
    return sorted(possible or writes, key=returned)[-1:]


def _self_contained(told: Sequence[Operation]) -> list[Operation]:
    """Turn each cas into a plain write if the write of the value that it expected is not among these."""
    written = {None, *(one.input[-1] for one in told if _may_write(one))}
    return [
        one._replace(input=("write", one.key, one.input[-1]), output=None)
        if one.name == "cas" and _may_write(one) and _seen(one) not in written
        else one
        for one in told
    ]
