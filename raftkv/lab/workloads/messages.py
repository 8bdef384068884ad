"""Shorthands for building API requests and for reading their responses."""

from collections.abc import Sequence
from typing import Any

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.formats.runs_jsonl import prefix_end
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.port import Port, WrongAnswer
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
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)
from raftkv.text.values import plain

TxnPart = RangeRequest | PutRequest | DeleteRangeRequest
"""A request that a txn may contain."""

_ANSWERS: dict[type, type] = {
    RangeRequest: RangeResponse,
    PutRequest: PutResponse,
    DeleteRangeRequest: DeleteRangeResponse,
}


def get(key: str) -> RangeRequest:
    """Read a key."""
    return RangeRequest(key=key.encode())


def get_all(prefix: str) -> RangeRequest:
    """Read all keys that begin with ``prefix``."""
    return RangeRequest(key=prefix.encode(), range_end=prefix_end(prefix.encode()))


def put(key: str, value: str, lease: int = 0) -> PutRequest:
    """Write a key."""
    return PutRequest(key=key.encode(), value=value.encode(), lease=lease)


async def clear(port: Port, prefix: str) -> int:
    """Delete all keys that start with ``prefix``, and return the store's revision.

    If there are none, no delete is sent, so none can take effect later. Raises what the port raises.
    """
    found = await port.call(get_all(prefix))
    if expect_type(RangeResponse, found).kvs:
        start = prefix.encode()
        found = await port.call(DeleteRangeRequest(key=start, range_end=prefix_end(start)))
    return revision_of(found)


def txn(compares: Sequence[Compare], then: Sequence[TxnPart], orelse: Sequence[TxnPart] = ()) -> TxnRequest:
    """Build a txn that executes ``then`` if all compares hold, and ``orelse`` otherwise."""
    return TxnRequest(list(compares), list(map(_operation, then)), list(map(_operation, orelse)))


def _operation(one: TxnPart) -> RequestOp:
    match one:
        case RangeRequest():
            return RequestOp(request_range=one)
        case PutRequest():
            return RequestOp(request_put=one)
        case DeleteRangeRequest():
            return RequestOp(request_delete_range=one)


def unchanged(key: str, mod_revision: int) -> Compare:
    """Build a compare that holds if the key has this mod revision; 0 means that it does not exist."""
    return Compare(CompareResult.EQUAL, CompareTarget.MOD, key.encode(), mod_revision=mod_revision)


def created_at(key: bytes, create_revision: int) -> Compare:
    """Build a compare that holds if the key has this create revision."""
    return Compare(CompareResult.EQUAL, CompareTarget.CREATE, key, create_revision=create_revision)


def absent(key: str) -> Compare:
    """Build a compare that holds if the key does not exist."""
    return Compare(CompareResult.EQUAL, CompareTarget.VERSION, key.encode(), version=0)


def has_value(key: str, value: str) -> Compare:
    """Build a compare that holds if the key has this value."""
    return Compare(CompareResult.EQUAL, CompareTarget.VALUE, key.encode(), value=value.encode())


def expect_type[T](kind: type[T], response: Any) -> T:
    """Return the response if it has the expected type. Raises WrongAnswer."""
    if not isinstance(response, kind):
        raise WrongAnswer(f"not a {kind.__name__}: {plain(response)}")
    return response


def revision_of(response: Any) -> int:
    """Return the revision in a response's header. Raises WrongAnswer."""
    header = getattr(response, "header", None)
    if not isinstance(header, ResponseHeader):
        raise WrongAnswer(f"a response without a header: {plain(response)}")
    return header.revision


def answers_of(request: TxnRequest, response: Any) -> tuple[bool, list[Any]]:
    """Return whether a txn succeeded, and the responses of the branch that it executed.

    Raises WrongAnswer.
    """
    answer = expect_type(TxnResponse, response)
    done = request.success if answer.succeeded else request.failure
    wanted = [_ANSWERS[type(_part(one))] for one in done]
    found = [one.response_range or one.response_put or one.response_delete_range for one in answer.responses]
    if list(map(type, found)) != wanted:
        raise WrongAnswer(f"{plain(request)} was answered with {plain(response)}")
    return answer.succeeded, found


async def commit(port: Port, compares: Sequence[Compare], then: Sequence[TxnPart]) -> Outcome:
    """Send a txn that has definitely failed unless its compares hold. Raises what the port raises."""
    message = txn(compares, then)
    succeeded, _ = answers_of(message, await port.call(message))
    return Outcome.OK if succeeded else Outcome.FAIL


def _part(one: RequestOp) -> Any:
    return one.request_range or one.request_put or one.request_delete_range


async def token_of(port: Port, key: bytes) -> int:
    """Return a key's create revision, or 0 if it does not exist or cannot be read."""
    try:
        kv = found_in(await port.call(get(key.decode())), key.decode())
    except RaftKvError:
        return 0
    return 0 if kv is None else kv.create_revision


def number_in(value: bytes) -> int:
    """Parse a value as an integer, which is all that clients write. Raises WrongAnswer."""
    try:
        return int(value)
    except ValueError:
        raise WrongAnswer(f"not a number, so no client wrote it: {plain(value)}") from None


def found_in(response: Any, key: str) -> KeyValue | None:
    """Return the result of a range of one key, or None if it does not exist. Raises WrongAnswer."""
    found = expect_type(RangeResponse, response).kvs
    if len(found) > 1 or any(one.key != key.encode() for one in found):
        raise WrongAnswer(f"{key} was asked for, and answered with {plain(response)}")
    return found[0] if found else None
