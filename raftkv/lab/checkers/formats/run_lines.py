"""Reader and writer for lease, lock, election and watch histories, as JSON lines.

The header, ``{"format": "history/1", "model": NAME, ...}``, has the run's parameters by name. If the change
log is known, ``{"persisted": [...]}`` follows. A change has ``rev``, ``type`` (put or delete), ``key``,
``value`` and ``create`` (whether the key was new). Keys and values are text; bytes that are not UTF-8 are
stored as lone surrogates. Lines of the process ``nemesis`` record faults, and are ignored.

For leases, locks and elections, each further line is an operation::

    {"process": 3, "call": 1.25, "returned": 1.31, "outcome": "ok", "op": ["grant", 7, 5], "result": [12, 5]}

``op`` and ``result`` have the model's shapes. ``returned`` and ``result`` are null if there was no response.

For watches, each further line is a watch with ``watch``, ``key``, ``prefix`` (or ``range_end``), ``start``,
``resumed_from`` and ``responses``. A response has ``revision``, ``progress`` and ``events``, and an event has
``rev``, ``type``, ``key``, ``value``, ``create`` and ``prev``. The other fields of ``WatchStream`` and
``WatchReply`` appear under their names unless they have the default value.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.formats.change_lines import as_bytes, as_text, change_object, changes_of
from raftkv.lab.checkers.formats.json_lines import FORMAT, NEMESIS, check_header, json_object
from raftkv.lab.checkers.history import HistoryError, Operation, Outcome
from raftkv.lab.checkers.shapes import Shapes, fits
from raftkv.lab.checkers.values import WRONG, ShapeError, cause, show, whole


class Lines(NamedTuple):
    """A parsed file: its header, its change log (None if unknown), and the other lines with their locations.
    """

    header: dict[str, Any]
    changes: list[Change] | None
    rest: list[tuple[str, dict[str, Any]]]


def read_lines(text: str, model: str, name: str) -> Lines:
    """Parse the text of the file called ``name`` as a history of ``model``. Raises ``HistoryError``."""
    lines = [(f"{name}:{at}", line) for at, line in enumerate(text.split("\n"), 1) if line.strip()]
    if not lines:
        raise HistoryError(name, "the file is empty")
    read = ((place, json_object(line, place)) for place, line in lines)
    objects = [(place, item) for place, item in read if item.get("process") != NEMESIS]
    place, header = objects.pop(0) if objects else (lines[0][0], {})
    check_header(header, model, place)
    if not objects or "persisted" not in objects[0][1]:
        return Lines(header, None, objects)
    place, persisted = objects.pop(0)
    try:
        return Lines(header, changes_of(persisted["persisted"]), objects)
    except WRONG as error:
        raise HistoryError(
            place, f"in the list of changes: {cause(error, 'objects with rev, type and key')}"
        ) from None


def read_operations(lines: Lines, shapes: Shapes) -> list[Operation]:
    """Return the operations of a file. Raises ``HistoryError``."""
    return [_operation(item, place, shapes) for place, item in lines.rest]


def parameter(lines: Lines, name: str, default: float | None) -> Any:
    """Return a numeric parameter from the header, or the default. Raises ``HistoryError``."""
    found = lines.header.get(name, default)
    if found is not None and (isinstance(found, bool) or not isinstance(found, int | float)):
        raise HistoryError("header", f"{name} must be a number, not {show(found)}")
    return found


def write_lines(
    model: str, header: dict[str, Any], changes: Sequence[Change] | None, rest: Iterable[dict[str, Any]]
) -> Iterator[str]:
    """Yield the lines, without line ends, of a file."""
    yield _line({"format": FORMAT, "model": model, **header})
    if changes is not None:
        yield _line({"persisted": [change_object(change) for change in changes]})
    yield from map(_line, rest)


def operation_object(operation: Operation) -> dict[str, Any]:
    """Return an operation as a JSON object."""
    answered = operation.outcome is not Outcome.UNKNOWN
    return {
        "process": operation.process,
        "call": operation.call,
        "returned": operation.returned if answered else None,
        "outcome": operation.outcome.value,
        "op": _texts(operation.input),
        "result": _texts(operation.output) if operation.outcome is Outcome.OK else None,
    }


def _line(value: dict[str, Any]) -> str:
    return json.dumps(value, separators=(",", ":"))


def _operation(item: dict[str, Any], place: str, shapes: Shapes) -> Operation:
    try:
        outcome, name, arguments = Outcome(item["outcome"]), item["op"][0], _values(item["op"][1:])
        call, ended = _time(item["call"]), item["returned"]
        returned = None if outcome is Outcome.UNKNOWN else _time(ended)
        process, result = whole(item["process"]), _values(item["result"])
        if name not in shapes:
            raise ShapeError(f"there is no operation {show(name)}; the model has {', '.join(shapes)}")
        wanted, answer = shapes[name]
    except WRONG as error:
        raise HistoryError(
            place, cause(error, "an outcome of ok, fail or unknown, and a list as op")
        ) from None
    if not fits(arguments, wanted):
        raise HistoryError(place, f"{name} does not take {show(item['op'][1:])}")
    if outcome is Outcome.OK and not fits(result, answer):
        raise HistoryError(place, f"{name} is not answered with {show(item['result'])}")
    if returned is not None and returned < call:
        raise HistoryError(place, f"{name} returned before it was called")
    output = result if outcome is Outcome.OK else None
    return Operation(process, call, returned, (name, *arguments), output, outcome)


def _time(value: Any) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ShapeError(f"expected a time in seconds, found {show(value)}")
    return value


def _values(value: Any) -> Any:
    """Convert a JSON value to the models' types: lists to tuples, and strings to bytes."""
    if isinstance(value, list):
        return tuple(map(_values, value))
    return as_bytes(value) if isinstance(value, str) else value


def _texts(value: Any) -> Any:
    if isinstance(value, tuple):
        return [_texts(one) for one in value]
    return as_text(value) if isinstance(value, bytes) else value
