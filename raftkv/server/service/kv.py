"""etcd's KV service: range, put, deleterange, txn, compaction.

Writes go through the log. Linearizable reads wait for a read barrier and are then answered from this
member's own store; serializable ones are answered at once and may be stale. No step holds the event loop
for long: a range is read in slices, at the revision it was opened at.
"""

import asyncio
from contextlib import ExitStack

from raftkv.errors import TooManyOps
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.server.node.node import Node
from raftkv.server.service.header import fill_header
from raftkv.server.service.limits import check_message, check_proposal
from raftkv.server.service.principal import current_principal
from raftkv.server.service.txn_admission import (
    NESTED_OPS_FACTOR,
    SMALL,
    WAITING_A_WRITE,
    Cost,
    LargeTxns,
    count_keys,
    count_operations,
    key_limit,
)
from raftkv.server.state.auth.permissions import check_request
from raftkv.server.state.mvcc import validate
from raftkv.server.state.mvcc.open_txn import OpenTxn
from raftkv.server.state.mvcc.range import RangeScan
from raftkv.server.state.mvcc.slicing import finish
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.txn import is_read_only, is_serializable, plan_txn

RANGE_SLICE_KEYS = 1000
"""Keys scanned per slice, 1 to 2 ms. A longer range yields to other requests between slices."""

COMPACTION_POLL_SECONDS = 0.005
"""Interval at which a physical compaction checks whether the old versions have been removed."""


class KvService:
    """The key-value calls of one member.

    Every method raises RequestError (refused, nothing done), RequestTimedOut and NodeStopped (outcome
    unknown), NoSpace and TooManyRequests (certainly not done).
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._max_request_bytes = node.config.max_request_bytes
        self._max_txn_ops = node.config.max_txn_ops
        loop, patience = asyncio.get_running_loop(), node.config.request_timeout
        most_waiting = WAITING_A_WRITE * node.config.max_pending_writes
        self._large = LargeTxns(loop, most_waiting, patience)
        self._large_local = LargeTxns(loop, most_waiting, patience, self._large)

    @property
    def _store(self) -> Store:
        """The store as it is now: a snapshot that is installed brings another one."""
        return self._node.machine.store

    async def range(self, request: RangeRequest) -> RangeResponse:
        """Read one key or a range of keys."""
        self._large.record_small_request()
        check_message(request, self._max_request_bytes)
        validate.check_range(request)
        if not request.serializable:
            await self._node.read_barrier()
        self._check_read(request)
        if request.range_end:
            with self._store.open_range(request) as scan:
                response = await self._finish(scan)
        else:
            response = self._store.range(request)
        fill_header(response.header, self._node)
        return response

    async def put(self, request: PutRequest) -> PutResponse:
        """Write one key."""
        self._large.record_small_request()
        size = check_message(request, self._max_request_bytes)
        if not self._node.quota.admits(request):
            await self._node.quota.refuse()
        validate.check_put(request)
        check_proposal(size, self._max_request_bytes)
        response: PutResponse = await self._node.propose(request, current_principal())
        fill_header(response.header, self._node)
        return response

    async def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        """Delete one key or a range of keys."""
        size = check_message(request, self._max_request_bytes)
        validate.check_delete_range(request)
        check_proposal(size, self._max_request_bytes)
        response: DeleteRangeResponse = await self._node.propose(request, current_principal())
        fill_header(response.header, self._node)
        return response

    async def txn(self, request: TxnRequest) -> TxnResponse:
        """Run a transaction; one that only reads does not go through the log."""
        size = check_message(request, self._max_request_bytes)
        if not self._node.quota.admits(request):
            await self._node.quota.refuse()
        validate.check_txn(request, self._max_txn_ops)
        operations = count_operations(request)
        if operations > NESTED_OPS_FACTOR * self._max_txn_ops:
            raise TooManyOps
        cost = Cost(operations, count_keys(request, self._store.table))
        if cost.total <= SMALL:
            self._large.record_small_request()
            return await self._run(request, size, cost)
        # Who needs no leader does not wait for those who wait for one.
        is_local = is_read_only(request) and is_serializable(request)
        async with (self._large_local if is_local else self._large).turn(cost.total):
            return await self._run(request, size, cost)

    async def _run(self, request: TxnRequest, size: int, cost: Cost) -> TxnResponse:
        if cost.keys and cost.keys > key_limit(self._store.table):
            raise TooManyOps
        if is_read_only(request):
            if not is_serializable(request):
                await self._node.read_barrier()
            self._check_read(request)
            response = await self._read_txn(request)
        else:
            check_proposal(size, self._max_request_bytes)
            response = await self._propose_txn(request)
        fill_header(response.header, self._node)
        return response

    async def _propose_txn(self, request: TxnRequest) -> TxnResponse:
        """Run a txn that writes; what it reads is read here, once it is applied, as it was then."""
        answer: TxnResponse | OpenTxn = await self._node.propose(request, current_principal())
        if isinstance(answer, TxnResponse):
            return answer
        with answer as txn:
            while True:
                if txn.step(RANGE_SLICE_KEYS):
                    return txn.response
                await self._node.scheduler.next()

    async def compact(self, request: CompactionRequest) -> CompactionResponse:
        """Let history below a revision go; ``physical`` waits until it is gone on this member."""
        check_message(request, self._max_request_bytes)
        validate.check_compaction(request)
        response: CompactionResponse = await self._node.propose(request, current_principal())
        if request.physical:
            await self._removed(request.revision)
        fill_header(response.header, self._node)
        return response

    def _check_read(self, request: RangeRequest | TxnRequest) -> None:
        """Refuse to read what the asker may not; what is written the state machine checks."""
        auth = self._node.machine.auth
        if auth.enabled and (ranges := auth.ranges_of(current_principal())) is not None:
            check_request(ranges, request, self._store)

    async def _read_txn(self, request: TxnRequest) -> TxnResponse:
        """Answer a txn of plain ranges as of this moment, reading in slices."""
        store, revision = self._store, self._store.revision
        with ExitStack() as pinned:
            pinned.callback(store.pin(revision))
            planning = plan_txn(store.table, request, revision, RANGE_SLICE_KEYS)
            is_large = self._node.machine.is_large(request, RANGE_SLICE_KEYS)
            plan = await self._node.scheduler.run(planning) if is_large else finish(planning)
            response = TxnResponse(ResponseHeader(revision=revision), plan.succeeded)
            # all opened before any is read: one that can't be read fails the txn, and all see one state
            reads = [op.request_range for op in plan.operations if op.request_range is not None]
            scans = [pinned.enter_context(store.open_range_as_of(read, revision)) for read in reads]
            for scan in scans:
                response.responses.append(ResponseOp(response_range=await self._finish(scan)))
        return response

    async def _removed(self, revision: int) -> None:
        while True:
            if self._store.compacted_physically() >= revision:
                return
            await asyncio.sleep(COMPACTION_POLL_SECONDS)

    async def _finish(self, scan: RangeScan) -> RangeResponse:
        """Read in slices; others have the event loop between two of them."""
        while not scan.step(RANGE_SLICE_KEYS):
            await self._node.scheduler.next()
        return scan.response()
