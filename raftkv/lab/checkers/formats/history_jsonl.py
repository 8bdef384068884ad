"""Reader and writer for raftkv's own format, ``history/1``: a header, then one JSON event per line.

Events are in real-time order. The header is ``{"format": "history/1", "model": NAME, ...}``, with ``initial``
or ``initial_revision``. An event has ``process`` and ``type`` (invoke, ok, fail or info), and either ``f``,
``key`` and ``value`` or, for mvcc-kv, ``op`` and ``result``:

- ``["get", k]`` -> ``kv``: ``[value, create_revision, mod_revision, version]`` or null
- ``["put", k, v]``
- ``["delete", k]`` -> ``deleted``
- ``["txn", k, mod_revision, then, else]``, or with compares ``["txn", [[k, mod_revision], ...], then, else]``
  -> ``succeeded`` and ``results``: a kv for a get, a number for a delete, null for a put

Each result also has ``rev``, the store's revision after the operation. Lines of the process ``nemesis``
record faults, as in Jepsen, and are ignored.
"""

import json
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Protocol

from raftkv.lab.checkers.history import HistoryError, Operation, Outcome
from raftkv.lab.checkers.linearizability.custom import CUSTOM
from raftkv.lab.checkers.linearizability.models import Model
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv, MvccKv, branch_of, result_of, revision_of
from raftkv.lab.checkers.values import ShapeError, boolean, escape_surrogates, frozen, sequence, show, whole

FORMAT = "history/1"

NEMESIS = "nemesis"
"""The process whose events are faults."""


def check_header(header: dict[str, Any], model: str, place: str) -> None:
    """Raise ``HistoryError`` unless this is the header of a history of the model."""
    if header.get("format") != FORMAT:
        raise HistoryError(place, f'the first line must be a header with "format":"{FORMAT}"')
    # A custom model may check any history, and a header need not name a model.
    if model not in (CUSTOM, header.get("model", model)):
        raise HistoryError(place, f"a history of {header['model']!r}, not of {model!r}")


def reject_constant(name: str) -> None:
    """Reject NaN and Infinity, which Python's JSON decoder accepts but which do not compare like numbers."""
    raise ShapeError(f"{name} is not a JSON number")


def json_error(error: Exception) -> str:
    """Describe why the JSON decoder refused a text."""
    if isinstance(error, json.JSONDecodeError):
        return f"invalid JSON: {error.msg.removesuffix(' at')} at column {error.colno}"
    return f"invalid JSON: {error if isinstance(error, ShapeError) else 'a value is too long or too deep'}"


def json_object(line: str, place: str) -> dict[str, Any]:
    """Parse a line as a JSON object. Raises ``HistoryError``."""
    try:
        value = json.loads(line, parse_constant=reject_constant)
    except (ValueError, RecursionError) as error:
        raise HistoryError(place, json_error(error)) from None
    if not isinstance(value, dict):
        raise HistoryError(place, "expected a JSON object")
    return value


def mvcc_request(op: Any) -> tuple[Any, ...]:
    """Read an operation of mvcc-kv; a txn compares one key, or a list of [key, mod_revision]."""
    if sequence(op)[0] != "txn":
        return _simple(op)
    _txn, *arguments = op
    if isinstance(arguments[0], list | tuple):
        compares, then, orelse = arguments
    else:
        key, mod_revision, then, orelse = arguments
        compares = [[key, mod_revision]]
    pairs = tuple((frozen(key), whole(mod_revision)) for key, mod_revision in compares)
    return ("txn", pairs, tuple(map(_simple, then)), tuple(map(_simple, orelse)))


def _simple(op: Any) -> tuple[Any, ...]:
    """Read ``["put", key, value]``, ``["get", key]`` or ``["delete", key]``."""
    name = op[0]
    if name == "put":
        _name, key, value = op
        return (name, frozen(key), frozen(value))
    _name, key = op
    if name not in ("get", "delete"):
        raise ShapeError(f"there is no operation {show(name)}; mvcc-kv has get, put, delete and txn")
    return (name, frozen(key))


