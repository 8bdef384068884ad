"""Set checker: a grow-only set must keep every element. Each is added once, and a read returns them all."""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import HistoryError, Operation, Outcome, returned
from raftkv.lab.checkers.values import show
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict, one_of_each


class _Read(NamedTuple):
    operation: Operation
    elements: frozenset[Hashable]


class _Set(NamedTuple):
    """A set's history: the add of each element, and the successful reads in call order."""

    adds: dict[Hashable, Operation]
    reads: list[_Read]


def check_set(history: Sequence[Operation]) -> Verdict:
    """Check that adds and reads are linearizable. Anomalies have Jepsen's names.

    - ``lost``: an element was acknowledged or read, and is missing from the last reads.
    - ``stale``: a later read missed such an element, but it reappeared.
    - ``unexpected``: a read has an element that cannot have been added by then.
    - ``duplicated``: a read has an element twice.

    The verdict is ``UNKNOWN`` if no read succeeded. Steps count the elements of reads. Raises
    ``HistoryError`` if two adds that did not fail have the same element.
    """
    found = _collect(history)
    steps = sum(len(read.elements) for read in found.reads)
    if not found.reads:
        return Verdict(Validity.UNKNOWN, 0, "no read was answered")
    anomalies = [*_duplicated(found), *_unexpected(found), *_missed(found)]
    # Each of the two checks of order assumes that the checks before it found nothing.
    if not anomalies:
        anomalies = list(_incomparable(found))
    if not anomalies:
        anomalies = list(_out_of_order(found))
    return one_of_each(anomalies, steps)


def count_set(history: Sequence[Operation]) -> dict[str, int]:
    """Count the adds that were acknowledged, that only a read revealed, and that were never read."""
    read: set[Hashable] = set()
    for operation in history:
        if operation.name == "read" and operation.outcome is Outcome.OK:
            output: Any = operation.output or ()
            read.update(output)
    adds = (one for one in history if one.name == "add" and one.outcome is not Outcome.FAIL)
    outcomes = {_element(add): add.outcome for add in adds}
    acknowledged = {element for element, outcome in outcomes.items() if outcome is Outcome.OK}
    indeterminate = outcomes.keys() - acknowledged
    return {
        "acknowledged": len(acknowledged),
        "recovered": len(indeterminate & read),
        "never_read": len(acknowledged - read),
    }


def _element(add: Operation) -> Any:
    _name, element = add.input
    return element


def _collect(history: Sequence[Operation]) -> _Set:
    """Index a history. Of several adds of one element, keep the one that did not fail."""
    adds: dict[Hashable, Operation] = {}
    reads = []
    for operation in history:
        if operation.name == "add":
            element = _element(operation)
            if element in adds and operation.outcome is Outcome.FAIL:
                continue
            if element in adds and adds[element].outcome is not Outcome.FAIL:
                place = f"adds called at {adds[element].call} and {operation.call}"
                raise HistoryError(place, f"both add {show(element)}; elements must be unique")
            adds[element] = operation
        elif operation.outcome is Outcome.OK:
            output: Any = operation.output or ()
            reads.append(_Read(operation, frozenset(output)))
    return _Set(adds, sorted(reads, key=lambda read: read.operation.call))


def _describe(operation: Operation) -> str:
    what = "read" if operation.name == "read" else f"add of {show(_element(operation))}"
    end = (
        f"answered at {round(returned(operation), 6)}"
        if operation.outcome is Outcome.OK
        else "never answered"
    )
    call = f"called at {round(operation.call, 6)}"
    times = call if operation.outcome is Outcome.FAIL else f"{call}, {end}"
    return f"the {what} of process {operation.process} ({times})"


def _duplicated(found: _Set) -> Iterator[Anomaly]:
    """Yield the first read that has an element twice."""
    for read in sorted(found.reads, key=lambda read: returned(read.operation)):
        output: Any = read.operation.output or ()
        if len(output) > len(read.elements):
            twice = next(one for one, count in Counter(output).items() if count > 1)
            yield Anomaly(
                "duplicated", f"{_describe(read.operation)} saw {show(twice)} twice", (read.operation,)
            )
            return


def _unexpected(found: _Set) -> Iterator[Anomaly]:
    """Yield reads of elements that were never added, were added later, or whose add failed."""
    checked: set[Hashable] = set()  # only the first read to return with an element needs the check
    for read in sorted(found.reads, key=lambda read: returned(read.operation)):
        output: Any = read.operation.output or ()
        new = read.elements - checked
        for element in filter(new.__contains__, output):  # the new elements, in the read's order
            add = found.adds.get(element)
            if add is None:
                text = f"{_describe(read.operation)} saw {show(element)}, which nobody added"
                yield Anomaly("unexpected", text, (read.operation,))
            elif add.outcome is Outcome.FAIL:
                text = f"{_describe(read.operation)} saw {show(element)}, but {_describe(add)} failed"
                yield Anomaly("unexpected", text, (read.operation, add))
            elif add.call > returned(read.operation):
                text = f"{_describe(read.operation)} saw {show(element)} before {_describe(add)}"
                yield Anomaly("unexpected", text, (read.operation, add))
        checked |= new


