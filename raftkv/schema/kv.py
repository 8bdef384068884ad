"""etcd's KV messages, with the field names and numbers of etcd 3.5 (mvccpb, etcdserverpb)."""

from collections.abc import Sequence
from enum import IntEnum

from raftkv.schema.base import bool_, bytes_, enum, forward, int64, message, message_class, repeated, uint64


class SortOrder(IntEnum):
    """RangeRequest.SortOrder."""

    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    """RangeRequest.SortTarget."""

    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(IntEnum):
    """Compare.CompareResult."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    """Compare.CompareTarget."""

    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


@message_class
class KeyValue:
    """mvccpb.KeyValue: one key at one revision."""

    key: bytes = bytes_(1)
    create_revision: int = int64(2)
    mod_revision: int = int64(3)
    version: int = int64(4)
    value: bytes = bytes_(5)
    lease: int = int64(6)


@message_class
class ResponseHeader:
    """The responding cluster and member, with the store's revision and the Raft term."""

    cluster_id: int = uint64(1)
    member_id: int = uint64(2)
    revision: int = int64(3)
    raft_term: int = uint64(4)


@message_class
class RangeRequest:
    """Read one key, or the keys in [key, range_end)."""

    key: bytes = bytes_(1)
    range_end: bytes = bytes_(2)
    limit: int = int64(3)
    revision: int = int64(4)
    sort_order: int = enum(5, SortOrder)
    sort_target: int = enum(6, SortTarget)
    serializable: bool = bool_(7)
    keys_only: bool = bool_(8)
    count_only: bool = bool_(9)
    min_mod_revision: int = int64(10)
    max_mod_revision: int = int64(11)
    min_create_revision: int = int64(12)
    max_create_revision: int = int64(13)


@message_class
class RangeResponse:
    """The matching pairs. ``count`` is their number before the limit and filters are applied."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    kvs: Sequence[KeyValue] = repeated(2, KeyValue)  # a list, but ``Rows`` in a long response of the store
    more: bool = bool_(3)
    count: int = int64(4)


@message_class
class RangeStreamResponse:
    """One chunk of a streamed range. Only the last has ``header``, ``more`` and ``count``."""

    range_response: RangeResponse | None = message(1, RangeResponse)


@message_class
class PutRequest:
    """Write one key."""

    key: bytes = bytes_(1)
    value: bytes = bytes_(2)
    lease: int = int64(3)
    prev_kv: bool = bool_(4)
    ignore_value: bool = bool_(5)
    ignore_lease: bool = bool_(6)


@message_class
class PutResponse:
    """The put's revision, and the previous pair if it was requested."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    prev_kv: KeyValue | None = message(2, KeyValue)


@message_class
class DeleteRangeRequest:
    """Delete one key, or the keys in [key, range_end)."""

    key: bytes = bytes_(1)
    range_end: bytes = bytes_(2)
    prev_kv: bool = bool_(3)


@message_class
class DeleteRangeResponse:
    """The number of deleted keys, and the deleted pairs if they were requested."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    deleted: int = int64(2)
    prev_kvs: list[KeyValue] = repeated(3, KeyValue)


@message_class
class Compare:
    """One condition of a txn. The key is compared with the oneof field that matches ``target``."""

    result: int = enum(1, CompareResult)
    target: int = enum(2, CompareTarget)
    key: bytes = bytes_(3)
    version: int = int64(4, oneof="target_union")
    create_revision: int = int64(5, oneof="target_union")
    mod_revision: int = int64(6, oneof="target_union")
    value: bytes = bytes_(7, oneof="target_union")
    lease: int = int64(8, oneof="target_union")
    range_end: bytes = bytes_(64)


@message_class
class RequestOp:
    """One operation of a txn. Exactly one field is set."""

    request_range: RangeRequest | None = message(1, RangeRequest, oneof="request")
    request_put: PutRequest | None = message(2, PutRequest, oneof="request")
    request_delete_range: DeleteRangeRequest | None = message(3, DeleteRangeRequest, oneof="request")
    request_txn: TxnRequest | None = message(4, forward("TxnRequest"), oneof="request")


@message_class
class TxnRequest:
    """Atomically run ``success`` if every condition in ``compare`` holds, and ``failure`` otherwise."""

    compare: list[Compare] = repeated(1, Compare)
    success: list[RequestOp] = repeated(2, RequestOp)
    failure: list[RequestOp] = repeated(3, RequestOp)


@message_class
class ResponseOp:
    """The response to one operation of a txn."""

    response_range: RangeResponse | None = message(1, RangeResponse, oneof="response")
    response_put: PutResponse | None = message(2, PutResponse, oneof="response")
    response_delete_range: DeleteRangeResponse | None = message(3, DeleteRangeResponse, oneof="response")
    response_txn: TxnResponse | None = message(4, forward("TxnResponse"), oneof="response")


@message_class
class TxnResponse:
    """Whether the conditions held, and the responses of the branch that ran."""

    header: ResponseHeader | None = message(1, ResponseHeader)
    succeeded: bool = bool_(2)
    responses: list[ResponseOp] = repeated(3, ResponseOp)


@message_class
class CompactionRequest:
    """Discard the history before ``revision``. With ``physical``, wait until this member has removed it."""

    revision: int = int64(1)
    physical: bool = bool_(2)


@message_class
class CompactionResponse:
    """The current revision."""

    header: ResponseHeader | None = message(1, ResponseHeader)