def mvcc_result(request: tuple[Any, ...], result: Any) -> tuple[Any, Any]:
    """Parse the result of a request into the shape that the model uses."""
    if not isinstance(result, dict):
        raise ShapeError(f"the result must be an object, not {show(result)}")
    revision = None if result.get("rev") is None else whole(result["rev"])
    match request:
        case ("get", _):
            return revision, _result(request, result["kv"])
        case ("delete", _):
            return revision, _result(request, result["deleted"])
        case ("put", _, _):
            return revision, None
    succeeded = boolean(result["succeeded"])
    branch = branch_of(request, succeeded=succeeded)
    results = tuple(_result(one, reported) for one, reported in zip(branch, result["results"], strict=True))
    return revision, (succeeded, results)


def _result(request: tuple[Any, ...], reported: Any) -> Any:
    """Parse the result of a get, put or delete."""
    match request:
        case ("get", _) if reported is not None:
            value, create_revision, mod_revision, version = reported
            return Kv(frozen(value), whole(create_revision), whole(mod_revision), whole(version))
        case ("delete", _):
            return whole(reported)
    return None


_FOREVER = float("inf")

_CALL, _BACK_TO_BACK, _COMPLETION = range(3)
"""The order of events that have the same time."""


def write_history(operations: Sequence[Operation], model: Model) -> Iterator[str]:
    """Yield the lines of a history, without line ends.

    Keys and values must be JSON values. An indeterminate operation gets its info event at the end. A cas that
    definitely failed is omitted, because in this format a failed cas means that the comparison failed.
    """
    kept = [one for one in operations if one.outcome is not Outcome.FAIL or one.name != "cas"]
    describe = _mvcc_event if isinstance(model, MvccKv) else _keyed_event
    return write_events(kept, {"model": model.name, **_initial(model)}, describe)


class Describe(Protocol):
    """Function that returns the fields of an operation's event, other than time and process."""

    def __call__(self, operation: Operation, *, completed: bool) -> dict[str, Any]:
        """Return the fields, including ``type``."""


def write_events(
    operations: Sequence[Operation], header: dict[str, Any], describe: Describe
) -> Iterator[str]:
    """Yield a header, and a line for each call and each completion, in real-time order."""
    yield _line({"format": FORMAT, **header})
    yield from map(_line, event_objects(operations, describe))


def event_objects(operations: Sequence[Operation], describe: Describe) -> Iterator[dict[str, Any]]:
    """Yield the fields of each call and each completion, in real-time order.

    At equal times calls come before completions, so that operations which touch stay concurrent.
    ``_BackToBack`` handles the exception: a process that calls again at the instant of its last completion.
    Indeterminate operations complete at infinity, which is written as the last finite time.
    """
    back_to_back = _BackToBack(operations)
    moments: list[_Moment] = []
    for number in range(len(operations)):
        moments += [back_to_back.call(number), back_to_back.completion(number)]
    last = max((one.time for one in moments if one.time != _FOREVER), default=0)
    for index, one in enumerate(sorted(moments)):
        head = {"index": index, "time": min(one.time, last), "process": back_to_back.processes[one.number]}
        yield head | describe(operations[one.number], completed=one.completes)


class _Moment(NamedTuple):
    """A call or a completion; these tuples sort in file order.

    ``rank`` is ``_CALL``, ``_BACK_TO_BACK`` or ``_COMPLETION``. ``turn`` orders the back-to-back events.
    """

    time: float
    rank: int
    turn: int
    completes: bool
    number: int


