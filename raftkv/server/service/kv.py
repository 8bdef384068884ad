"""etcd's KV service: range, range_stream, put, delete_range, txn and compact.

This is where a request enters the store.

- A write is validated and then proposed. ``Node.propose`` returns the response once the entry has been
  committed by a majority and applied to this member's state machine.
- A linearizable read waits for a read barrier (ReadIndex, thesis §6.4), which ensures that this member has
  applied every write that completed before the read began. It then reads the local store.
- A serializable read skips the barrier, so it needs no leader and may be stale.

No request blocks the event loop for long: a large range is read in slices, all at one revision.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import ExitStack
from dataclasses import replace
from math import inf

from raftkv.errors import NotSupportedForLearner, TooManyWrites
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.server.auth.principal import current_principal
from raftkv.server.node.node import Node
from raftkv.server.runtime.scheduler import SMALL_COST, Lane
from raftkv.server.service.checks import (
    MESSAGE_OVERHEAD_BYTES,
    check_message,
    check_proposal,
    check_txn_message,
)
from raftkv.server.service.header import fill_header, new_header
from raftkv.server.service.txn_cost import Cost, check_keys, estimate_cost
from raftkv.server.service.watch import let_watchers_catch_up
from raftkv.server.state.auth.permissions import check_request
from raftkv.server.state.mvcc import validate
from raftkv.server.state.mvcc.range import RangeScan, is_lookup
from raftkv.server.state.mvcc.slicing import finish
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.txn import OpenTxn, plan_txn
from raftkv.trace import LargeTxnRefused

RANGE_SLICE_KEYS = 1000
"""Keys scanned per slice, 1 to 2 ms. A longer range yields to other requests between slices."""

RANGE_CHUNK_BYTES = 256 * 1024
"""A chunk of a streamed range ends once its keys and values reach this size."""

COMPACTION_POLL_SECONDS = 0.005
"""Interval at which a physical compaction checks whether the old versions have been removed."""

REFUSAL_LOG_SECONDS = 60.0
"""Minimum time between two log lines about refused txns."""


class KvService:
    """The KV service of one member.

    The error that a method raises tells the client whether the request took effect:

    - RequestError: the request was rejected and had no effect.
    - NoSpace, TooManyRequests: it was definitely not applied, and can be retried.
    - RequestTimedOut, NodeStopped: the outcome is unknown; the entry may still commit.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._max_request_bytes = node.config.max_request_bytes
        self._max_txn_ops = node.config.max_txn_ops
        self._refusal_logged_at = -inf

    @property
    def _store(self) -> Store:
        """The current store. It must not be cached, because installing a snapshot replaces it."""
        return self._node.machine.store

    async def put(self, request: PutRequest) -> PutResponse:
        """Write one key."""
        size = check_message(request, self._max_request_bytes)
        if not self._node.quota.admits(request):
            await self._node.quota.refuse(request)  # raises, and activates NOSPACE if the store is full
        validate.check_put(request)
        check_proposal(size, self._max_request_bytes)
        response: PutResponse = await self._node.propose(request, current_principal())
        fill_header(response.header, self._node)
        return response

    async def range(self, request: RangeRequest) -> RangeResponse:
        """Read one key or a range of keys."""
        check_message(request, self._max_request_bytes)
        validate.check_range(request)
        if not request.serializable:
            await self._node.read_barrier()
        if not request.range_end:
            return self.read_key(request)
        self._authorize_read(request)
        with self._store.open_range(request) as scan:
            response = await self._read_in_slices(scan)
        fill_header(response.header, self._node)
        return response

    def read_key(self, request: RangeRequest) -> RangeResponse:
        """Read one key from this member's store. A linearizable read must have passed its barrier."""
        self._authorize_read(request)
        response = self._store.range(request)
        fill_header(response.header, self._node)
        return response

    async def range_stream(self, request: RangeRequest) -> AsyncGenerator[RangeStreamResponse]:
        """Read a range in chunks, all at one revision. Merged, they are the response of ``range``.

        A chunk is read when the client has taken the one before. Nothing is pinned meanwhile, so a slow
        client cannot hold up compaction; as in etcd, it gets Compacted if its revision is gone.
        """
        if self._node.is_learner:
            raise NotSupportedForLearner("RangeStream on a learner")
        check_message(request, self._max_request_bytes)
        validate.check_range_stream(request)
        if not request.serializable:
            await self._node.read_barrier()
        current = self._store.revision
        rest = replace(request, revision=request.revision if request.revision > 0 else current)
        count = 0
        while True:
            self._authorize_read(request)
            kvs, next_key = self._store.range_chunk(rest, RANGE_SLICE_KEYS, RANGE_CHUNK_BYTES)
            count += len(kvs)
            if next_key is None or request.count_only or 0 < request.limit == count:
                break
            rest.key, rest.limit = next_key, request.limit - count
            if kvs:
                yield RangeStreamResponse(RangeResponse(kvs=kvs))
            await self._node.scheduler.next()
        left = 0
        if next_key is not None:
            with self._store.open_range(replace(rest, key=next_key, count_only=True)) as scan:
                left = (await self._read_in_slices(scan)).count
        more = left > 0 and not request.count_only
        yield RangeStreamResponse(RangeResponse(new_header(self._node, current), kvs, more, count + left))

    async def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        """Delete one key or a range of keys."""
        size = check_message(request, self._max_request_bytes)
        validate.check_delete_range(request)
        check_proposal(size, self._max_request_bytes)
        response: DeleteRangeResponse = await self._node.propose(request, current_principal())
        fill_header(response.header, self._node)
        return response

    async def txn(self, request: TxnRequest, *, of_waiter: bool = False) -> TxnResponse:
        """Run a transaction. A read-only one is served like a range and does not go through the log.

        ``of_waiter`` marks the read that the member makes for the waiter of a lock or an election.
        """
        size = check_txn_message(request, self._max_request_bytes)
        if not self._node.quota.admits(request):
            await self._node.quota.refuse(request)
        summary = validate.check_txn(request, self._max_txn_ops)
        cost = estimate_cost(request, summary, self._store.table, self._max_txn_ops)
        is_local = summary.is_read_only and summary.is_serializable
        arrived_at = asyncio.get_running_loop().time()
        try:
            # Only large txns wait here.
            async with self._node.scheduler.admit(cost.total, is_local=is_local, of_waiter=of_waiter):
                if cost.total > SMALL_COST and not summary.is_read_only:
                    await let_watchers_catch_up(self._node, arrived_at)
                check_keys(cost, self._store.table)
                if summary.is_read_only:
                    if not is_local:
                        await self._node.read_barrier()
                    response = await self._read_txn(request, summary)
                else:
                    check_proposal(size, self._max_request_bytes)
                    response = await self._write_txn(request)
        except TooManyWrites:
            self._log_refusal(cost)
            raise
        fill_header(response.header, self._node)
        return response

    async def compact(self, request: CompactionRequest) -> CompactionResponse:
        """Discard the history below a revision. ``physical`` waits until this member has freed it."""
        check_message(request, self._max_request_bytes)
        validate.check_compaction(request)
        response: CompactionResponse = await self._node.propose(request, current_principal())
        if request.physical:
            await wait_for_compaction(self._node, request.revision)
        fill_header(response.header, self._node)
        return response

    def _log_refusal(self, cost: Cost) -> None:
        """Advise a compaction if a refused txn is large because of its ranges. etcd's error text cannot."""
        now = asyncio.get_running_loop().time()
        if cost.is_mostly_keys and now - self._refusal_logged_at >= REFUSAL_LOG_SECONDS:
            self._refusal_logged_at = now
            self._node.emit(LargeTxnRefused(cost.keys))

    async def _write_txn(self, request: TxnRequest) -> TxnResponse:
        """Propose a txn, and then read its ranges as they were when it was applied."""
        result: TxnResponse | OpenTxn = await self._node.propose(request, current_principal())
        if isinstance(result, TxnResponse):
            return result
        with result as txn:
            while not txn.step(RANGE_SLICE_KEYS):
                await self._node.scheduler.next(Lane.KEY if txn.is_short else Lane.LONG)
            return txn.response

    async def _read_txn(self, request: TxnRequest, summary: validate.TxnSummary) -> TxnResponse:
        """Run a read-only txn at the current revision, in slices."""
        self._authorize_read(request)
        store, revision = self._store, self._store.revision
        with ExitStack() as pinned:
            pinned.callback(store.pin(revision))
            planning = plan_txn(store.table, request, revision, RANGE_SLICE_KEYS)
            is_large = summary.has_range_end and self._node.machine.is_large(request, RANGE_SLICE_KEYS)
            plan = await self._node.scheduler.run(planning) if is_large else finish(planning)
            response = TxnResponse(ResponseHeader(revision=revision), plan.succeeded)
            reads = [op.request_range for op in plan.operations if op.request_range is not None]
            if store.revision == revision and all(map(is_lookup, reads)):  # the common case needs no scans
                response.responses = store.look_up_all(reads)
                return response
            # Open all ranges before reading any: one that is compacted fails the whole txn.
            scans = [pinned.enter_context(store.open_range_as_of(read, revision)) for read in reads]
            for scan in scans:
                response.responses.append(ResponseOp(response_range=await self._read_in_slices(scan)))
        return response

    async def _read_in_slices(self, scan: RangeScan) -> RangeResponse:
        """Run a scan to its end, letting other requests run between its slices."""
        while not scan.step(RANGE_SLICE_KEYS):
            await self._node.scheduler.next(Lane.KEY if scan.is_short else Lane.LONG)
        return scan.response()

    def _authorize_read(self, request: RangeRequest | TxnRequest) -> None:
        """Check the caller's read permission. Writes are authorized by the state machine."""
        auth = self._node.machine.auth
        if auth.enabled and (ranges := auth.ranges_of(current_principal())) is not None:
            check_request(ranges, request, self._store)


def is_key_read(request: RangeRequest) -> bool:
    """Return whether a range is certainly valid, and ``read_key`` answers it after any read barrier."""
    if request.range_end or request.sort_target:
        return False
    return 0 < len(request.key) < MESSAGE_OVERHEAD_BYTES // 2


async def wait_for_compaction(node: Node, revision: int) -> None:
    """Wait until this member has physically removed the history below ``revision``."""
    while True:
        if node.machine.store.compacted_physically() >= revision:
            return
        await asyncio.sleep(COMPACTION_POLL_SECONDS)
