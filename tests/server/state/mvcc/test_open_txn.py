"""A txn's ranges are read later but see the state at the txn. The model test covers this randomly too."""

from itertools import pairwise

import pytest

from raftkv.schema.kv import CompactionRequest, PutRequest, RequestOp, TxnRequest
from raftkv.server.state.mvcc.slicing import SLICE_KEYS
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.txn import READ_OVERHEAD_KEYS, OpenTxn
from raftkv.server.state.mvcc.validate import MAX_TXN_OPS
from tests.server.state.requests import EVERYTHING, delete, nested, put, read, store_with

pytestmark = pytest.mark.quick


def opened(store: Store, request: TxnRequest) -> OpenTxn:
    txn = store.open_txn(request)
    assert isinstance(txn, OpenTxn)
    return txn


def finished(txn: OpenTxn, budget: int = 1) -> list[dict[bytes, bytes]]:
    """Read all in small steps, and return the pairs of each range."""
    with txn:
        while not txn.step(budget):
            pass
        ranges = [reply.response_range for reply in txn.response.responses]
        return [{kv.key: kv.value for kv in one.kvs} for one in ranges if one is not None]


def test_a_range_sees_the_state_at_its_position_in_the_txn() -> None:
    store = store_with(b"a", b"b")
    txn = opened(store, TxnRequest(success=[put(b"x"), read(**EVERYTHING), put(b"a", b"2"), read(b"a")]))
    store.put(PutRequest(b"a", b"3"))
    store.put(PutRequest(b"c", b"3"))
    store.compact(CompactionRequest(store.revision))
    for _ in range(100):
        store.compact_step(100)
    assert finished(txn) == [{b"a": b"a", b"b": b"b", b"x": b"v"}, {b"a": b"2"}]
    assert not store.compact_step(100), "the revision is still pinned"


@pytest.mark.parametrize(
    "operation", [put(b"a"), delete(b"a"), nested([put(b"a")])], ids=["put", "delete", "txn"]
)
def test_a_txn_without_ranges_returns_its_response_directly(operation: RequestOp) -> None:
    store = store_with(b"a")
    assert not isinstance(store.open_txn(TxnRequest(success=[operation])), OpenTxn)


def test_a_txn_that_is_not_awaited_pins_nothing() -> None:
    store = store_with(b"a")
    response = store.open_txn(TxnRequest(success=[put(b"b"), read(**EVERYTHING)]), is_awaited=False)
    assert not isinstance(response, OpenTxn)
    assert (store.readers, store.revision, store.counts.ranges) == (0, 3, 1)
    assert response.responses == []


def test_a_txn_has_the_same_effect_whether_or_not_it_is_awaited() -> None:
    request = TxnRequest(success=[put(b"z"), delete(b"a"), put(b"b", b"2"), read(b"b"), put(b"c")])
    asked, other = store_with(b"a", b"b"), store_with(b"a", b"b")
    asked.txn(request)
    other.open_txn(request, is_awaited=False)
    assert list(other.content()) == list(asked.content())
    assert (other.counts.puts, other.size_bytes) == (asked.counts.puts, asked.size_bytes)


@pytest.mark.parametrize(
    "options", [{}, {"sort_target": 4, "sort_order": 2}, {"min_mod_revision": 500}], ids=str
)
def test_a_step_stays_within_its_budget(options: dict[str, int]) -> None:
    store = store_with(*(b"%04d" % number for number in range(300)))
    txn = opened(store, TxnRequest(success=[put(b"x"), *(read(**EVERYTHING, **options) for _ in range(9))]))
    steps = 1
    while not txn.step(100):
        steps += 1
    txn.close()
    assert steps >= 9 * 300 // (100 + READ_OVERHEAD_KEYS)


def test_nested_txns_pause_as_often_as_txns_of_their_own():
    inner = [nested([put(b"%d/%d" % (group, number)) for number in range(110)]) for group in range(9)]
    store = store_with()
    work = store.open_txn_in_slices(TxnRequest(success=inner), SLICE_KEYS, is_awaited=False)
    puts = [0, *(store.counts.puts for _ in work), store.counts.puts]
    assert puts[-1] == 990
    assert max(after - before for before, after in pairwise(puts)) <= MAX_TXN_OPS
