"""Index of a history of transactions, and the anomalies that need no order of the writes.

An operation's input is ``("txn", (step, ...))``. On lists the steps are ``("append", key, element)`` and
``("r", key, None)``; on registers they are ``("w", key, value)`` and the same read. The output of a
successful one repeats the steps, with the result in each read: a tuple of elements, or a register's value.

The index treats a register as a list that keeps only its last element.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from raftkv.lab.checkers.history import HistoryError, Operation, Outcome, returned
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly

APPEND, WRITE = "append", "write"

Elements = tuple[Hashable, ...]
Step = tuple[str, Hashable, Any]

Cited = Mapping[Hashable, Collection[Hashable]]
"""The keys that a text speaks of, each with the elements that it speaks of."""


class TransactionAnomaly(Anomaly):
    """An anomaly whose text has ``listed`` transactions as T1, T2 and so on, and then ``sentences``.

    ``cited`` are the keys and elements that the sentences speak of.
    """

    listed: Sequence[Operation] = ()
    sentences: Sequence[str] = ()
    cited: Cited = {}

    def converted(self, convert: Callable[[Operation], Operation]) -> Anomaly:
        """See ``Anomaly``. The text lists the new forms, under the processes that its sentences name."""
        named = [convert(one)._replace(process=one.process) for one in self.listed]
        text = anomaly(self.name, self.sentences, named, self.cited).text
        found = type(self)(self.name, text, tuple(map(convert, self.operations)))
        vars(found).update(vars(self), listed=named)
        return found


class Read(NamedTuple):
    """A read of a key by transaction number ``reader``, which itself wrote the last ``own`` elements."""

    reader: int
    elements: Elements
    own: int


class Transactions(NamedTuple):
    """A history indexed by key. A transaction's number is its position in ``operations``, in call order."""

    verb: str
    """``APPEND`` for lists, ``WRITE`` for registers."""
    operations: list[Operation]
    writes: list[dict[Hashable, list[Hashable]]]
    """Transaction number -> key -> the elements that it writes, in order."""
    writers: dict[Hashable, dict[Hashable, int]]
    """Key -> element -> number of the transaction that writes it."""
    reads: dict[Hashable, list[Read]]
    anomalies: dict[str, Anomaly]
    """The first anomaly of each name."""

    def report(self, name: str, text: str, *numbers: int, cited: Cited) -> None:
        """Record an anomaly of these transactions, which the text calls T1, T2 and so on."""
        if name not in self.anomalies:
            self.anomalies[name] = anomaly(name, [text], [self.operations[one] for one in numbers], cited)

    def format(self, elements: Elements, cited: Collection[Hashable] = ()) -> str:
        """Format the result of a read."""
        if self.verb == APPEND:
            return format_list(elements, cited)
        return show(elements[0]) if elements else "unwritten"


def requested_steps(transaction: Operation) -> tuple[Step, ...]:
    """Return a transaction's steps as it was invoked, without the results of its reads."""
    steps: tuple[Step, ...] = transaction.input[1]
    return steps


def collect(history: Iterable[Operation], verb: str, initial: Hashable = None) -> Transactions:
    """Index a history by key, and report the anomalies that need no order of the writes.

    ``initial`` is what a read of an unwritten register returns. Raises ``HistoryError`` if two writes that
    did not fail have one key and element.
    """
    operations = sorted(history, key=lambda operation: operation.call)
    transactions = Transactions(verb, operations, writes=[], writers={}, reads={}, anomalies={})
    # (key, value read) -> the first transaction that read this value and then wrote the key
    updaters: dict[tuple[Hashable, Elements], int] = {}
    for number, operation in enumerate(operations):
        _collect_writes(transactions, number, initial)
        if operation.outcome is not Outcome.OK:
            continue
        steps: Any = operation.output
        if verb == WRITE:
            steps = [_as_list_step(step, initial) for step in steps]
        for key, value in _collect_reads(transactions, number, steps):
            other = updaters.setdefault((key, value), number)
            if other != number:
                shown = transactions.format(value)
                text = f"T1 and T2 both read {show_name(key)} as {shown}, and both changed it"
                transactions.report("lost-update", text, other, number, cited={key: ()})
    for key in transactions.reads:
        _check_writers(transactions, key)
    return transactions


def _collect_writes(transactions: Transactions, number: int, initial: Hashable) -> None:
    """Record the writes of the next transaction. Raises ``HistoryError`` if one is not unique."""
    operation = transactions.operations[number]
    writes: dict[Hashable, list[Hashable]] = {}
    transactions.writes.append(writes)
    for name, key, element in requested_steps(operation):
        if name == "r":
            continue
        if transactions.verb == WRITE and element == initial:
            reason = f"it writes the initial value, {show(element)}; values must be unique"
            raise HistoryError(f"transaction called at {operation.call}", reason)
        writes.setdefault(key, []).append(element)
        _set_writer(transactions, number, key, element)


