"""bbolt files: what is written reads back, and corrupt structure is rejected."""

import struct
from random import Random

import pytest

from raftkv.errors import BackupDamaged
from raftkv.server.etcd_format import bolt
from raftkv.server.etcd_format.bolt import PAGE_BYTES
from tests.server.etcd_format.databases import bolt_reader, database

PAIRS = {b"%05d" % number: b"v" * 100 for number in range(100)}
DATA = database({b"b": PAIRS})
"""Pages 3 to 6 are the leaves of the bucket, 7 is its branch, and 8 the leaf of all buckets."""

LEAF, BRANCH, ROOT = 3 * PAGE_BYTES, 7 * PAGE_BYTES, 8 * PAGE_BYTES


def nodes(data):
    """Yield the kind and the number of elements of each node."""
    offset = 3 * PAGE_BYTES
    while offset < len(data):
        _, kind, count, further = struct.unpack_from("<QHHI", data, offset)
        yield kind, count
        offset += (1 + further) * PAGE_BYTES


def patched(offset, layout, *values, data=DATA):
    changed = bytearray(data)
    struct.pack_into(layout, changed, offset, *values)
    return bytes(changed)


def with_meta(offset, layout, *values):
    """Change a field of both meta pages, and correct their checksums."""
    data = DATA
    for start in (16, PAGE_BYTES + 16):
        data = patched(start + offset, layout, *values, data=data)
        data = patched(start + 56, "8s", bolt._fnv1a(data[start : start + 56]), data=data)
    return data


@pytest.mark.parametrize("key_bytes", [2, 700, 5000])
def test_trees_of_every_size_read_back_and_no_branch_has_a_single_child(key_bytes):
    random = Random(key_bytes)
    for count in range(70):
        keys = [number.to_bytes(key_bytes) for number in range(count)]
        pairs = {key: random.randbytes(random.choice([0, 9, 4000, 9000])) for key in keys}
        data = database({b"empty": {}, b"full": pairs}, leaf_pairs=1 + count % 2)
        reader = bolt_reader(data)
        assert (dict(reader.pairs(b"full")), list(reader.pairs(b"empty"))) == (pairs, [])
        assert all(children >= 2 for kind, children in nodes(data) if kind == 1)


@pytest.mark.parametrize("page", [0, 1])
def test_one_valid_meta_page_is_enough(page):
    assert dict(bolt_reader(patched(page * PAGE_BYTES + 16, "8s", b"garbage!")).pairs(b"b")) == PAIRS


CORRUPT = {
    "no meta page": (bytes(2 * PAGE_BYTES) + DATA[2 * PAGE_BYTES :], "neither meta page"),
    "absurd page size": (with_meta(8, "<I", 1 << 31), "neither meta page"),
    "absurd page count": (with_meta(40, "<Q", 1 << 60), "truncated"),
    "truncated": (DATA[:-1], "truncated"),
    "root beyond the end": (with_meta(16, "<Q", 1 << 63), "refers to page"),
    "root is a meta page": (with_meta(16, "<Q", 1), "used twice"),
    "root is the freelist": (with_meta(16, "<Q", 2), "neither a leaf nor a branch"),
    "branch is its own child": (patched(BRANCH + 24, "<Q", 7), "page 7 is used twice"),
    "cycle through the root": (patched(BRANCH + 24, "<Q", 8), "page 8 is used twice"),
    "shared leaf": (patched(BRANCH + 40, "<Q", 3), "page 3 is used twice"),
    "overlapping nodes": (patched(LEAF + 12, "<I", 1), "page 4 is used twice"),
    "absurd overflow": (patched(LEAF + 12, "<I", 0xFFFFFFFF), "further pages"),
    "absurd element count": (patched(LEAF + 10, "<H", 0xFFFF), "neither a leaf nor a branch"),
    "childless branch": (patched(BRANCH + 10, "<H", 0), "impossible 0 children"),
    "wrong page id": (patched(LEAF, "<Q", 4), "has the id 4"),
    "absurd value size": (patched(LEAF + 28, "<I", 0xFFFFFFFF), "overlaps"),
    "overlapping values": (patched(LEAF + 28, "<I", 101), "overlaps"),
    "nested bucket": (patched(LEAF + 16, "<I", 1), "a bucket is in the place of a value"),
    "short bucket header": (patched(ROOT + 28, "<I", 3), "header of bucket b"),
    "inline bucket without a page": (patched(ROOT + 33, "<Q", 0), "header of bucket b"),
    "keys out of order": (DATA.replace(b"00001", b"99999"), "not in order"),
}


@pytest.mark.parametrize("name", CORRUPT)
def test_corrupt_structure_is_rejected_with_its_reason(name):
    data, reason = CORRUPT[name]
    with pytest.raises(BackupDamaged, match=reason):
        list(bolt_reader(data).pairs(b"b"))
