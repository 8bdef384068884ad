"""Large txns have turns, and others are served in between.

The loop's clock is moved by the tests, so that nothing here depends on how fast this machine is.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raftkv.errors import TooManyOps, TooManyWrites
from raftkv.schema.kv import Compare, RequestOp, TxnRequest
from raftkv.server.service import KvService
from raftkv.server.service import txn_admission as large_txns
from raftkv.server.service.txn_admission import (
    AT_ONCE,
    SECONDS_AN_OPERATION,
    Cost,
    LargeTxns,
    count_keys,
    count_operations,
)
from raftkv.server.state.mvcc.store import Store
from tests.moved_clock import Clock
from tests.server.service.fake_node import FakeNode
from tests.server.state.requests import EVERYTHING, delete, nested, put, read, store_with

MOST_WAITING = 100_000


def run(main: Callable[[Clock, LargeTxns], Coroutine[Any, Any, None]]) -> None:
    loop = Clock()
    try:
        loop.run_until_complete(main(loop, LargeTxns(loop, MOST_WAITING)))
    finally:
        loop.close()


class Txn:
    """One that is under way from its turn until ``end``."""

    def __init__(self, txns: LargeTxns, cost: int) -> None:
        self.begun, self._end = asyncio.Event(), asyncio.Event()
        self.task = asyncio.create_task(self._run(txns, cost))

    async def _run(self, txns: LargeTxns, cost: int) -> None:
        async with txns.turn(cost):
            self.begun.set()
            await self._end.wait()

    async def end(self) -> None:
        self._end.set()
        await self.task


async def begun(txns: list[Txn]) -> list[bool]:
    for _ in range(5):
        await asyncio.sleep(0)
    return [txn.begun.is_set() for txn in txns]


def test_few_are_under_way_together_and_the_largest_alone() -> None:
    async def main(_: Clock, txns: LargeTxns) -> None:
        each = AT_ONCE // 2
        all_ = [Txn(txns, cost) for cost in (each, each, each, 10 * AT_ONCE, 1)]
        assert await begun(all_) == [True, True, False, False, False]
        await all_[1].end()
        assert await begun(all_) == [True, True, True, False, False]
        await all_[0].end()
        await all_[2].end()
        assert await begun(all_) == [True, True, True, True, False]
        await all_[3].end()
        await all_[4].end()

    run(main)


@pytest.mark.parametrize("others", [0, 1])
@pytest.mark.parametrize(("took", "rest"), [(0.02, 0.02), (10.0, AT_ONCE * SECONDS_AN_OPERATION)])
def test_whoever_asked_meanwhile_has_the_member_as_long_again(others: int, took: float, rest: float) -> None:
    async def main(loop: Clock, txns: LargeTxns) -> None:
        first, second = Txn(txns, AT_ONCE), Txn(txns, AT_ONCE)
        assert await begun([first, second]) == [True, False]
        for _ in range(others):
            txns.record_small_request()
        loop.now += took
        await first.end()
        ended = loop.now
        await second.begun.wait()
        assert loop.now - ended == pytest.approx(rest * others)
        await second.end()

    run(main)


def test_who_goes_away_takes_nobodys_turn() -> None:
    async def main(_: Clock, txns: LargeTxns) -> None:
        async with txns.turn(AT_ONCE):
            all_ = [Txn(txns, AT_ONCE) for _ in range(3)]
            assert await begun(all_) == [False, False, False]
            all_[0].task.cancel()
            await asyncio.sleep(0)
        all_[1].task.cancel()  # its turn has just come
        assert await begun(all_) == [False, False, True]
        await all_[2].end()

    run(main)


def test_what_waits_is_bounded() -> None:
    async def main(_: Clock, txns: LargeTxns) -> None:
        all_ = [Txn(txns, cost) for cost in (1, MOST_WAITING, 1)]
        await begun(all_)
        with pytest.raises(TooManyWrites):
            await all_[2].task
        await all_[0].end()
        await all_[1].end()

    run(main)


def keys(count: int) -> Store:
    return store_with(*(b"%d" % number for number in range(count)))


@pytest.mark.parametrize(
    ("operations", "cost"),
    [
        ([], Cost(0, 0)),
        ([put(b"a"), read(b"1"), delete(b"1")], Cost(3, 0)),
        ([nested([put(b"a")], [read(b"a")]), put(b"b")], Cost(3, 0)),
        ([read(**EVERYTHING, count_only=True)], Cost(1, 0)),
        ([read(**EVERYTHING, limit=5), read(b"2", b"4")], Cost(2, 7)),
        ([read(**EVERYTHING, limit=5, sort_order=1)], Cost(1, 9)),
        ([read(**EVERYTHING, limit=5, min_mod_revision=1)], Cost(1, 9)),
        ([read(**EVERYTHING, count_only=True, revision=2)], Cost(1, 9)),
        ([delete(b"2", b"4"), nested([read(b"8", b"\0")])], Cost(2, 3)),
    ],
)
def test_what_a_txn_costs(operations: list[RequestOp], cost: Cost) -> None:
    def cost_of(request: TxnRequest) -> Cost:
        return Cost(count_operations(request), count_keys(request, keys(9).table))

    assert cost_of(TxnRequest(success=operations)) == cost
    compare = Compare(key=b"3", range_end=b"6")
    other = [read(b"1", b"2")]
    operations_, keys_ = cost
    expected = Cost(operations_ + 2, 3 + max(1, keys_))
    assert cost_of(TxnRequest([compare], other, operations)) == expected


async def test_a_txn_whose_ranges_have_each_key_thrice_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_txns, "MIN_KEY_LIMIT", 10)
    node = FakeNode()
    for number in range(20):
        node.machine.store.put(put(b"%d" % number).request_put)  # type: ignore[arg-type]
    kv = KvService(node)  # type: ignore[arg-type]
    for first in ([], [put(b"a")]):
        await kv.txn(TxnRequest(success=[*first, read(**EVERYTHING), read(**EVERYTHING)]))
        with pytest.raises(TooManyOps):
            await kv.txn(TxnRequest(success=[*first, *[read(**EVERYTHING)] * 3]))


async def test_txns_inside_one_another_are_counted_together() -> None:
    kv = KvService(FakeNode())  # type: ignore[arg-type]
    inner = [nested([read(b"a")] * 64) for _ in range(15)]
    assert (await kv.txn(TxnRequest(success=inner))).succeeded
    with pytest.raises(TooManyOps):
        await kv.txn(TxnRequest(success=[*inner, nested([read(b"a")] * 65)]))


@pytest.mark.parametrize("inner", [[read(b"a", b"b")], [nested([read(b"a", b"b")] * 64)] * 16])
async def test_what_has_too_many_operations_is_refused_before_its_keys_are_counted(
    inner: list[RequestOp], monkeypatch: pytest.MonkeyPatch
) -> None:
    """To count those of 5,000 ranges, which 50 kB hold, took half a second with 400,000 keys."""
    node = FakeNode()
    kv = KvService(node)  # type: ignore[arg-type]
    monkeypatch.delattr(node.machine.store.table, "entries")
    with pytest.raises(TooManyOps):
        await kv.txn(TxnRequest(success=inner * (129 if len(inner) == 1 else 2)))


async def test_who_needs_no_leader_does_not_wait_for_who_does() -> None:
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


def test_a_turn_that_does_not_come_is_not_waited_for_for_ever() -> None:
    async def main(loop: Clock, _: LargeTxns) -> None:
        txns = LargeTxns(loop, MOST_WAITING, patience=7.0)
        first, second = Txn(txns, AT_ONCE), Txn(txns, AT_ONCE)
        with pytest.raises(TooManyWrites):
            await second.task
        assert loop.now == pytest.approx(7.0)
        await first.end()
        async with txns.turn(AT_ONCE):
            pass

    run(main)