def _as_list_step(step: tuple[str, Hashable, Any], initial: Hashable) -> tuple[str, Hashable, Any]:
    """Return a step on a register as one on a list: a read sees no element, or the one that was written."""
    name, key, value = step
    if name != "r":
        return step
    elements = () if value == initial else (value,)
    return name, key, elements


def _set_writer(transactions: Transactions, number: int, key: Hashable, element: Hashable) -> None:
    """Record who writes an element. It may be written several times only if all but one of them failed."""
    writers = transactions.writers.setdefault(key, {})
    if element in writers:
        first, second = transactions.operations[writers[element]], transactions.operations[number]
        if second.outcome is Outcome.FAIL:
            return
        if first.outcome is not Outcome.FAIL:
            place = f"transactions called at {first.call} and {second.call}"
            reason = f"both {transactions.verb} {show(element)} to {show_name(key)}; elements must be unique"
            raise HistoryError(place, reason)
    writers[element] = number


def _collect_reads(
    transactions: Transactions, number: int, steps: Sequence[Step]
) -> Iterator[tuple[Hashable, Elements]]:
    """Record a transaction's reads, except those that reveal nothing new, and check them against its steps.

    Two anomalies are reported: "internal", for a read that contradicts the transaction's earlier reads or
    writes, and "future-read", for one that shows a write it has yet to make. A register is treated as a list
    of at most one element. Yields each key that it reads and then writes, with what it read.
    """
    expected: dict[Hashable, Elements] = {}  # what a key must hold, once the transaction has read it
    own: dict[Hashable, Elements] = {}  # what the transaction has written so far
    to_be_written = {key: set(elements) for key, elements in transactions.writes[number].items()}
    for name, key, value in steps:
        if name != "r":
            if key in expected and key not in own:
                yield key, expected[key]
            to_be_written[key].discard(value)
            own[key] = (*own.get(key, ()), value) if transactions.verb == APPEND else (value,)
            if key in expected:
                expected[key] = (*expected[key], value) if transactions.verb == APPEND else (value,)
            continue
        written = own.get(key, ())
        ends_with_own = not written or value[-len(written) :] == written
        read = Read(number, value, own=len(written) if ends_with_own else 0)
        if expected.get(key) == value:
            # An expected result is news only if it shows where in the list the own appends are.
            if written and transactions.verb == APPEND:
                transactions.reads[key].append(read)
            continue
        if key in expected:
            _report_internal(transactions, key, read, expected[key])
        elif not ends_with_own:
            _report_internal(transactions, key, read, written, is_ending=transactions.verb == APPEND)
        if to_be_written.get(key) and not to_be_written[key].isdisjoint(value):
            early = next(element for element in value if element in to_be_written[key])
            text = f"T1 read its own {transactions.verb} of {show(early)} to {show_name(key)}"
            transactions.report("future-read", f"{text} before making it", number, cited={key: [early]})
        transactions.reads.setdefault(key, []).append(read)
        expected[key] = value


def _report_internal(
    transactions: Transactions, key: Hashable, read: Read, expected: Elements, *, is_ending: bool = False
) -> None:
    """Report a read that is not ``expected``, or with ``is_ending``, that does not end in it."""
    cited = expected if is_ending else first_difference(read.elements, expected)
    wanted = ("a list that ends in " if is_ending else "") + transactions.format(expected, cited)
    text = f"T1 read {show_name(key)} as {transactions.format(read.elements, cited)}"
    text += f", but by its own steps it had to be {wanted}"
    transactions.report("internal", text, read.reader, cited={key: cited})


def first_difference(first: Elements, second: Elements) -> Elements:
    """Return the two elements at which two lists first differ, or () if one is a prefix of the other."""
    return next(((one, other) for one, other in zip(first, second, strict=False) if one != other), ())


