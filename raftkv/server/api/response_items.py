"""The number of items in a response, which decides whether it is encoded in one piece."""

from raftkv.schema.cluster import MemberListResponse
from raftkv.schema.kv import DeleteRangeResponse, PutResponse, RangeResponse, ResponseOp, TxnResponse
from raftkv.schema.lease import LeaseLeasesResponse, LeaseTimeToLiveResponse
from raftkv.schema.maintenance import StatusResponse

SMALL_RESPONSE_ITEMS = 16
"""A response with at most this many items is encoded in one piece, and a larger one in time slices."""

_WITHOUT_ITEMS = frozenset({PutResponse, StatusResponse, MemberListResponse})


def item_count(response: object) -> int:
    """Return the number of key-value pairs, keys, leases or operations in a response."""
    if type(response) in _WITHOUT_ITEMS:  # the most common ones first: a class pattern is slow
        return 0
    if type(response) is RangeResponse:
        return len(response.kvs)
    match response:
        case DeleteRangeResponse():
            return len(response.prev_kvs)
        case TxnResponse():
            if len(response.responses) > SMALL_RESPONSE_ITEMS:  # callers need to know no more than that
                return len(response.responses)
            return len(response.responses) + sum(map(item_count, response.responses))
        case ResponseOp():
            answer = response.response_range or response.response_delete_range or response.response_txn
            return 0 if answer is None else item_count(answer)
        case LeaseTimeToLiveResponse():
            return len(response.keys)
        case LeaseLeasesResponse():
            return len(response.leases)
        case _:
            return 0
