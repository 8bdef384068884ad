"""An upper bound on the work of a command, to decide whether it is applied in slices.

It counts deleted keys that are not compacted yet, so it may differ between members. The outcome of the
command does not depend on it.
"""

from raftkv.schema.kv import Compare, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.lease import LeaseRevokeRequest
from raftkv.server.state.commands import ExpireLease
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.version_table import VersionTable


def keys_touched(request: object, table: VersionTable, *, checks_leases: bool) -> int:
    """Return how many keys applying a request may visit; both branches of a txn count.

    ``checks_leases``: a put needs permission for all keys of its lease.
    """
    match request:
        case TxnRequest():
            keys = 0
            for compare in request.compare:
                keys += _keys_in(compare, table)
            for op in (*request.success, *request.failure):
                keys += 1
                if write := op.request_delete_range or op.request_txn or (checks_leases and op.request_put):
                    keys += keys_touched(write, table, checks_leases=checks_leases)
            return keys
        case PutRequest() if checks_leases and request.lease:
            return table.attachments.count(request.lease)
        case DeleteRangeRequest():
            return _keys_in(request, table)
        case LeaseRevokeRequest():
            return table.attachments.count(request.ID)
        case ExpireLease():
            return table.attachments.count(request.id)
    return 0


def _keys_in(request: Compare | DeleteRangeRequest, table: VersionTable) -> int:
    return table.entries.count(*bounds(request.key, request.range_end)) if request.range_end else 1