def _missed(found: _Set) -> Iterator[Anomaly]:
    """Yield elements that a read missed although an earlier completed operation had added or seen them.

    A stale element is cited with its first miss, and a lost one with the first since a read last saw it. The
    earliest of these misses comes first.
    """
    known = _first_witnesses(found)
    missed = _last_misses(found, known)
    if not missed:
        return
    last_seen = {one: read.operation for read in found.reads for one in read.elements if one in missed}
    calls = [read.operation.call for read in found.reads]
    anomalies = []
    for element in filter(missed.__contains__, found.adds):
        witness, later = known[element], last_seen.get(element)
        start = bisect_right(calls, returned(witness))
        if later is not None and later.call > missed[element].operation.call:
            name, ending, others = "stale", f"{_describe(later)} saw it", [witness, later]
        else:
            name, ending, others = "lost", "no later read saw it", [witness]
            start = max(start, bisect_left(calls, later.call) if later else 0)
        read = _first_miss(element, (found.reads[number] for number in range(start, len(calls))))
        text = f"{_describe(read)} missed {show(element)}, known since {_describe(witness)}"
        anomalies.append(Anomaly(name, f"{text}; {ending}", (read, *others)))
    yield from sorted(anomalies, key=lambda anomaly: returned(anomaly.operations[0]))


def _first_witnesses(found: _Set) -> dict[Hashable, Operation]:
    """Map each element to the first completed add or read that has it, in the order of completion."""
    witnesses = [
        _Read(add, frozenset([element])) for element, add in found.adds.items() if add.outcome is Outcome.OK
    ]
    witnesses += found.reads
    known: dict[Hashable, Operation] = {}
    for operation, elements in sorted(witnesses, key=lambda witness: returned(witness.operation)):
        known.update(dict.fromkeys(elements.difference(known), operation))
    return known


def _first_miss(element: Hashable, reads: Iterator[_Read]) -> Operation:
    """Return the read that was first answered without an element. ``reads`` are in call order."""
    first = next(one.operation for one in reads if element not in one.elements)
    for read in reads:
        if read.operation.call > returned(first):
            break
        if element not in read.elements:
            first = min(first, read.operation, key=returned)
    return first


def _last_misses(found: _Set, known: dict[Hashable, Operation]) -> dict[Hashable, _Read]:
    """Map each element to the last read that lacks it, although it began after the element was known.

    ``known`` maps each element to the first add or read that completed with it, in order of completion. The
    reads are visited from the last to the first. An element leaves ``required`` once a read misses it, or
    once the reads began too early to have to contain it.
    """
    by_time = list(known)
    required = set(known)  # known before the current read began, and in all later reads
    missed: dict[Hashable, _Read] = {}
    for read in reversed(found.reads):
        while by_time and returned(known[by_time[-1]]) >= read.operation.call:
            required.discard(by_time.pop())
        missed.update(dict.fromkeys(required - read.elements, read))
        required &= read.elements
    return missed


def _incomparable(found: _Set) -> Iterator[Anomaly]:
    """Yield two reads of which neither contains the other. A set that only grows has none."""
    for smaller, larger in pairwise(sorted(found.reads, key=lambda read: len(read.elements))):
        if not smaller.elements <= larger.elements:
            first, second = smaller.operation, larger.operation
            text = f"{_describe(first)} and {_describe(second)} each saw something that the other did not"
            yield Anomaly("incompatible-order", text, (first, second))
            return


def _out_of_order(found: _Set) -> Iterator[Anomaly]:
    """Yield an anomaly if a read saw an add, but missed another that had completed before that add's call."""
    latest: Operation | None = None  # of the adds that have appeared so far, the one called last
    for adds in _in_order_of_appearance(found):
        for add in adds:
            if latest is not None and returned(add) < latest.call:
                text = f"a read saw {_describe(latest)}, but missed {_describe(add)}, which came first"
                yield Anomaly("out-of-order", text, (add, latest))
                return
        candidates = adds if latest is None else [*adds, latest]
        latest = max(candidates, key=lambda add: add.call, default=None)


def _in_order_of_appearance(found: _Set) -> Iterator[list[Operation]]:
    """Yield the adds in groups that appeared together. The acknowledged ones that no read saw come last.

    Of any two reads, one contains the other here. So each read, from the smallest to the largest, gives the
    next group.
    """
    numbers = {element: number for number, element in enumerate(found.adds)}
    acknowledged = frozenset(element for element, add in found.adds.items() if add.outcome is Outcome.OK)
    seen: set[Hashable] = set()
    for elements in [*sorted((read.elements for read in found.reads), key=len), acknowledged]:
        yield [found.adds[element] for element in sorted(elements - seen, key=numbers.__getitem__)]
        seen |= elements
