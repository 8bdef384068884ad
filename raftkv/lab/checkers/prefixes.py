"""Finds the reply with which a history first becomes invalid. It explains a verdict, and decides none.

A prefix is the history as it was known at one reply: the operations that were open then are indeterminate. It
can have an anomaly that the whole history lacks, such as a lost element that a later read sees. Prefixes do
not suit every model: those of valid lease and mvcc-kv histories can be invalid, or very slow to check.
"""

from bisect import bisect_right
from typing import NamedTuple

from raftkv.lab.checkers.event_checks import check_records
from raftkv.lab.checkers.formats.records import BANK, COUNTER, RW_REGISTER, SET, TRANSACTIONAL, Records
from raftkv.lab.checkers.history import NEVER, Operation, Outcome, returned
from raftkv.lab.checkers.linearizability.models import Mutex
from raftkv.lab.checkers.report import CheckOptions
from raftkv.lab.checkers.verdict import Validity, Verdict

PREFIX_MODELS = (SET, COUNTER, Mutex.name, BANK, *TRANSACTIONAL)

STEPS_PER_EVENT, RW_REGISTER_STEPS_PER_EVENT = 40, 8
"""A checker's steps that take as long as one more event. Long reads and searches of orders take many."""


class Prefix(NamedTuple):
    """The operation whose reply ends an invalid prefix, and the verdict on that prefix."""

    last: Operation
    verdict: Verdict


def shortest_invalid_prefix(records: Records, model: str, max_events: int) -> Prefix | None:
    """Search by doubling and bisection. Return None if no prefix is invalid, or the search is cut short.

    All checks together get at most ``max_events``. They use the consistency level of the header.
    """
    if model in (COUNTER, Mutex.name):
        records = _without_failures(records)
    replies = sorted((one for one in records.operations if returned(one) < NEVER), key=returned)
    steps_per_event = RW_REGISTER_STEPS_PER_EVENT if model == RW_REGISTER else STEPS_PER_EVENT
    found = None
    guesses: list[int] = []
    valid, invalid = 0, len(replies) + 1  # the most replies known to be valid, and the fewest to be invalid
    while invalid - valid > 1:
        count = (valid + invalid) // 2 if found else min(2 * valid + 1, len(replies))
        count = next((guess for guess in guesses if valid < guess < invalid), count)
        prefix = _until(records, returned(replies[count - 1]))
        max_events -= len(prefix.operations) + count
        if max_events <= 0:
            return None
        options = CheckOptions(max_steps=max_events * steps_per_event)
        verdict, _facts = check_records(prefix, model, options, place="history")
        max_events -= verdict.steps // steps_per_event
        if verdict.validity is Validity.INVALID:
            if not found and model not in TRANSACTIONAL:
                guesses = _guesses(verdict, replies)
            invalid, found = count, Prefix(replies[count - 1], verdict)
        else:  # an unknown verdict means that nothing was read yet, or that the budget is spent
            valid = count
    return found if max_events > 0 else None


def _guesses(verdict: Verdict, replies: list[Operation]) -> list[int]:
    """Return the counts of replies with and without the first cited one. Mostly they end the search."""
    cited = [one.operations[0] for one in verdict.anomalies] or verdict.refused
    count = bisect_right(replies, min(map(returned, cited), default=NEVER), key=returned)
    return [count, count - 1]


def _without_failures(records: Records) -> Records:
    """Leave out the failed operations, even from the prefixes in which they are still open.

    In a counter or a lock, almost any open operation excuses a wrong answer. Its failure would then end the
    prefix, although it is innocent.
    """
    kept = [number for number, one in enumerate(records.operations) if one.outcome is not Outcome.FAIL]
    return Records([records.operations[at] for at in kept], records.header, [records.keys[at] for at in kept])


def _until(records: Records, end: float) -> Records:
    """Return the history as it was known at the time ``end``. Its operations are in the order of calls."""
    operations = [
        one if returned(one) <= end else one._replace(returned=None, output=None, outcome=Outcome.UNKNOWN)
        for one in records.operations
        if one.call <= end
    ]
    return Records(operations, records.header, records.keys[: len(operations)])
