"""Watches of different ranges that have changes in common: what they share, and what they do not."""

import pytest

from raftkv.schema import protobuf
from raftkv.schema.kv import DeleteRangeRequest, RequestOp, TxnRequest
from raftkv.schema.watch import WatchResponse
from raftkv.server.api import watch_encoding
from raftkv.server.api.grpc.watch_messages import WatchMessages
from raftkv.server.service.watch_replies import WatchReply
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.versions import KEY
from raftkv.server.state.watch.merging import MAX_MERGED_BYTES
from raftkv.server.state.watch.watchers import GROUPS_PER_COST, WATCH_STEP_SIZE
from tests.server.service.fleet import FLEET, deliver, load
from tests.server.state.requests import put
from tests.server.state.watchers import Recorder
from tests.waiting import until

pytestmark = pytest.mark.quick


def watch(node, key, end=b"", **options):
    watcher = Recorder(bounds(key, end), node.machine.store.revision + 1, **options)
    node.watches.add(watcher)
    return watcher


def watch_prefix(node, count=FLEET, **options):
    """Add watchers whose ranges all differ, but all contain the prefix ``p/``."""
    return [watch(node, b"p/", b"q%d" % number, **options) for number in range(count)]


def write(node, *keys, value=b"v"):
    node.machine.store.txn(TxnRequest(success=[put(key, value) for key in keys]))


# ---------------------------------------------------------------- batches


async def test_late_ranges_with_the_same_changes_share_a_full_reply(node):
    watchers = watch_prefix(node)
    revisions = load(node, 150)
    deliver(node)
    (changes,) = {changes for watcher in watchers for changes in watcher.waiting}
    assert changes.is_shared and len(changes.versions) == len(revisions)


async def test_ranges_with_the_same_first_change_and_size_get_their_own_changes(node):
    short, long = watch(node, b"a", b"c"), watch(node, b"b", b"d")
    write(node, b"b", b"a", b"c")
    deliver(node)
    keys = [[version[KEY] for version in watcher.waiting[0].versions] for watcher in (short, long)]
    assert keys == [[b"b", b"a"], [b"b", b"c"]]


@pytest.mark.parametrize("wishes", [(False, True), (True, False)])
async def test_of_two_ranges_only_the_one_that_wants_them_gets_previous_values(node, wishes):
    write(node, b"b")
    watchers = [watch(node, b"a", b"c%d" % wish, prev_kv=wish) for wish in wishes]
    write(node, b"b")
    deliver(node)
    assert tuple(bool(watcher.waiting[0].previous) for watcher in watchers) == wishes


async def test_ranges_with_previous_values_of_different_changes_get_their_own(node, monkeypatch):
    """Between two scans of one round, one range stops wanting previous values and the other begins to."""
    monkeypatch.setattr("raftkv.server.state.watch.watchers.MAX_WAITING_REPLIES", 1)
    write(node, b"b", value=b"0")
    watch(node, b"a", b"c")
    watch(node, b"a", b"d")
    watch(node, b"z")
    leaving = watch(node, b"a", b"c", prev_kv=True)
    write(node, b"b", value=b"1")
    node.watches.step(1)
    node.watches.remove(leaving)
    joining = watch(node, b"a", b"d", prev_kv=True)
    write(node, b"b", value=b"2")
    write(node, b"z")  # a second waiting revision makes delivery late
    deliver(node)
    assert sent(WatchMessages(1 << 20), joining) == [(b"b", b"1")]


async def test_a_filtered_reply_holds_only_the_previous_values_of_its_events(node):
    write(node, b"a", b"b", value=bytes(1000))
    watcher = watch(node, b"a", b"c", prev_kv=True, hides_puts=True)
    txn = [put(b"a"), RequestOp(request_delete_range=DeleteRangeRequest(b"b"))]
    node.machine.store.txn(TxnRequest(success=txn))
    deliver(node)
    (changes,) = watcher.waiting
    assert [previous[KEY] for previous in changes.previous.values()] == [b"b"]
    assert 1000 < changes.size < 2000


async def test_large_txns_are_merged_if_each_range_gets_little_of_them(node):
    keys = [b"%d" % number for number in range(100)]
    watchers = [watch(node, key) for key in keys * 3]
    for _ in range(5):
        write(node, *keys, value=bytes(MAX_MERGED_BYTES // 50))
    deliver(node)
    assert {len(changes.versions) for watcher in watchers for changes in watcher.waiting} == {5}


@pytest.mark.parametrize(
    ("value_bytes", "revisions"), [(0, GROUPS_PER_COST), (MAX_MERGED_BYTES, 1)], ids=["merged", "unmerged"]
)
async def test_a_step_scans_few_revisions_for_very_many_ranges(node, value_bytes, revisions):
    watch_prefix(node, WATCH_STEP_SIZE)
    first, *_ = load(node, 200, bytes(value_bytes))
    node.watches.step()
    assert node.watches._seen == first + revisions - 1


# ---------------------------------------------------------------- encoding


@pytest.fixture
def built(monkeypatch):
    """The keys of the events that have been built."""
    keys, to_event = [], watch_encoding.to_event

    def counted(version, previous):
        keys.append(version[KEY])
        return to_event(version, previous)

    monkeypatch.setattr(watch_encoding, "to_event", counted)
    return keys


def sent(encoder, watcher):
    """Return the key and the previous value of each event in a watcher's last reply."""
    (pieces,) = encoder.messages([WatchReply(WatchResponse(), watcher.waiting[-1], watcher.prev_kv)])
    events = protobuf.decode(WatchResponse, b"".join(pieces)).events
    return [(event.kv.key, event.prev_kv and event.prev_kv.value) for event in events]


def overlapping(node):
    watchers = watch(node, b"a", b"c"), watch(node, b"b", b"d")
    write(node, b"a", b"b", b"c")
    deliver(node)
    return watchers


async def test_overlapping_ranges_encode_an_event_once_with_and_once_without_its_previous_value(node, built):
    write(node, b"a", b"b", b"c", value=b"old")
    wanting = watch(node, b"a", b"c", prev_kv=True), watch(node, b"b", b"d", prev_kv=True)
    plain, encoder = overlapping(node), WatchMessages(1 << 20)
    assert [sent(encoder, watcher) for watcher in (*plain, *wanting)] == [
        [(key, previous) for key in keys]
        for previous in (None, b"old")
        for keys in ([b"a", b"b"], [b"b", b"c"])
    ]
    assert built == [b"a", b"b", b"c"] * 2


async def test_kept_events_are_forgotten_beyond_their_limit(node, built, monkeypatch):
    monkeypatch.setattr(watch_encoding, "MAX_RECENT_BYTES", 400)
    encoder = WatchMessages(1 << 20)
    for watcher in overlapping(node):
        sent(encoder, watcher)
    assert built == [b"a", b"b", b"b", b"c"]


async def test_kept_events_are_forgotten_after_a_while(node, monkeypatch):
    monkeypatch.setattr(watch_encoding, "RECENT_SECONDS", 0)
    encoder = WatchMessages(1 << 20)
    for watcher in overlapping(node):
        sent(encoder, watcher)
        assert encoder._events._plain
        await until(lambda: not encoder._events._plain and not encoder._events._versions)


async def test_no_event_is_kept_for_ranges_that_do_not_overlap(node):
    watchers, encoder = [watch(node, b"a"), watch(node, b"b")], WatchMessages(1 << 20)
    write(node, b"a", b"b")
    deliver(node)
    assert [sent(encoder, watcher) for watcher in watchers] == [[(b"a", None)], [(b"b", None)]]
    assert not encoder._events._plain
