"""Reader and writer for list-append, rw-register, bank, set and counter histories.

A history is JSON (lines or one array of objects, with or without a ``history/1`` header), EDN, or Jepsen's
log. An event has ``process``, ``type`` (invoke, ok, fail or info), ``f`` and ``value``.

============  ====================================================================================
list-append   ``value`` is a list of ``["append", k, v]`` and ``["r", k, null]``; an ok has the
              lists that were read. ``f`` is ``txn`` or absent
rw-register   the same with ``["w", k, v]``; an ok has the values that were read
bank          ``transfer`` of ``{"from": a, "to": b, "amount": n}``; ``read`` gives ``{a: balance, ...}``
set           ``add`` of an element; ``read`` gives a list
counter       ``add`` of a number; ``read`` gives a number
============  ====================================================================================

An ``Operation`` has the same as tuples: ``("txn", steps)`` (see ``elle.transactions``), ``("transfer", a, b,
n)``, ``("add", v)`` and ``("read",)``. Accounts are strings, and a bank's read gives pairs sorted by account.
A read of null has the output None.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from raftkv.lab.checkers.formats.event_log import Order, read_events
from raftkv.lab.checkers.formats.history_jsonl import event_type, write_events
from raftkv.lab.checkers.formats.reader import read_operations
from raftkv.lab.checkers.history import Operation

LIST_APPEND, BANK, SET, COUNTER = "list-append", "bank", "set", "counter"
RW_REGISTER = "rw-register"
TRANSACTIONAL = (LIST_APPEND, RW_REGISTER)
"""The models that have isolation levels."""


class Records(NamedTuple):
    """A parsed history and its header, which may be empty.

    ``keys`` has the key of each operation. Each key, for example each of several sets, is checked separately.
    """

    operations: list[Operation]
    header: dict[str, Any]
    keys: list[Any]

    @staticmethod
    def of(operations: Iterable[Operation], **header: Any) -> Records:
        """Return a history of operations in any order. It has one set, counter or bank, if any."""
        in_call_order = sorted(operations, key=lambda one: one.call)
        return Records(in_call_order, header, [None] * len(in_call_order))

    def by_key(self) -> dict[Any, list[Operation]]:
        """Return the operations on each key. An empty history counts as that of one key."""
        found: dict[Any, list[Operation]] = {} if self.keys else {None: []}
        for key, operation in zip(self.keys, self.operations, strict=True):
            found.setdefault(key, []).append(operation)
        return found


def parse_records(text: str, model: str, name: str = "history", *, order: Order | None = None) -> Records:
    """Read a history of one of these models from the text of a file called ``name``.

    Where timestamps contradict the line order, the timestamps count, unless ``order`` is "lines". Raises
    ``HistoryError`` with file and line if the text is not such a history.
    """
    log = read_events(text, model, name)
    operations, keys = read_operations(log, model, order)
    return Records(operations, log.header, keys)


def write_records(operations: Sequence[Operation], model: str, **header: Any) -> Iterator[str]:
    """Yield the lines of a history of one of these models, without line ends.

    ``header`` has further parameters for the checker, such as a bank's ``total``. Keys and elements must be
    JSON values.
    """
    return write_events(
        operations, {"model": model, **header}, _described_balances if model == BANK else _described
    )


def _described(operation: Operation, *, completed: bool) -> dict[str, Any]:
    """Return the fields of an operation's invocation, or of its completion if ``completed``."""
    kind = event_type(operation, completed=completed)
    name, *arguments = operation.input
    value: Any = arguments[0] if arguments else None
    if kind == "ok" and name in ("txn", "read"):
        value = operation.output
    return {"type": kind, "f": name, "value": value}


def _described_balances(operation: Operation, *, completed: bool) -> dict[str, Any]:
    """Return an event of a bank, with a transfer and the balances of a read as JSON objects."""
    described = _described(operation, completed=completed)
    if operation.name == "transfer":
        _name, source, target, amount = operation.input
        described["value"] = {"from": source, "to": target, "amount": amount}
    elif described["value"] is not None:
        described["value"] = dict(described["value"])
    return described
