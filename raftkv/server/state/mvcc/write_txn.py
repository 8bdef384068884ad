"""The write transaction: turns one put, delete or txn into one revision of the store.

The store never overwrites a value. It has one counter, the *revision*, and each write appends a new *version*
of a key at the next revision. A delete appends a tombstone. Reads at older revisions still find the older
versions, until compaction removes them::

    revision 2    put a=1         a: create_revision 2, mod_revision 2, version 1
    revision 3    put a=2         a: create_revision 2, mod_revision 3, version 2
    revision 4    delete a        a: tombstone
    revision 5    put a=3         a: create_revision 5, mod_revision 5, version 1

All changes of one request share a revision and are ordered by *sub-revisions*, starting at 0. A request that
changes nothing does not advance the revision. etcd's counterpart is ``storeTxnWrite``.

A method that returns ``Sliced`` is a generator, and each ``yield`` is a point where other work may run.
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
from raftkv.server.state.mvcc.version_table import IndexEntry, VersionTable, newest_of
from raftkv.server.state.mvcc.versions import CREATE, KEY, LEASE, VALUE, VERSION, Version, to_key_value

_NOT_AWAITED = ResponseOp()
"""Placeholder for a response that no client awaits: on the other members, or during log replay."""


def check_lease(lease: int, leases: Container[int]) -> None:
    """Raise LeaseNotFound unless ``lease`` exists or is 0, which means no lease."""
    if lease and lease not in leases:
        raise errors.LeaseNotFound


class WriteTxn:
    """Writes the revision after ``base``. There is no rollback: a txn is checked before it runs.

    ``leases`` holds the leases to which keys can be attached. ``is_awaited`` is false if no client of this
    member waits for the response, which is then not built. ``reads`` collects the ranges that were opened.
    Deletions pause after every ``slice_keys`` keys.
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
        self._changes = 0  # also the next sub-revision
        self.is_awaited = is_awaited
        self._put_reply = None if is_awaited else _NOT_AWAITED
        self.slice_keys = slice_keys
        self.reads: list[tuple[ResponseOp, RangeScan]] = []

    @property
    def revision(self) -> int:
        """The revision after the operations so far: ``base + 1``, or ``base`` if nothing has changed."""
        return self._base + 1 if self._changes else self._base

    def put(self, request: PutRequest) -> PutResponse:
        """Write one key and build the response. Raises the errors of ``write``."""
        previous = self.write(request)
        prev_kv = to_key_value(previous) if request.prev_kv and previous is not None else None
        return PutResponse(ResponseHeader(revision=self._base + 1), prev_kv)

    def put_in_txn(self, request: PutRequest) -> ResponseOp:
        """Like ``put``, for an operation of a txn. All puts that return no previous pair share a response."""
        if request.prev_kv and self.is_awaited:
            return ResponseOp(response_put=self.put(request))
        self.write(request)
        if self._put_reply is None:
            self._put_reply = ResponseOp(response_put=PutResponse(ResponseHeader(revision=self._base + 1)))
        return self._put_reply

    def write(self, request: PutRequest) -> Version | None:
        """Append a new version of a key. Return the previous one, or None if the key did not exist.

        Raises LeaseNotFound, or KeyNotFound for ``ignore_value`` or ``ignore_lease`` on a missing key.
        """
        if request.lease:
            check_lease(request.lease, self._leases)
        key = request.key
        entry = self._table.entries.get(key)
        newest = None if entry is None else newest_of(entry)
        previous = newest if newest is not None and newest[VERSION] else None  # a tombstone has version 0
        value, lease = request.value, request.lease
        if request.ignore_value or request.ignore_lease:
            if previous is None:
                raise errors.KeyNotFound
            value = previous[VALUE] if request.ignore_value else value
            lease = previous[LEASE] if request.ignore_lease else lease
        revision = self._base + 1
        if previous is None:
            create_revision, version = revision, 1
        else:
            # Reusing the existing key object saves memory, and cache misses in dumps and compactions.
            create_revision, version, key = previous[CREATE], previous[VERSION] + 1, previous[KEY]
        self._table.append(entry, (revision, self._changes, create_revision, version, lease, key, value))
        self._changes += 1
        counts = self._table.counts
        counts.puts += 1
        counts.put_bytes += len(key) + len(value)
        return previous

    def delete_range(self, request: DeleteRangeRequest) -> Sliced[DeleteRangeResponse]:
        """Delete the live keys of a range, in key order. ``prev_kvs`` is filled only if it is awaited."""
        self._table.counts.deletes += 1
        first_change = self._changes
        prev_kvs: list[KeyValue] = []
        for entries in self._table.batches(*bounds(request.key, request.range_end), self.slice_keys):
            live = [entry for entry in entries if newest_of(entry)[VERSION]]  # a tombstone has version 0
            if request.prev_kv and self.is_awaited:
                prev_kvs += [to_key_value(newest_of(entry)) for entry in live]
            self._delete(live)
            yield
        deleted = self._changes - first_change
        return DeleteRangeResponse(ResponseHeader(revision=self.revision), deleted, prev_kvs)

    def delete_attached(self, lease: int) -> Sliced[None]:
        """Delete the keys of a lease, in key order."""
        in_order = yield from sort_in_slices(self._table.attachments.newest_first(lease), self.slice_keys)
        for keys in batches(in_order, self.slice_keys):
            self._delete([entry for entry in map(self._table.entries.get, keys) if entry is not None])
            yield

    def _delete(self, live: list[IndexEntry]) -> None:
        self._table.append_deletions(live, self._base + 1, self._changes)
        self._changes += len(live)

    def open_range(self, request: RangeRequest) -> ResponseOp:
        """Open a range that sees this txn's writes so far, or the older revision that it asks for.

        A single key is read immediately. For a longer range, ``OpenTxn`` fills in the returned response
        later.
        """
        self._table.counts.ranges += 1
        reply, current = ResponseOp(), self.revision
        if self.is_awaited and is_lookup(request):
            reply.response_range = look_up(self._table, request, ResponseHeader(revision=current))
        elif self.is_awaited:
            revision = request.revision if request.revision > 0 else current
            position = (current, self._changes) if self._changes and revision == current else None
            keys = bounds(request.key, request.range_end)
            count = self._table.count_with_staged(*keys) if revision == current else None
            scan = RangeScan(self._table, request, revision, current, position=position, count=count)
            self.reads.append((reply, scan))
        return reply
