"""The multi-version key-value store: etcd's data model, in memory."""

from collections.abc import Callable, Container, Iterator
from typing import Any, ClassVar

from raftkv import errors
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.compaction import Compactor
from raftkv.server.state.mvcc.dump import StoreDump
from raftkv.server.state.mvcc.hashing import RevisionHash
from raftkv.server.state.mvcc.load import StoreLoader
from raftkv.server.state.mvcc.range import RangeScan, is_lookup, look_up, read_chunk
from raftkv.server.state.mvcc.slicing import SLICE_KEYS, Sliced, finish
from raftkv.server.state.mvcc.staging import StagedRevision
from raftkv.server.state.mvcc.txn import OpenTxn, plan_txn
from raftkv.server.state.mvcc.validate import check_range
from raftkv.server.state.mvcc.version_table import OperationCounts, VersionTable, visible_from
from raftkv.server.state.mvcc.versions import MOD, Version
from raftkv.server.state.mvcc.write_txn import WriteTxn

FIRST_REVISION = 1
"""The revision of an empty store; the first write creates revision 2."""


class Store:
    """The keys, their history and the current revision.

    Only ``Machine`` may call ``put``, ``delete_range``, ``txn``, ``delete_attached`` and ``compact``, when it
    applies an entry. Response headers hold only the revision. ``writes`` counts the puts and txns applied
    since this store was created or loaded.

    A write that may be large also has a form ``..._in_slices``. Readers may run between its slices if it is
    wrapped in ``atomically``.
    """

    name: ClassVar[str] = "store"
    version: ClassVar[int] = 1

    def __init__(self, leases: Container[int] = ()) -> None:
        """``leases`` is a live view of the leases to which keys can be attached."""
        self._leases = leases
        self.revision = FIRST_REVISION
        self.writes = 0
        self.table = VersionTable()
        self._compactor = Compactor(self.table)
        self._loader: StoreLoader | None = None
        self._published: list[StagedRevision] = []  # not freed yet

    @property
    def compact_revision(self) -> int:
        """The revision below which reads fail, or -1 if the store was never compacted."""
        return self._compactor.revision

    @property
    def live_keys(self) -> int:
        """The number of keys that exist now."""
        return self.table.live_keys

    @property
    def size_bytes(self) -> int:
        """Estimated size of the keys, values and history, in bytes.

        Like etcd's database file, it shrinks on defragmentation, not on compaction. The exception is what it
        gained while a compaction was pending: see ``settled_size_bytes``.
        """
        return self.table.size_bytes

    @property
    def settled_size_bytes(self) -> int:
        """The part of ``size_bytes`` that is certain to remain until a defragmentation.

        While a compaction is pending, the size in use includes history that only waits to be freed. A member
        that catches up can hold many times its usual size in that way, so only the recorded peak is certain.
        """
        return self.table.peak_bytes if self._compactor.is_pending else self.table.size_bytes

    @property
    def size_in_use_bytes(self) -> int:
        """The part of ``size_bytes`` that is in use."""
        return self.table.size_in_use_bytes

    @property
    def counts(self) -> OperationCounts:
        """Operation counts since this store was created or loaded."""
        return self.table.counts

    @property
    def readers(self) -> int:
        """The number of open scans, dumps and checksums."""
        return self._compactor.pins

    def put(self, request: PutRequest) -> PutResponse:
        """Write one key; raises LeaseNotFound, KeyNotFound."""
        writer = WriteTxn(self.table, self.revision, self._leases)
        response = writer.put(request)
        self.writes += 1
        self.revision = writer.revision
        return response

    def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        """Delete a range in one revision. The revision does not advance if the range is empty."""
        return finish(self.delete_range_in_slices(request, SLICE_KEYS, is_awaited=True))

    def delete_range_in_slices(
        self, request: DeleteRangeRequest, slice_keys: int, *, is_awaited: bool
    ) -> Sliced[DeleteRangeResponse]:
        """See ``delete_range``. A response that is not awaited omits the previous pairs."""
        writer = self._writer(slice_keys, is_awaited=is_awaited)
        response = yield from writer.delete_range(request)
        self.revision = writer.revision
        return response

    def delete_attached(self, lease: int) -> None:
        """Delete the keys of a lease in one revision. The revision does not advance if there are none."""
        finish(self.delete_attached_in_slices(lease, SLICE_KEYS))

    def delete_attached_in_slices(self, lease: int, slice_keys: int) -> Sliced[None]:
        writer = self._writer(slice_keys, is_awaited=False)
        yield from writer.delete_attached(lease)
        self.revision = writer.revision

    def txn(self, request: TxnRequest) -> TxnResponse:
        """Run a small txn, including its reads. Raises the errors of ``open_txn``."""
        answer = self.open_txn(request)
        if isinstance(answer, TxnResponse):
            return answer
        with answer as txn:
            while not txn.step(4096):
                pass
            return txn.response

    def open_txn(self, request: TxnRequest, *, is_awaited: bool = True) -> TxnResponse | OpenTxn:
        """Run a txn in one revision. If it reads ranges, return an ``OpenTxn`` that reads them later.

        A response that is not awaited omits the replies to the operations. Raises KeyNotFound,
        LeaseNotFound, FutureRevision, Compacted.
        """
        return finish(self.open_txn_in_slices(request, SLICE_KEYS, is_awaited=is_awaited))

    def open_txn_in_slices(
        self, request: TxnRequest, slice_keys: int, *, is_awaited: bool
    ) -> Sliced[TxnResponse | OpenTxn]:
        plan = yield from plan_txn(self.table, request, self.revision, slice_keys)
        plan.check(self.table, self._leases, self._check_revision)
        writer = self._writer(slice_keys, is_awaited=is_awaited)
        response = yield from plan.run(writer)
        self.table.counts.txns += len(plan.path) > 1
        self.writes += 1
        base, self.revision = self.revision, writer.revision
        if not writer.reads:
            return response
        oldest = min(base, *(scan.revision for _, scan in writer.reads))
        return OpenTxn(response, writer.reads, self._compactor.pin(oldest))

    def _writer(self, slice_keys: int, *, is_awaited: bool) -> WriteTxn:
        return WriteTxn(self.table, self.revision, self._leases, is_awaited=is_awaited, slice_keys=slice_keys)

    def atomically[T](self, write: Sliced[T]) -> Sliced[T]:
        """Run a write and hide its changes until its last slice; no other write may run meanwhile.

        If it is abandoned, they stay hidden: the store can still be read, but never written again.
        """
        self.table.stage(self.revision)
        try:
            result = yield from write
        except errors.RequestError:  # raised before the first change
            self.table.publish()
            raise
        staged = self.table.publish()
        if staged.discard_step():
            self._published.append(staged)
        return result

    @property
    def has_garbage(self) -> bool:
        """Whether ``compact_step`` has anything to free."""
        return self._compactor.is_pending or bool(self._published)

    def check_range(self, request: RangeRequest) -> None:
        """Raise EmptyKey, InvalidSortOption, FutureRevision or Compacted."""
        check_range(request)
        if request.revision > 0:
            self._check_revision(request.revision)

    def _check_revision(self, revision: int) -> None:
        if revision > self.revision:
            raise errors.FutureRevision
        if revision < self.compact_revision:
            raise errors.Compacted

    def open_range(self, request: RangeRequest) -> RangeScan:
        """Open a scan at the request's revision, or at the newest one, and pin that revision.

        Raises the errors of ``check_range``.
        """
        return self.open_range_as_of(request, self.revision)

    def open_range_as_of(self, request: RangeRequest, current: int) -> RangeScan:
        """Open a scan as if ``current``, which the caller has pinned, were the newest revision."""
        self.check_range(request)
        if request.revision > current:
            raise errors.FutureRevision
        revision = request.revision if request.revision > 0 else current
        keys = bounds(request.key, request.range_end)
        count = self.table.count_live(*keys) if revision == self.revision else None
        self.table.counts.ranges += 1
        return RangeScan(self.table, request, revision, current, self._compactor.pin(revision), count=count)

    def range(self, request: RangeRequest) -> RangeResponse:
        """Read a small range without pausing. Raises the errors of ``check_range``."""
        if is_lookup(request):
            check_range(request)
            self.table.counts.ranges += 1
            return look_up(self.table, request, ResponseHeader(revision=self.revision))
        with self.open_range(request) as scan:
            return scan.run()

    def look_up_all(self, requests: list[RangeRequest]) -> list[ResponseOp]:
        """Read valid requests that satisfy ``is_lookup``. Their responses share one header."""
        self.table.counts.ranges += len(requests)
        header = ResponseHeader(revision=self.revision)
        return [ResponseOp(look_up(self.table, request, header)) for request in requests]

    def range_chunk(
        self, request: RangeRequest, budget_keys: int, budget_bytes: int
    ) -> tuple[list[KeyValue], bytes | None]:
        """See ``read_chunk``. Raises the errors of ``check_range``."""
        self.check_range(request)
        self.table.counts.ranges += 1
        return read_chunk(self.table, request, budget_keys, budget_bytes)

    def compact(self, request: CompactionRequest) -> CompactionResponse:
        """Make reads below a revision fail from now on. ``compact_step`` removes the old versions later.

        Raises Compacted (at or below the last compaction) or FutureRevision.
        """
        if request.revision <= self.compact_revision:
            raise errors.Compacted
        if request.revision > self.revision:
            raise errors.FutureRevision
        if not self._compactor.is_pending:  # otherwise the size includes what an earlier compaction will free
            self.table.record_peak()
        self._compactor.compact(request.revision)
        return CompactionResponse(ResponseHeader(revision=self.revision))

    def bump_revision(self, amount: int) -> None:
        """Advance the revision by ``amount`` and compact to it. Used only when restoring a backup.

        Reads and watches at old revisions then fail, so no client mistakes its memory of lost revisions for
        the current state. Raises Compacted if the resulting revision is already compacted.
        """
        self.revision += amount
        self.compact(CompactionRequest(self.revision))

    def pin(self, revision: int) -> Callable[[], None]:
        """Keep what reads and watches from ``revision`` on need. Return a function to call once to unpin."""
        return self._compactor.pin(revision)

    def previous(self, version: Version) -> Version | None:
        """Return the version that a change replaced, or None if there was none or it is compacted."""
        if version[MOD] - 1 < self.compact_revision:
            return None
        return self.table.before(version)

    def compact_step(self, budget: int) -> bool:
        """Do one slice of physical compaction, ``budget`` changes. Return True while more remains.

        If a pin blocks it, it returns True without progress, and the caller should wait before calling again.
        It also frees the bookkeeping of writes that ran ``atomically``.
        """
        self._published = [staged for staged in self._published if staged.discard_step()]
        return self._compactor.step(budget) or bool(self._published)

    def repack_step(self, start: bytes, blocks: int) -> bytes | None:
        """Repack ``blocks`` blocks of the key index, beginning at ``start`` (b"" on the first call).

        Return the key to continue from, or None at the end, when ``size_bytes`` drops to the size in use.
        """
        next_key = self.table.entries.repack(start, blocks)
        if next_key is None:
            self.table.reset_peak()
        return next_key

    def compacted_physically(self) -> int:
        """Return the revision up to which old versions have been removed on this member, or -1."""
        return self._compactor.done

    def discard_step(self) -> bool:
        """Free one slice of a store that was replaced. Return True while more remains.

        Nothing is freed while a scan or dump is open. Freeing a million keys in one step would take half a
        second.
        """
        return self._compactor.pinned or self.table.discard_step()

    def content(self) -> Iterator[Any]:
        """See ``Section``: the revision and compact revision, then all readable versions.

        Compacted versions are omitted even if this member has not removed them yet.
        """
        yield self.revision, self.compact_revision
        for entry in self.table.walk(b"", None):
            yield from visible_from(entry, self.compact_revision)

    def open_hash(self, revision: int) -> RevisionHash:
        """Start a checksum of the history up to ``revision``; 0 means the newest.

        Raises FutureRevision, or Compacted below the compact revision.
        """
        if revision > self.revision:
            raise errors.FutureRevision
        if 0 < revision < self.compact_revision:
            raise errors.Compacted
        dump = self._dump_at(revision or self.revision)
        return RevisionHash(dump, self.revision, self.compact_revision)

    def dump(self) -> StoreDump:
        """See ``Section``: pins the compact revision until the dump is closed."""
        return self._dump_at(self.revision)

    def _dump_at(self, revision: int) -> StoreDump:
        unpin = self._compactor.pin(self.compact_revision)
        return StoreDump(self.table, revision, self.compact_revision, unpin)

    def load(self, data: bytes) -> None:
        if self._loader is None:
            self._loader = StoreLoader(self.table)
        self._loader.add(data)

    def finish_load(self) -> bool:
        assert self._loader is not None, "nothing was loaded"
        if self._loader.finish_step():
            return True
        self.revision = self._loader.revision
        self._compactor.restore(self._loader.compact_revision)
        self._loader = None
        return False
