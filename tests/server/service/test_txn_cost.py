"""The estimated cost of a txn, and the limits on it."""

import asyncio

import pytest

from raftkv.errors import TooManyOps, TooManyWrites
from raftkv.schema.kv import CompactionRequest, Compare, RequestOp, TxnRequest
from raftkv.server.config import Config
from raftkv.server.service import KvService, txn_cost
from raftkv.server.service.txn_cost import Cost, estimate_cost
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.validate import check_txn
from raftkv.trace import describe
from tests.server.service.fake_node import FakeNode
from tests.server.state.requests import EVERYTHING, delete, nested, put, read, store_with

pytestmark = pytest.mark.quick


def keys(count: int) -> Store:
    return store_with(*(b"%d" % number for number in range(count)))


@pytest.mark.parametrize(
    ("operations", "cost"),
    [
        ([], Cost(0, 0)),
        ([put(b"a"), read(b"1"), delete(b"1")], Cost(3, 0)),
        ([nested([put(b"a")], [read(b"a")]), put(b"b")], Cost(3, 0)),
        ([nested([]), nested([nested([]), nested([])])], Cost(3, 0)),
        ([read(**EVERYTHING, count_only=True)], Cost(1, 0)),
        ([read(**EVERYTHING, limit=5), read(b"2", b"4")], Cost(2, 7)),
        ([read(**EVERYTHING, limit=5, sort_order=1)], Cost(1, 9)),
        ([read(**EVERYTHING, limit=5, min_mod_revision=1)], Cost(1, 9)),
        ([read(**EVERYTHING, count_only=True, revision=2)], Cost(1, 9)),
        ([delete(b"2", b"4"), nested([read(b"8", b"\0")])], Cost(2, 3)),
    ],
)
def test_cost_counts_operations_and_scanned_keys(operations: list[RequestOp], cost: Cost) -> None:
    def cost_of(request: TxnRequest) -> Cost:
        return estimate_cost(request, check_txn(request), keys(9).table, 128)

    assert cost_of(TxnRequest(success=operations)) == cost
    compare = Compare(key=b"3", range_end=b"6")
    other = [read(b"1", b"2")]
    operations_, keys_ = cost
    expected = Cost(operations_ + 2, 3 + max(1, keys_))
    assert cost_of(TxnRequest([compare], other, operations)) == expected


async def test_a_txn_that_scans_the_store_three_times_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(txn_cost, "MIN_KEY_LIMIT", 10)
    node = FakeNode()
    for number in range(20):
        node.machine.store.put(put(b"%d" % number).request_put)  # type: ignore[arg-type]
    kv = KvService(node)  # type: ignore[arg-type]
    for first in ([], [put(b"a")]):
        await kv.txn(TxnRequest(success=[*first, read(**EVERYTHING), read(**EVERYTHING)]))
        with pytest.raises(TooManyOps):
            await kv.txn(TxnRequest(success=[*first, *[read(**EVERYTHING)] * 3]))


async def test_nested_txns_share_one_operation_limit() -> None:
    kv = KvService(FakeNode())  # type: ignore[arg-type]
    inner = [nested([read(b"a")] * 64) for _ in range(15)]
    assert (await kv.txn(TxnRequest(success=inner))).succeeded
    with pytest.raises(TooManyOps):
        await kv.txn(TxnRequest(success=[*inner, nested([read(b"a")] * 65)]))


@pytest.mark.parametrize("inner", [[read(b"a", b"b")], [nested([read(b"a", b"b")] * 64)] * 16])
async def test_too_many_operations_are_rejected_before_keys_are_counted(
    inner: list[RequestOp], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Counting the keys of 5,000 ranges, a 50 kB request, took half a second with 400,000 keys."""
    node = FakeNode()
    kv = KvService(node)  # type: ignore[arg-type]
    monkeypatch.delattr(node.machine.store.table, "entries")
    with pytest.raises(TooManyOps):
        await kv.txn(TxnRequest(success=inner * (129 if len(inner) == 1 else 2)))


async def test_a_serializable_txn_does_not_queue_behind_writes() -> None:
    node = FakeNode()
    for number in range(600):
        node.machine.store.put(put(b"%d" % number).request_put)  # type: ignore[arg-type]
    kv = KvService(node)  # type: ignore[arg-type]
    node.hold.clear()
    writes = TxnRequest(success=[put(b"%d" % number) for number in range(128)])
    writers = [asyncio.create_task(kv.txn(writes)) for _ in range(5)]
    await node.started.wait()
    local = await kv.txn(TxnRequest(success=[read(**EVERYTHING, serializable=True)]))
    assert local.responses[0].response_range is not None
    assert local.responses[0].response_range.count == 600
    node.hold.set()
    await asyncio.gather(*writers)


async def test_refusals_for_deleted_keys_are_logged_once_with_advice_that_cures_them() -> None:
    node = FakeNode(Config(max_pending_writes=10))
    kv, store = KvService(node), node.machine.store  # type: ignore[arg-type]
    for number in range(3000):
        store.put(put(b"lock/%d" % number).request_put)  # type: ignore[arg-type]
    await kv.txn(TxnRequest(success=[delete(b"lock/", b"lock0")]))

    async def refusals(*operations: RequestOp) -> int:
        node.hold.clear()
        asyncio.get_running_loop().call_later(0.01, node.hold.set)
        calls = [kv.txn(TxnRequest(success=list(operations))) for _ in range(20)]
        return list(map(type, await asyncio.gather(*calls, return_exceptions=True))).count(TooManyWrites)

    assert await refusals(*(put(b"%d" % number) for number in range(100)))
    assert not node.events, "a compaction does not make many puts cheaper"
    join = put(b"lock/new"), read(b"lock/", b"lock0", limit=1, sort_order=1, sort_target=2)
    assert await refusals(*join) > 1
    (event,) = node.events
    assert "raftkv compaction REVISION" in describe(event, str)
    await kv.compact(CompactionRequest(store.revision, physical=True))
    assert await refusals(*join) == 0