class _BackToBack:
    """Finds operations that start at the instant at which the previous one of their process completes.

    At equal times the file has calls before completions, which would give such a process two open operations.
    For one process per instant, the completion is written first instead. In any other, the second operation
    gets a new process number. ``processes`` has the process number to write for each operation.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.processes = [operation.process for operation in operations]
        self._operations = operations
        self._turns: dict[int, int] = {}
        """Operation -> its position in the order of calls."""
        self._followed: set[int] = set()
        """The operations whose completion must be written before the next call of their process."""
        self._following: set[int] = set()
        """The operations of those calls."""
        unused_process = max(self.processes, default=0) + 1
        process_at: dict[float, int] = {}  # instant -> the one process that may be back to back then
        last_of_process: dict[int, int] = {}
        ordered = sorted(range(len(operations)), key=lambda number: _times(operations[number]))
        for turn, number in enumerate(ordered):
            self._turns[number] = turn
            call, process = operations[number].call, operations[number].process
            previous = last_of_process.get(process)
            last_of_process[process] = number
            if previous is None or operations[previous].returned != call:
                continue
            if _is_answered(operations[previous]) and process_at.setdefault(call, process) == process:
                self._followed.add(previous)
                self._following.add(number)
            else:
                self.processes[number] = unused_process
                unused_process += 1

    def call(self, number: int) -> _Moment:
        """Return the sort key that places an operation's call in the file.

        If its process completed another operation at that instant, it sorts after that completion, by
        ``turn``.
        """
        time = self._operations[number].call
        if number in self._following:
            return _Moment(time, _BACK_TO_BACK, turn=self._turns[number], completes=False, number=number)
        return _Moment(time, _CALL, turn=0, completes=False, number=number)

    def completion(self, number: int) -> _Moment:
        """Return the sort key that places a completion in the file. Indeterminate operations come last.

        If its process calls again at that instant, it sorts before that call, by ``turn``.
        """
        operation = self._operations[number]
        time = (operation.returned or 0) if _is_answered(operation) else _FOREVER
        if number in self._followed:
            return _Moment(time, _BACK_TO_BACK, turn=self._turns[number], completes=True, number=number)
        return _Moment(time, _COMPLETION, turn=0, completes=True, number=number)


def _is_answered(operation: Operation) -> bool:
    return operation.outcome is not Outcome.UNKNOWN and operation.returned is not None


def _times(operation: Operation) -> tuple[float, float]:
    return operation.call, _FOREVER if operation.returned is None else operation.returned


def _initial(model: Model) -> dict[str, Any]:
    if isinstance(model, MvccKv):
        return {"initial_revision": model.initial_revision}
    return {"initial": model.initial}


def _line(value: dict[str, Any]) -> str:
    return escape_surrogates(json.dumps(value, separators=(",", ":"), ensure_ascii=False))


def event_type(operation: Operation, *, completed: bool) -> str:
    """Return invoke, ok, fail or info."""
    if not completed:
        return "invoke"
    return {Outcome.OK: "ok", Outcome.FAIL: "fail", Outcome.UNKNOWN: "info"}[operation.outcome]


def _keyed_event(operation: Operation, *, completed: bool) -> dict[str, Any]:
    """Return an event of a register, a map of strings or a mutex."""
    name, key, *arguments = operation.input
    kind = event_type(operation, completed=completed)
    value: Any
    if name == "cas":
        value = arguments
        if kind == "ok" and not operation.output:  # the format records a failed comparison as a failure
            kind = "fail"
    elif arguments:
        value = arguments[0]
    else:
        value = operation.output if kind == "ok" else None
    return {"type": kind, "f": name, "key": key, "value": value}


def _mvcc_event(operation: Operation, *, completed: bool) -> dict[str, Any]:
    event = {"type": event_type(operation, completed=completed), "op": _op(operation.input)}
    return event | {"result": _result_object(operation)} if event["type"] == "ok" else event


def _op(request: tuple[Any, ...]) -> list[Any]:
    """Return a request as the JSON field ``op``. A txn's only compare is inline, not in a list."""
    match request:
        case ("txn", [(key, mod_revision)], then, orelse):
            return ["txn", key, mod_revision, then, orelse]
    return list(request)


def _result_object(operation: Operation) -> dict[str, Any]:
    """Return the field ``result`` of a successful operation."""
    revision, result = revision_of(operation), result_of(operation)
    match operation.name:
        case "txn":
            succeeded, results = result
            return {"rev": revision, "succeeded": succeeded, "results": results}
        case "get":
            return {"rev": revision, "kv": result}
        case "delete":
            return {"rev": revision, "deleted": result}
    return {"rev": revision}
