"""Finds the first wrong answer in a history of transactions, mostly by checking small parts of it.

A *part* has some transactions, and the writes whose values those have read. To leave out the rest only allows
more, so the history is invalid at a reply if a part is. The search takes the transactions of the known
anomalies, and the replies shortly before the earliest wrong one. Then it checks all earlier replies together,
once. Only if they have an anomaly too does it go on, with that anomaly and a larger part.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial

from raftkv.lab.checkers.elle.transactions import APPEND, requested_steps
from raftkv.lab.checkers.history import NEVER, Operation, Outcome, returned, unanswered
from raftkv.lab.checkers.prefixes import Prefix, search_prefixes, suspects_of, until
from raftkv.lab.checkers.verdict import Verdict, output_of

FIRST_REPLIES, GROWTH = 64, 4
"""The latest replies that a part has at first, and the factor by which each further part has more."""


def first_wrong_transaction(
    operations: Sequence[Operation],
    verb: str,
    suspects: Iterable[Operation],
    check: Callable[[list[Operation]], Verdict | None],
    explain: Callable[[list[Operation]], Verdict],
    *,
    since: float,
) -> Prefix | None:
    """Return the first wrong answer, the part that it makes invalid, and the verdict of ``explain`` on that.

    ``suspects`` are the transactions of the whole history's anomalies. No reply before ``since`` has a share
    in any anomaly. Return None if no part is invalid.
    """

    def check_prefix(history: Sequence[Operation], prefix: list[Operation]) -> Verdict | None:
        return check(_with_later_writers(prefix, history, verb))

    replies = sorted((one for one in operations if returned(one) < NEVER), key=returned)
    named = {one.identity for one in suspects}
    found: Prefix | None = None
    size = end = 0  # the part has ``size`` replies before the index ``end``
    while found or end < len(replies):
        end = end if found else size
        start = max(0, end - size)
        part = _part(operations, verb, named | {one.identity for one in replies[start:end]})
        last = [found.last] if found else []
        found = search_prefixes(part, partial(check_prefix, part), suspects=last, tries_whole_first=True)
        if found:
            earlier = bisect_left(replies, returned(found.last), key=returned)
            has_all_that_matter = start == 0 or returned(replies[start - 1]) < since
            if has_all_that_matter and earlier <= end:
                break
            if size and start + size // 2 <= earlier <= end:  # otherwise more anomalies probably precede it
                before = until(operations, returned(replies[earlier - 1]))
                if (verdict := check_prefix(operations, before)) is None:
                    return None
                if not verdict.anomalies:
                    break
                named = {one.identity for one in suspects_of(verdict)}
            named |= {one.identity for one in (found.last, *suspects_of(found.verdict))}
            end = earlier + 1
        size = max(FIRST_REPLIES, GROWTH * size)
    if found is None:
        return None
    known = _with_later_writers(found.operations, part, verb)
    verdict = explain(known)
    named = {one.identity for one in (found.last, *suspects_of(verdict))}
    whole = {
        form: one
        for one in operations
        if one.identity in named
        for form in (unanswered(_without_reads(one)), _without_reads(one), unanswered(one), one)
    }
    anomalies = tuple(one.converted(whole.__getitem__) for one in verdict.anomalies)
    return Prefix(whole[found.last], verdict._replace(anomalies=anomalies), known)


def _part(operations: Sequence[Operation], verb: str, named: set[tuple[int, float]]) -> list[Operation]:
    """Return the transactions with these identities, and without their reads, those that they observed."""
    chosen = [one for one in operations if one.identity in named]
    writers = _observed(chosen, (one for one in operations if one.identity not in named), verb)
    return sorted([*chosen, *map(_without_reads, writers)], key=lambda one: one.call)


def _without_reads(transaction: Operation) -> Operation:
    writes = tuple(step for step in requested_steps(transaction) if step[0] != "r")
    return transaction._replace(input=("txn", writes), output=transaction.output and writes)


def _with_later_writers(prefix: list[Operation], history: Sequence[Operation], verb: str) -> list[Operation]:
    """Add the transactions whose writes were read before their call, which some levels allow."""
    return [*prefix, *map(unanswered, _observed(prefix, history[len(prefix) :], verb))]


def _observed(readers: Iterable[Operation], writers: Iterable[Operation], verb: str) -> list[Operation]:
    """Return the ``writers`` with a write that one of the ``readers`` has seen."""
    seen: dict[Hashable, set[Hashable]] = defaultdict(set)
    for reader in readers:
        for name, key, value in output_of(reader) if reader.outcome is Outcome.OK else ():
            if name == "r":
                seen[key].update(value if verb == APPEND else [value])
    found = []
    for writer in writers:
        for name, key, value in requested_steps(writer):
            if key in seen and name != "r" and value in seen[key]:
                found.append(writer)
                break
    return found
