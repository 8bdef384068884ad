"""Conversion between ``mvcc-kv`` operations and the API's requests and responses."""

from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.checkers.linearizability.mvcc_kv import Kv
from raftkv.lab.workloads.outcomes import WrongAnswer
from raftkv.lab.workloads.record import Request
from raftkv.schema.kv import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.text.values import plain

ALL_KEYS = RangeRequest(key=b"k", range_end=b"l")
"""A range over all keys of the workload. The probe key starts with another letter."""


def as_txn(words: tuple[str, ...], response: Any) -> TxnResponse:
    """Convert the response to a range of all keys into the response to a txn of gets. Raises WrongAnswer."""
    if type(response) is not RangeResponse:
        raise WrongAnswer(f"{plain(words)} was answered with {plain(response)}")
    found = {kv.key: kv for kv in response.kvs}
    if list(found) != sorted(found) or response.count != len(response.kvs) or response.more:
        raise WrongAnswer(
            f"{plain(words)}: keys {plain(list(found))}, count {response.count}, more {plain(response.more)}"
        )
    answers = (found.get(key.encode()) for key in words[1:])
    ranges = [RangeResponse(kvs=[kv] if kv is not None else []) for kv in answers]
    return TxnResponse(
        header=response.header,
        succeeded=True,
        responses=[ResponseOp(response_range=one) for one in ranges],
    )


def filled(value: str) -> str:
    """Expand ``V*900`` to V padded to 900 characters. Raises ConfigError."""
    text, star, size = value.partition("*")
    if star and not size.isdecimal():
        raise ConfigError(f"value {value!r}: use V*900 for V padded to 900 characters")
    return text.ljust(int(size), ".") if star else value


def to_message(request: Request) -> Any:
    """Convert a request of the model to an API request."""
    match request:
        case ("txn", compares, then, orelse):
            return TxnRequest(
                compare=[_compare(key, revision) for key, revision in compares],
                success=[_operation(one) for one in then],
                failure=[_operation(one) for one in orelse],
            )
        case ("get", key):
            return RangeRequest(key=key.encode())
        case ("put", key, value):
            return PutRequest(key=key.encode(), value=value.encode())
        case ("delete", key):
            return DeleteRangeRequest(key=key.encode())
    raise AssertionError(f"not a request of the model: {request}")


def _compare(key: str, mod_revision: int) -> Compare:
    return Compare(
        result=CompareResult.EQUAL, target=CompareTarget.MOD, key=key.encode(), mod_revision=mod_revision
    )


def _operation(request: Request) -> RequestOp:
    match to_message(request):
        case RangeRequest() as message:
            return RequestOp(request_range=message)
        case PutRequest() as message:
            return RequestOp(request_put=message)
        case message:
            return RequestOp(request_delete_range=message)


_RESPONSES: dict[str, type] = {
    "get": RangeResponse,
    "put": PutResponse,
    "delete": DeleteRangeResponse,
    "txn": TxnResponse,
}


def fits(request: Request, response: Any) -> bool:
    """Return whether a response has the shape that the request calls for, including a txn's branch."""
    if type(response) is not _RESPONSES[request[0]]:
        return False
    if not isinstance(response, TxnResponse):
        return True
    branch = request[2] if response.succeeded else request[3]
    parts = [
        one.response_range or one.response_put or one.response_delete_range for one in response.responses
    ]
    return len(parts) == len(branch) and all(map(fits, branch, parts))


def result_of(request: Request, response: Any) -> Any:
    """Convert an API response to the model's result."""
    match request[0]:
        case "get":
            return _kv(response.kvs[0]) if response.kvs else None
        case "put":
            return None
        case "delete":
            return response.deleted
    branch = request[2] if response.succeeded else request[3]
    results = tuple(
        result_of(one, answer.response_range or answer.response_put or answer.response_delete_range)
        for one, answer in zip(branch, response.responses, strict=True)
    )
    return (response.succeeded, results)


def _kv(found: KeyValue) -> Kv:
    return Kv(found.value.decode(), found.create_revision, found.mod_revision, found.version)