def _check_writers(transactions: Transactions, key: Hashable) -> None:
    """Report reads of a key that show a write which they must not show.

    That is an element that nobody wrote (garbage-read), one of a failed transaction (G1a, aborted read), or
    one that was not its transaction's last write to the key (G1b, intermediate read).
    """
    writers, name = transactions.writers.get(key, {}), show_name(key)
    seen: set[Hashable] = set()
    for reader, elements, own in transactions.reads[key]:
        unseen = () if seen.issuperset(elements) else elements  # most reads repeat what is known
        for element in unseen:
            if element in seen:
                continue
            seen.add(element)
            if element not in writers:
                done = "appended" if transactions.verb == APPEND else "wrote"
                text = f"T1 observed {show(element)} in {name}, which no transaction {done}"
                transactions.report("garbage-read", text, reader, cited={key: [element]})
            elif transactions.operations[writers[element]].outcome is Outcome.FAIL:
                text = f"T2 observed T1's {transactions.verb} of {show(element)} to {name}, but T1 failed"
                transactions.report("G1a", text, writers[element], reader, cited={key: [element]})
        # G1b. The last ``own`` elements of a read are the reader's own writes, and do not count.
        if len(elements) <= own:
            continue
        last = elements[-own - 1]  # the last element before the reader's own
        writer = writers.get(last)
        if writer is not None and writer != reader:
            final = transactions.writes[writer][key][-1]
            if last != final and final not in elements:  # else they are out of order, or duplicated
                text = f"T2 observed T1's {transactions.verb} of {show(last)} to {name}"
                text += f", but not its {transactions.verb} of {show(final)}"
                transactions.report("G1b", text, writer, reader, cited={key: [last, final]})


def participants(transactions: Transactions) -> list[bool]:
    """Return for each transaction whether it took effect: it succeeded, or is indeterminate and was read."""
    took_part = [operation.outcome is Outcome.OK for operation in transactions.operations]
    for key, reads in transactions.reads.items():
        seen = set().union(*(read.elements for read in reads))
        for element, writer in transactions.writers.get(key, {}).items():
            if element in seen and transactions.operations[writer].outcome is Outcome.UNKNOWN:
                took_part[writer] = True
    return took_part


def anomaly(
    name: str, sentences: Sequence[str], operations: Sequence[Operation], cited: Cited
) -> TransactionAnomaly:
    """Return an anomaly whose text first lists its transactions as T1, T2 and so on, then the sentences."""
    lines = [f"T{number} is {describe_transaction(one, cited)}" for number, one in enumerate(operations, 1)]
    found = TransactionAnomaly(name, "\n".join([*lines, *sentences]), tuple(operations))
    found.listed, found.sentences, found.cited = operations, sentences, cited
    return found


class Labels:
    """The transactions of one explanation, which are labelled T1, T2 and so on as they are first named."""

    def __init__(self) -> None:
        self.by_number: dict[int, str] = {}

    def label(self, number: int) -> str:
        """Return a transaction's label, and list the transaction from now on."""
        return self.by_number.setdefault(number, f"T{len(self.by_number) + 1}")


def is_transaction(operation: Operation) -> bool:
    """Return whether an operation is a transaction on lists or registers. Others have more arguments."""
    return operation.name == "txn" and len(operation.input) == 2


def transaction_words(operation: Operation, cited: Cited) -> str:
    """Format a transaction's steps, with the results of its reads if it succeeded."""
    answered = operation.outcome is Outcome.OK
    steps: Any = operation.output if answered else requested_steps(operation)
    return describe_steps(steps, cited, answered=answered)


def describe_transaction(operation: Operation, cited: Cited) -> str:
    """Format a transaction for a report."""
    words, answered = transaction_words(operation, cited), operation.outcome is Outcome.OK
    end = f"answered at {round(returned(operation), 6)}" if answered else "never answered"
    if operation.outcome is Outcome.FAIL:
        end = "failed"
    return f"process {operation.process}: {words}; called at {round(operation.call, 6)}, {end}"


def describe_steps(steps: Iterable[Step], cited: Cited, *, answered: bool) -> str:
    """Format a transaction's steps: as they were requested, or ``answered``, with what the reads returned."""
    return ", ".join(_describe_step(step, cited, answered=answered) for step in steps)


def _describe_step(step: Step, cited: Cited, *, answered: bool) -> str:
    name, key, value = step
    if name != "r":
        verb = APPEND if name == APPEND else WRITE
        return f"{verb} {show(value)} to {show_name(key)}"
    if not answered:
        return f"read {show_name(key)}"
    result = format_list(value, cited.get(key, ())) if isinstance(value, tuple) else show(value)
    return f"read {show_name(key)} {result}"


_LAST_ELEMENTS = 8


def format_list(elements: Elements, cited: Collection[Hashable] = ()) -> str:
    """Format a list. Of a long one, show the end, and the ``cited`` elements with their neighbours."""
    places = range(len(elements))
    shown = set(places[-_LAST_ELEMENTS:])
    for element in cited:
        for place in [place for place in places if elements[place] == element][:2]:  # two show a duplicate
            shown.update((place - 1, place, place + 1))
    words: list[str] = []
    for is_shown, stretch in groupby(places, key=shown.__contains__):
        words += [show(elements[place]) for place in stretch] if is_shown else ["..."]
    return f"[{' '.join(words)}]"
