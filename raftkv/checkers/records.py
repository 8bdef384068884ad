"""Histories of list-append, bank, set and counter, read and written.

They are JSON, lines or one array of objects, with or without the header of ``history/1``; or EDN. An event
has ``process``, ``type`` (invoke, ok, fail or info), ``f`` and ``value``. ``jepsen`` has the conventions.

============  ====================================================================================
list-append   ``value`` is a list of ``["append", k, v]`` and ``["r", k, null]``, in an ok with the
              lists that were read; ``f`` is ``txn`` or left out
bank          ``transfer`` of ``{"from": a, "to": b, "amount": n}``; ``read`` gives ``{a: balance, ...}``
set           ``add`` of an element; ``read`` gives a list
counter       ``add`` of a number; ``read`` gives a number
============  ====================================================================================

The inputs and outputs of an ``Operation`` are the same as tuples: ``("txn", steps)`` (see ``transactions``),
``("transfer", a, b, n)``, ``("add", v)``, ``("read",)``. Accounts are strings, and a bank's read gives pairs,
sorted by account.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from raftkv.checkers.history import Event, HistoryError, Operation, Outcome, pair_events
from raftkv.checkers.jepsen import ClientEvent, client_events
from raftkv.checkers.json_lines import FORMAT
from raftkv.checkers.json_writer import event_type, write_events
from raftkv.checkers.keyed_events import frozen
from raftkv.checkers.objects import read_objects

LIST_APPEND, BANK, SET, COUNTER = "list-append", "bank", "set", "counter"


class Records(NamedTuple):
    """A history from a text, and what its header says, if it has one.

    ``keys`` has the key of each operation: there may be many sets, each with a history of its own.
    """

    operations: list[Operation]
    header: dict[str, Any]
    keys: list[Any]

    def by_key(self) -> dict[Any, list[Operation]]:
        """Return the operations on each key; an empty history is that of one key."""
        found: dict[Any, list[Operation]] = {} if self.keys else {None: []}
        for key, operation in zip(self.keys, self.operations, strict=True):
            found.setdefault(key, []).append(operation)
        return found


def parse_records(text: str, model: str, name: str = "history") -> Records:
    """Read a history of one of these models from the text of a file called ``name``.

    Raises ``HistoryError`` with file and line for what is no such history.
    """
    if not text.strip():
        raise HistoryError(name, "the file is empty")
    header: dict[str, Any] = {}
    try:
        events = client_events(_behind_header(read_objects(text, name), model, header))
        operations = pair_events(_event(event, _SHAPES[model]) for event in events)
        keys = _keys(events)
    except RecursionError:
        raise HistoryError(name, "values nest too deep") from None
    if model == LIST_APPEND:
        for operation in operations:
            _check_steps(operation, name)
    return Records(operations, header, keys)


def _keys(events: list[ClientEvent]) -> list[Any]:
    """Return the key of each operation. Raises ``HistoryError`` where that is in doubt."""
    keys: list[Any] = []
    asked: dict[int, Any] = {}
    for event in events:
        if event.type == "invoke":
            asked[event.process] = event.key
            keys.append(frozen(event.key))
            if (event.key is None) != (keys[0] is None):
                raise HistoryError(event.place, "some operations have a key, and others have none")
        elif event.type == "ok" and event.key not in (None, asked[event.process]):
            raise HistoryError(event.place, f"key {event.key!r} answers key {asked[event.process]!r}")
    return keys


def _behind_header(
    objects: Iterator[tuple[str, Any]], model: str, header: dict[str, Any]
) -> Iterator[tuple[str, Any]]:
    """Yield all objects but a header in front of them; what that says goes into ``header``."""
    for number, (place, item) in enumerate(objects):
        if number == 0 and isinstance(item, dict) and "format" in item:
            if item["format"] != FORMAT or item.get("model") != model:
                told = f"{item['format']} of {item.get('model')!r}"
                raise HistoryError(place, f"a history in {told}, not in {FORMAT} of {model!r}")
            header.update(item)
        else:
            yield place, item


class _Shape(NamedTuple):
    """How the events of a model read. The functions raise ValueError and the like for another shape."""

    names: tuple[Any, ...]
    """What ``f`` may be."""
    request: Callable[[Any, Any], tuple[Any, ...]]
    """Takes f and the value of an invoke."""
    answer: Callable[[Any, Any], Any]
    """Takes f and the value of an ok."""


def _event(event: ClientEvent, shape: _Shape) -> Event:
    place, process, kind, name, _, value = event
    if name not in shape.names:
        raise HistoryError(place, f"the model has no operation {name!r}")
    try:
        if kind == "invoke":
            return Event(place, process, kind, shape.request(name, value))
        answer = shape.answer(name, value) if kind == "ok" else None
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise HistoryError(place, f"the value has a wrong shape: {error!r}") from None
    return Event(place, process, kind, (name or "txn",), answer)


def _txn(_name: Any, steps: Any) -> tuple[Any, ...]:
    return ("txn", tuple(_step(name, key, value if name == "append" else None) for name, key, value in steps))


def _txn_answer(_name: Any, steps: Any) -> tuple[Any, ...]:
    return tuple(_step(name, key, (value or []) if name == "r" else value) for name, key, value in steps)


def _step(name: Any, key: Any, value: Any) -> tuple[Any, ...]:
    if name not in ("append", "r"):
        raise ValueError(f"no step {name!r}")
    plain = isinstance(value, list) and set(map(type, value)) <= {int, str}  # most lists, and long ones
    return (name, frozen(key), tuple(value) if plain else frozen(value))


def _check_steps(operation: Operation, name: str) -> None:
    """Refuse an answer whose steps are not those of the request."""
    if operation.outcome is Outcome.OK:
        told: Any = operation.output
        done = tuple((kind, key, value if kind == "append" else None) for kind, key, value in told)
        reads = (value for kind, _, value in told if kind == "r")
        if done != operation.input[1] or not all(isinstance(value, tuple) for value in reads):
            raise HistoryError(name, f"{operation.input[1]} was answered by {told}")


def _whole(value: Any) -> int:
    if type(value) is not int:
        raise ValueError(f"no whole number: {value!r}")
    return value


def _bank(name: Any, value: Any) -> tuple[Any, ...]:
    if name == "read":
        return ("read",)
    return ("transfer", str(value["from"]), str(value["to"]), _whole(value["amount"]))


def _bank_answer(name: Any, value: Any) -> Any:
    if name != "read":
        return None
    balances = {str(account): None if one is None else _whole(one) for account, one in value.items()}
    return tuple(sorted(balances.items()))


def _set(name: Any, value: Any) -> tuple[Any, ...]:
    return ("read",) if name == "read" else ("add", frozen(value))


def _set_answer(name: Any, value: Any) -> Any:
    return tuple(map(frozen, value)) if name == "read" else None


def _counter(name: Any, value: Any) -> tuple[Any, ...]:
    return ("read",) if name == "read" else ("add", _whole(value))


def _counter_answer(name: Any, value: Any) -> Any:
    return _whole(value) if name == "read" else None


_SHAPES = {
    LIST_APPEND: _Shape((None, "txn"), _txn, _txn_answer),
    BANK: _Shape(("read", "transfer"), _bank, _bank_answer),
    SET: _Shape(("read", "add"), _set, _set_answer),
    COUNTER: _Shape(("read", "add"), _counter, _counter_answer),
}


def write_records(operations: Sequence[Operation], model: str, **header: Any) -> Iterator[str]:
    """Yield the lines, without line ends, of a history of one of these models.

    ``header`` is what the model's check needs to know besides, such as ``total`` of a bank. Keys and elements
    must be what JSON has.
    """
    return write_events(
        operations, {"model": model, **header}, _described_balances if model == BANK else _described
    )


def _described(operation: Operation, *, completed: bool) -> dict[str, Any]:
    kind = event_type(operation, completed=completed)
    name, *arguments = operation.input
    value: Any = arguments[0] if arguments else None
    if kind == "ok" and name in ("txn", "read"):
        value = operation.output
    return {"type": kind, "f": name, "value": value}


def _described_balances(operation: Operation, *, completed: bool) -> dict[str, Any]:
    described = _described(operation, completed=completed)
    if operation.input[0] == "transfer":
        described["value"] = dict(zip(("from", "to", "amount"), operation.input[1:], strict=True))
    elif described["value"] is not None:
        described["value"] = dict(described["value"])
    return described
