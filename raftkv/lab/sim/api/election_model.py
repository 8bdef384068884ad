"""Reference model of the calls of locks and elections that do not wait. Each is one request to the store."""

from typing import Any

from raftkv import errors
from raftkv.schema import election, kv, lock

WITH_LEADER_KEY = (election.ProclaimRequest, election.ResignRequest)


def store_request_of(request: Any) -> Any:
    """Return the request to the store that carries out a call. Any other request is returned as it is."""
    match request:
        case lock.UnlockRequest(key):
            return kv.DeleteRangeRequest(key)
        case election.LeaderRequest(name):  # the oldest key under "name/"
            order, target = kv.SortOrder.ASCEND, kv.SortTarget.CREATE
            return kv.RangeRequest(name + b"/", name + b"0", limit=1, sort_order=order, sort_target=target)
        case election.ProclaimRequest(election.LeaderKey() as leader, value):
            return _as_leader(
                leader, kv.RequestOp(request_put=kv.PutRequest(leader.key, value, leader.lease))
            )
        case election.ResignRequest(election.LeaderKey() as leader):
            return _as_leader(leader, kv.RequestOp(request_delete_range=kv.DeleteRangeRequest(leader.key)))
    return request


def _as_leader(leader: election.LeaderKey, operation: kv.RequestOp) -> kv.TxnRequest:
    """Return a txn that runs an operation only if the leader's key is still the one that it has created."""
    target = int(kv.CompareTarget.CREATE)  # as in a decoded entry, with which it is compared as text
    is_same = kv.Compare(target=target, key=leader.key, create_revision=leader.rev)
    return kv.TxnRequest([is_same], [operation])


def answer_to(request: Any, result: Any) -> Any:
    """Return a call's response or error class, given that of its ``store_request_of``."""
    if isinstance(result, type):
        return result
    match request:
        case lock.UnlockRequest():
            return lock.UnlockResponse(result.header)
        case election.LeaderRequest():
            kvs = result.kvs
            return election.LeaderResponse(result.header, kvs[0]) if kvs else errors.ElectionNoLeader
        case election.ProclaimRequest():
            return election.ProclaimResponse(result.header) if result.succeeded else errors.ElectionNotLeader
        case election.ResignRequest():
            return election.ResignResponse(result.header)
    return result
