"""Pages of a list are counted without a walk, and no cache keeps what the store has dropped."""

import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.schema import protobuf
from raftkv.schema.kv import CompactionRequest, PutRequest, RangeRequest, RangeResponse, TxnRequest
from raftkv.server.state.mvcc.store import Store
from tests.examples import scaled
from tests.server.state.requests import EVERYTHING, compact, delete, put, store_with

pytestmark = pytest.mark.quick

KEYS = [b"%02d" % number for number in range(30)]
KEY = st.sampled_from(KEYS)
WRITES = st.one_of(
    st.builds(lambda key: [put(key)], KEY),
    st.builds(lambda key: [delete(key)], KEY),
    st.builds(lambda key, end: [delete(key, end)], KEY, KEY),
    st.builds(lambda key: [put(key), delete(key, b"\0"), put(b"29")], st.sampled_from(KEYS[20:29])),
)


def finished(scan, budget) -> RangeResponse:
    with scan:
        while not scan.step(budget):
            pass
        return scan.response()


@given(st.lists(WRITES, max_size=12), WRITES, KEY, KEY | st.just(b"\0"), st.data())
@settings(max_examples=scaled(400), deadline=None)
def test_a_page_at_an_old_revision_is_what_it_was_then(writes, staged, key, end, data):
    store = store_with(*KEYS[::2], *KEYS[1::4])
    options = data.draw(st.sampled_from([{}, {"limit": 1}, {"limit": 3}, {"count_only": True}]))
    request, then = RangeRequest(key, end, **options), {}
    for operations in [[], *writes]:
        store.txn(TxnRequest(success=operations))
        then[store.revision] = store.range(request)
    request.revision = data.draw(st.sampled_from(sorted(then)))
    scan = store.open_range(request)
    store.compact(CompactionRequest(store.revision))
    for _ in range(5):
        store.compact_step(1000)
    unfinished = store.atomically(store.open_txn_in_slices(TxnRequest(success=staged), 1, is_awaited=False))
    next(unfinished)
    found, expected = finished(scan, data.draw(st.integers(1, 6))), then[request.revision]
    assert (found.kvs, found.count, found.more) == (expected.kvs, expected.count, expected.more)


@pytest.mark.parametrize("key", [b"09", b"10", b"19", b"20"])
def test_a_deletion_at_the_edge_of_a_range_does_not_change_its_old_count(key):
    store = store_with(*KEYS)
    request = RangeRequest(b"10", b"20", limit=1, revision=store.revision)
    store.txn(TxnRequest(success=[delete(key)]))
    assert finished(store.open_range(request), 2).count == 10


@pytest.mark.parametrize(("changes", "scanned"), [(800, 100), (801, 1000)])
def test_a_page_walks_the_rest_of_its_range_only_after_many_changes(changes, scanned):
    store = store_with(*(b"%04d" % number for number in range(1000)))
    request = RangeRequest(**EVERYTHING, limit=10, revision=store.revision)
    for number in range(changes):
        store.put(PutRequest(b"0000", b"%d" % number))
    scan = store.open_range(request)
    assert (finished(scan, 100).count, scan.keys_scanned) == (1000, scanned)


def listed(store: Store, **options) -> RangeResponse:
    return store.range(RangeRequest(**EVERYTHING, **options))


@pytest.mark.parametrize("ending", ["compaction", "snapshot"])
@pytest.mark.parametrize("sent", ["before", "after"])
def test_no_encoding_keeps_a_version_that_the_store_has_dropped(ending, sent):
    store, value = store_with(*KEYS), bytes(100)
    unreferenced = sys.getrefcount(value)
    store.put(PutRequest(b"00", value))
    response = listed(store)
    cache = response.kvs.cache  # as a client that does not read would hold it
    if sent == "before":
        protobuf.encode(response)
    store.put(PutRequest(b"00", b"new"))
    if ending == "compaction":
        compact(store, store.revision)
    while ending == "snapshot" and store.discard_step():
        pass
    assert value in protobuf.encode(response)
    del response
    assert sys.getrefcount(value) == unreferenced, cache


def test_each_store_caches_its_own_lists_also_after_a_compaction():
    stores = store_with(*KEYS), store_with(*KEYS)
    compact(stores[0], 5)
    protobuf.encode(listed(stores[0]))
    assert [bool(store.table.encodings._runs) for store in stores] == [True, False]
