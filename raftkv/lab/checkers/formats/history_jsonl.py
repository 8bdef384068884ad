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
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv, MvccKv, done_requests, result_of, revision_of
from raftkv.lab.checkers.values import ShapeError, boolean, escape_surrogates, frozen, sequence, show, whole

FORMAT = "history/1"

NEMESIS = "nemesis"
"""The process whose events are faults."""


def check_header(header: dict[str, Any], model: str, place: str) -> None:
    """Raise ``HistoryError`` unless this is the header of a history of the model."""
    if header.get("format") != FORMAT:
        raise HistoryError(place, f'the first line must be a header with "format":"{FORMAT}"')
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
    if isinstance(op[1], list | tuple):
        compares, then, orelse = op[1:]
    else:
        key, mod, then, orelse = op[1:]
        compares = [[key, mod]]
    pairs = tuple((frozen(key), whole(mod)) for key, mod in compares)
    return ("txn", pairs, tuple(map(_simple, then)), tuple(map(_simple, orelse)))


def _simple(op: Any) -> tuple[Any, ...]:
    if op[0] == "put":
        name, key, value = op
        return (name, frozen(key), frozen(value))
    name, key = op
    if name not in ("get", "delete"):
        raise ShapeError(f"there is no operation {show(name)}; mvcc-kv has get, put, delete and txn")
    return (name, frozen(key))


def mvcc_result(request: tuple[Any, ...], result: Any) -> tuple[Any, Any]:
    """Parse the result of a request into the shape that the model uses."""
    if not isinstance(result, dict):
        raise ShapeError(f"the result must be an object, not {show(result)}")
    revision = None if result.get("rev") is None else whole(result["rev"])
    if request[0] != "txn":
        reported = {"get": "kv", "delete": "deleted"}.get(request[0])
        return revision, None if reported is None else _result(request, result[reported])
    succeeded = boolean(result["succeeded"])
    branch = request[2] if succeeded else request[3]
    results = tuple(_result(one, reported) for one, reported in zip(branch, result["results"], strict=True))
    return revision, (succeeded, results)


def _result(request: tuple[Any, ...], reported: Any) -> Any:
    if request[0] == "get" and reported is not None:
        value, create, mod, version = reported
        return Kv(frozen(value), whole(create), whole(mod), whole(version))
    return whole(reported) if request[0] == "delete" else None


_FOREVER = float("inf")


def write_history(operations: Sequence[Operation], model: Model) -> Iterator[str]:
    """Yield the lines of a history, without line ends.

    Keys and values must be JSON values. An indeterminate operation gets its info event at the end. A cas that
    definitely failed is omitted, because in this format a failed cas means that the comparison failed.
    """
    kept = [one for one in operations if one.outcome is not Outcome.FAIL or one.input[0] != "cas"]
    describe = _mvcc_event if isinstance(model, MvccKv) else _keyed_event
    return write_events(kept, {"model": model.name, **_initial(model)}, describe)


class Describe(Protocol):
    """Function that returns the fields of an operation's event, other than time and process."""

    def __call__(self, operation: Operation, *, completed: bool) -> dict[str, Any]:
        """Return the fields, including ``type``."""


def write_events(
    operations: Sequence[Operation], header: dict[str, Any], describe: Describe
) -> Iterator[str]:
    """Yield a header, and a line for each call and each completion, in real-time order.

    At equal times calls come before completions, so that operations which touch stay concurrent. The
    exception is a process that calls again at the instant of its last completion: then the completion comes
    first. Only one process per instant can be ordered like that. The next operation of any other is
    concurrent with both, and gets a new process number.
    """
    back_to_back = _BackToBack(operations)
    moments: list[_Moment] = []
    for number in range(len(operations)):
        moments += [back_to_back.call(number), back_to_back.completion(number)]
    last = max((one.time for one in moments if one.time != _FOREVER), default=0)
    yield _line({"format": FORMAT, **header})
    for index, one in enumerate(sorted(moments)):
        head = {"index": index, "time": min(one.time, last), "process": back_to_back.processes[one.number]}
        yield _line(head | describe(operations[one.number], completed=one.completes))


class _Moment(NamedTuple):
    """A call or a completion; these tuples sort in file order.

    ``rank`` is 0 for a call, 1 for back-to-back events of one process, and 2 for a completion. ``turn``
    orders the events of rank 1.
    """

    time: float
    rank: int
    turn: int
    completes: bool
    number: int


class _BackToBack:
    """Finds operations that start at the instant at which the previous one of their process completes.

    ``processes`` has the process number to write for each operation.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.processes = [operation.process for operation in operations]
        self._operations = operations
        self._turns: dict[int, int] = {}
        self._followed: set[int] = set()
        self._following: set[int] = set()
        new = max(self.processes, default=0) + 1
        owners: dict[float, int] = {}
        last: dict[int, int] = {}
        ordered = sorted(range(len(operations)), key=lambda number: _times(operations[number]))
        for turn, number in enumerate(ordered):
            self._turns[number] = turn
            call, process = operations[number].call, operations[number].process
            before, last[process] = last.get(process), number
            if before is None or operations[before].returned != call:
                continue
            if _is_answered(operations[before]) and owners.setdefault(call, process) == process:
                self._followed.add(before)
                self._following.add(number)
            else:
                self.processes[number], new = new, new + 1

    def call(self, number: int) -> _Moment:
        """Return the position of an operation's call."""
        follows = number in self._following
        turn = self._turns[number] if follows else 0
        return _Moment(self._operations[number].call, int(follows), turn, completes=False, number=number)

    def completion(self, number: int) -> _Moment:
        """Return the position of an operation's completion. An indeterminate one completes last."""
        operation, followed = self._operations[number], number in self._followed
        time = (operation.returned or 0) if _is_answered(operation) else _FOREVER
        turn = self._turns[number] if followed else 0
        return _Moment(time, 1 if followed else 2, turn, completes=True, number=number)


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
    name, key, *arguments = operation.input
    kind = event_type(operation, completed=completed)
    value: Any = arguments[0] if arguments else None
    if name == "cas":
        value = arguments
        kind = "fail" if kind == "ok" and not operation.output else kind
    elif kind == "ok" and not arguments:
        value = operation.output
    return {"type": kind, "f": name, "key": key, "value": value}


def _mvcc_event(operation: Operation, *, completed: bool) -> dict[str, Any]:
    event = {"type": event_type(operation, completed=completed), "op": _op(operation.input)}
    return event | {"result": _result_object(operation)} if event["type"] == "ok" else event


def _op(request: tuple[Any, ...]) -> list[Any]:
    if request[0] != "txn":
        return list(request)
    _, compares, then, orelse = request
    compared = compares[0] if len(compares) == 1 else (compares,)
    return ["txn", *compared, then, orelse]


def _result_object(operation: Operation) -> dict[str, Any]:
    revision, result = revision_of(operation), result_of(operation)
    if operation.input[0] == "txn":
        return {"rev": revision, "succeeded": result[0], "results": result[1]}
    [request] = done_requests(operation)
    named = {"get": "kv", "delete": "deleted"}.get(request[0])
    return {"rev": revision} if named is None else {"rev": revision, named: result}
