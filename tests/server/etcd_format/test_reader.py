"""Importing an etcd database: states that only etcd produces, and content that no etcd writes."""

import pytest

from raftkv.errors import BackupDamaged, FormatTooNew
from raftkv.schema.kv import KeyValue, RangeRequest
from raftkv.schema.protobuf import encode
from raftkv.server.etcd_format.buckets import REVISION, LeaseRecord, UserRecord
from tests.server.etcd_format.databases import database, etcd_reader
from tests.server.state.snapshots import changes_from_compaction


def at(revision, sub=0):
    return REVISION.pack(revision, b"_", sub)


def put(key, revision, version=1, lease=0):
    return encode(KeyValue(key, min(revision, 2), revision, version, b"v", lease))


def etcd(**buckets):
    return database({b"key": {}, b"meta": {}} | {name.encode(): pairs for name, pairs in buckets.items()})


def test_an_unfinished_compaction_counts_as_done():
    keys = {at(3) + b"t": encode(KeyValue(b"gone")), at(4): put(b"a", 4), at(5): put(b"a", 5, 2)}
    keys[at(5, 1) + b"t"] = encode(KeyValue(b"watched"))
    meta = {b"finishedCompactRev": at(2), b"scheduledCompactRev": at(5)}
    store = etcd_reader(etcd(key=keys, meta=meta)).load().store
    assert list(store.content()) == [(5, 5), (5, 0, 2, 2, 0, b"a", b"v")]
    assert [change[5] for change in changes_from_compaction(store)] == [b"a", b"watched"]


def test_a_key_whose_lease_is_missing_is_kept_as_in_etcd():
    store = etcd_reader(etcd(key={at(2): put(b"a", 2, lease=7)})).load().store
    assert store.range(RangeRequest(b"a")).kvs[0].lease == 7


def test_known_storage_versions_are_read_and_later_ones_refused():
    assert etcd_reader(etcd(meta={b"storageVersion": b"3.6.0"})).summarize() == (1, -1, 0)
    with pytest.raises(FormatTooNew, match=r"a backup of etcd 3\.10\.0"):
        etcd_reader(etcd(meta={b"storageVersion": b"3.10.0"}))


INVALID = {
    "another program's database": (database({b"users": {}}), "lacks etcd's buckets"),
    "short revision": (etcd(key={b"abc": put(b"a", 2)}), "revision is malformed"),
    "negative revision": (etcd(key={at(-5): put(b"a", 2)}), "revision is malformed"),
    "huge revision": (etcd(meta={b"finishedCompactRev": at(2**63 - 1)}), "out of range"),
    "not protobuf": (etcd(key={at(2): b"\x0a\xff\xff\xff\xff\x0f"}), "a key is malformed"),
    "two revisions": (etcd(key={at(3): put(b"a", 2)}), "revision 3 is inconsistent"),
    "version 0": (etcd(key={at(2): put(b"a", 2, 0)}), "inconsistent"),
    "empty key": (etcd(key={at(2): put(b"", 2)}), "inconsistent"),
    "put and deletion at once": (etcd(key={at(2): put(b"a", 2), at(2) + b"t": put(b"a", 2)}), "inconsistent"),
    "lease 0": (etcd(lease={b"1": encode(LeaseRecord(0, 5))}), "bad id or TTL"),
    "endless lease": (etcd(lease={b"1": encode(LeaseRecord(1, 2**62))}), "bad id or TTL"),
    "lease twice": (etcd(lease=dict.fromkeys([b"1", b"2"], encode(LeaseRecord(1, 5)))), "duplicate"),
    "binary user name": (etcd(authUsers={b"\xff": encode(UserRecord(b"\xff"))}), "not UTF-8"),
    "nameless user": (etcd(authUsers={b"u": b""}), "under another name"),
    "unclear auth switch": (etcd(auth={b"authEnabled": b"yes"}), "authentication is malformed"),
}


@pytest.mark.parametrize("method", ["summarize", "load"])
@pytest.mark.parametrize("name", INVALID)
def test_invalid_content_is_rejected_with_its_reason(name, method):
    data, reason = INVALID[name]
    with pytest.raises(BackupDamaged, match=reason):
        getattr(etcd_reader(data), method)()
