"""One revision in the making: the changes of one put, one deleterange or one txn.

Everything that changes here belongs to one revision and is ordered in it by sub-revisions from 0. The
store moves to that revision only if something was changed.
"""

from collections.abc import Container

from raftkv import errors
from raftkv.schema.kv import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    ResponseHeader,
    ResponseOp,
)
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.range import RangeScan, is_lookup, look_up
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced, batches, sort_in_slices
from raftkv.server.state.mvcc.version_table import LATEST, IndexEntry, VersionTable, newest_of, visible_at
from raftkv.server.state.mvcc.versions import CREATE, KEY, LEASE, VALUE, VERSION, Version, to_key_value

_NOT_AWAITED = ResponseOp()
"""Stands for an answer on all members but the one that was asked, and when a log is applied after a start."""


def check_lease(lease: int, leases: Container[int]) -> None:
    """Raise LeaseNotFound unless ``lease``, to which a put attaches its key, is there or is none at all."""
    if lease and lease not in leases:
        raise errors.LeaseNotFound


class WriteTxn:
    """Runs operations on top of revision ``base``. ``leases``: those to which a key can be attached.

    ``reads``: the ranges that were opened, none if nobody waits for them. Deletions pause after every
    ``slice_keys`` keys.
    """

    def __init__(
        self,
        table: VersionTable,
        base: int,
        leases: Container[int],
        *,
        is_awaited: bool = True,
        slice_keys: int = SLICE_KEYS,
    ) -> None:
        self._table = table
        self._base = base
        self._leases = leases
        self._changes = 0
        self._is_awaited = is_awaited
        self.slice_keys = slice_keys
        self.reads: list[tuple[ResponseOp, RangeScan]] = []

    @property
    def revision(self) -> int:
        """The revision as the operations so far left it: ``base``, or the one after it."""
        return self._base + 1 if self._changes else self._base

    def put(self, request: PutRequest) -> PutResponse:
        """Write one key and answer; raises what ``write`` raises."""
        before = self.write(request)
        prev_kv = to_key_value(before) if request.prev_kv and before is not None else None
        return PutResponse(ResponseHeader(revision=self._base + 1), prev_kv)

    def put_in_txn(self, request: PutRequest) -> ResponseOp:
        """Write one key; the answer is empty if nobody waits for it. Raises what ``write`` raises."""
        if self._is_awaited:
            return ResponseOp(response_put=self.put(request))
        self.write(request)
        return _NOT_AWAITED

    def write(self, request: PutRequest) -> Version | None:
        """Write one key; return the version that it had, if it was there.

        Raises LeaseNotFound, KeyNotFound (``ignore_*`` on a missing key).
        """
        check_lease(request.lease, self._leases)
        key = request.key
        entry = self._table.entries.get(key)
        before = None if entry is None else visible_at(entry, LATEST)
        value, lease = request.value, request.lease
        if request.ignore_value or request.ignore_lease:
            if before is None:
                raise errors.KeyNotFound
            value = before[VALUE] if request.ignore_value else value
            lease = before[LEASE] if request.ignore_lease else lease
        revision = self._base + 1
        if before is None:
            create_revision, number = revision, 1
        else:
            # The key's bytes are shared: less memory, and dumps and compactions find them in the cache.
            create_revision, number, key = before[CREATE], before[VERSION] + 1, before[KEY]
        self._table.append(entry, (revision, self._changes, create_revision, number, lease, key, value))
        self._changes += 1
        counts = self._table.counts
        counts.puts += 1
        counts.put_bytes += len(key) + len(value)
        return before

    def delete_range(self, request: DeleteRangeRequest) -> Sliced[DeleteRangeResponse]:
        """Delete the live keys of a range, in key order; ``prev_kvs`` stays empty if nobody waits for it."""
        self._table.counts.deletes += 1
        before = self._changes
        prev_kvs: list[KeyValue] = []
        for entries in self._table.batches(*bounds(request.key, request.range_end), self.slice_keys):
            victims = [entry for entry in entries if newest_of(entry)[VERSION]]
            if request.prev_kv and self._is_awaited:
                prev_kvs += [to_key_value(newest_of(entry)) for entry in victims]
            self._delete(victims)
            yield
        return DeleteRangeResponse(ResponseHeader(revision=self.revision), self._changes - before, prev_kvs)

    def delete_attached(self, lease: int) -> Sliced[None]:
        """Delete the keys of a lease, in key order."""
        in_order = yield from sort_in_slices(self._table.attachments.newest_first(lease), self.slice_keys)
        for keys in batches(in_order, self.slice_keys):
            self._delete([entry for entry in map(self._table.entries.get, keys) if entry is not None])
            yield

    def _delete(self, victims: list[IndexEntry]) -> None:
        self._table.append_deletions(victims, self._base + 1, self._changes)
        self._changes += len(victims)

    def open_range(self, request: RangeRequest) -> ResponseOp:
        """Open a range as the operations so far left it, or at the older revision asked for.

        Its answer comes into what is returned when it is read: see ``OpenTxn``.
        """
        self._table.counts.ranges += 1
        reply, current = ResponseOp(), self.revision
        if self._is_awaited and is_lookup(request):
            reply.response_range = look_up(self._table, request, current)
        elif self._is_awaited:
            revision = request.revision if request.revision > 0 else current
            position = (current, self._changes) if self._changes and revision == current else None
            keys = bounds(request.key, request.range_end)
            count = self._table.count_with_staged(*keys) if revision == current else None
            scan = RangeScan(self._table, request, revision, current, position=position, count=count)
            self.reads.append((reply, scan))
        return reply
