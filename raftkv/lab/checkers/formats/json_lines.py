"""Reader for raftkv's own history format, ``history/1``: a header, then one JSON event per line.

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
from typing import Any

from raftkv.lab.checkers.history import HistoryError
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv
from raftkv.lab.checkers.values import ShapeError, boolean, frozen, sequence, show, whole

FORMAT = "history/1"

NEMESIS = "nemesis"
"""The process whose events are faults."""


def check_header(header: dict[str, Any], model: str, place: str) -> None:
    """Raise ``HistoryError`` unless this is the header of a history of the model."""
    if header.get("format") != FORMAT:
        raise HistoryError(place, f'the first line must be a header with "format":"{FORMAT}"')
    if header.get("model", model) != model:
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
