"""Index of a history of transactions that append unique elements to lists and read whole lists.

An operation's input is ``("txn", (step, ...))``, with steps ``("append", key, element)`` and ``("r", key,
None)``. The output of a successful one repeats the steps, with the result in each read: ``("r", key,
(element, ...))``.

``collect`` indexes a history by key. It also finds reads that contradict earlier steps of their own
transaction (the anomaly *internal*).
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import HistoryError, Operation, Outcome
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly

Elements = tuple[Hashable, ...]
Step = tuple[str, Hashable, Any]


class Read(NamedTuple):
    """A read of a key by transaction number ``reader``, which itself appended the last ``own`` elements."""

    reader: int
    elements: Elements
    own: int


class Transactions(NamedTuple):
    """A history indexed by key. A transaction's number is its position in ``operations``, in call order."""

    operations: list[Operation]
    appends: list[dict[Hashable, list[Hashable]]]
    """Transaction number -> key -> the elements that it appends, in order."""
    writers: dict[Hashable, dict[Hashable, int]]
    """Key -> element -> number of the transaction that appends it."""
    reads: dict[Hashable, list[Read]]
    internal: list[Anomaly]


def collect(history: Iterable[Operation]) -> Transactions:
    """Index a history by key.

    Raises ``HistoryError`` if two transactions that did not fail append one element.
    """
    operations = sorted(history, key=lambda operation: operation.call)
    found = Transactions(operations, [], {}, {}, [])
    for number, operation in enumerate(operations):
        appends: dict[Hashable, list[Hashable]] = {}
        found.appends.append(appends)
        if operation.outcome is Outcome.OK:
            steps: Any = operation.output
            _collect_answered(found, number, steps)
        else:
            steps = operation.input[1]
        for name, key, element in steps:
            if name == "append":
                appends.setdefault(key, []).append(element)
                _set_writer(found, number, key, element)
    return found


def _set_writer(found: Transactions, number: int, key: Hashable, element: Hashable) -> None:
    elements = found.writers.setdefault(key, {})
    if element in elements and found.operations[number].outcome is Outcome.FAIL:
        return
    if element in elements and found.operations[elements[element]].outcome is not Outcome.FAIL:
        first = found.operations[elements[element]]
        place = f"transactions called at {first.call} and {found.operations[number].call}"
        reason = f"both append {show(element)} to {show_name(key)}; elements must be unique"
        raise HistoryError(place, reason)
    elements[element] = number


def _collect_answered(found: Transactions, number: int, steps: Sequence[Step]) -> None:
    """Record a transaction's reads: each list once, unless a later read is inconsistent with it."""
    known: dict[Hashable, Elements] = {}
    own: dict[Hashable, Elements] = {}
    for name, key, value in steps:
        if name == "append":
            own[key] = (*own.get(key, ()), value)
            if key in known:
                known[key] = (*known[key], value)
            continue
        appended = own.get(key, ())
        fits = value[len(value) - len(appended) :] == appended if appended else True
        if key in known:
            fits = fits and value == known[key]
        if not fits:
            found.internal.append(_internal(found, number, (key, value), known.get(key), appended))
        if key not in known or not fits:
            found.reads.setdefault(key, []).append(Read(number, value, len(appended) if fits else 0))
        known[key] = value


def _internal(
    found: Transactions, number: int, read: tuple[Hashable, Elements], known: Elements | None, own: Elements
) -> Anomaly:
    key, value = read
    wanted = f"{format_list(known)}" if known is not None else f"a list that ends in {format_list(own)}"
    text = f"T1 read {show_name(key)} as {format_list(value)}, but by its own steps it had to be {wanted}"
    return anomaly("internal", [text], [found.operations[number]])


def anomaly(name: str, sentences: Sequence[str], operations: Sequence[Operation]) -> Anomaly:
    """Return an anomaly whose text first lists its transactions as T1, T2 and so on, then the sentences."""
    lines = [f"T{number} is {describe_transaction(one)}" for number, one in enumerate(operations, 1)]
    return Anomaly(name, "\n".join([*lines, *sentences]), tuple(operations))


def describe_transaction(operation: Operation) -> str:
    """Format a transaction for a report."""
    answered = operation.outcome is Outcome.OK
    steps: Any = operation.output if answered else operation.input[1]
    words = ", ".join(
        f"append {show(value)} to {show_name(key)}"
        if name == "append"
        else f"read {show_name(key)}{' ' + format_list(value) if answered else ''}"
        for name, key, value in steps
    )
    end = f"answered at {operation.returned}" if answered else "never answered"
    if operation.outcome is Outcome.FAIL:
        end = "failed"
    return f"process {operation.process}: {words}; called at {operation.call}, {end}"


_MAX_SHOWN_ELEMENTS = 8


def format_list(elements: Elements) -> str:
    """Format a list, showing only the end of a long one."""
    dots = ["..."] if len(elements) > _MAX_SHOWN_ELEMENTS else []
    return f"[{' '.join([*dots, *map(show, elements[-_MAX_SHOWN_ELEMENTS:])])}]"
