"""The results of client calls."""

from dataclasses import dataclass

from raftkv.schema.kv import (
    DeleteRangeResponse,
    KeyValue,
    PutResponse,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnResponse,
)


@dataclass(frozen=True, slots=True)
class Found:
    """The result of a range read; ``revision`` is the store's current revision.

    ``count`` is the number of keys in the range, regardless of limit and filters. ``more`` is true if the
    limit left some out.
    """

    revision: int
    kvs: list[KeyValue]
    count: int
    more: bool


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a put. ``prev_kv`` is the previous pair, if it was requested and the key existed."""

    revision: int
    prev_kv: KeyValue | None


@dataclass(frozen=True, slots=True)
class Deleted:
    """The result of a deletion: the number of ``deleted`` keys and, if requested, their pairs."""

    revision: int
    deleted: int
    prev_kvs: list[KeyValue]


@dataclass(frozen=True, slots=True)
class Committed:
    """The result of a transaction: whether its conditions held, and one result per operation executed."""

    revision: int
    succeeded: bool
    results: list[Result]

    @property
    def reads(self) -> list[Found]:
        """The results of only the reads, in their order. Those of a nested transaction are not included."""
        return [result for result in self.results if isinstance(result, Found)]


Result = Found | Written | Deleted | Committed


def revision_of(header: ResponseHeader | None) -> int:
    """Return the header's revision, or 0 without a header."""
    return header.revision if header is not None else 0


def found(response: RangeResponse) -> Found:
    """Convert a range response."""
    return Found(revision_of(response.header), list(response.kvs), response.count, response.more)


def written(response: PutResponse) -> Written:
    """Convert a put response."""
    return Written(revision_of(response.header), response.prev_kv)


def deleted(response: DeleteRangeResponse) -> Deleted:
    """Convert a delete response."""
    return Deleted(revision_of(response.header), response.deleted, response.prev_kvs)


def committed(response: TxnResponse) -> Committed:
    """Convert a transaction response."""
    results = [_result(each) for each in response.responses]
    return Committed(revision_of(response.header), response.succeeded, results)


def _result(response: ResponseOp) -> Result:
    if response.response_put is not None:
        return written(response.response_put)
    if response.response_delete_range is not None:
        return deleted(response.response_delete_range)
    if response.response_txn is not None:
        return committed(response.response_txn)
    return found(response.response_range or RangeResponse())
