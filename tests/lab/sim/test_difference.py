"""A failure names the innermost part that differs, with the observed and the expected value."""

from dataclasses import replace

import pytest

from raftkv.errors import Compacted
from raftkv.lab.sim.difference import difference
from raftkv.schema.kv import KeyValue, RangeRequest, RangeResponse
from tests.server.state.requests import store_with

A, B = KeyValue(b"a", 2, 2, 1, b"x"), KeyValue(b"a", 2, 2, 2, b"x")


@pytest.mark.parametrize(
    ("found", "expected", "text"),
    [
        ([A], [A], ""),
        (RangeResponse(kvs=[A, A]), RangeResponse(kvs=[A, B]), "it.kvs[1].version is 1, expected 2"),
        ({"leases": [1]}, {"leases": [1, 2]}, "it[leases][1] is nothing, expected 2"),
        (Compacted, 7, "it is Compacted, expected 7"),
    ],
)
def test_difference(found, expected, text):
    assert difference(found, expected, "it") == text


def test_a_long_list_from_the_store_is_compared_pair_by_pair():
    found = store_with(*(b"%02d" % number for number in range(40))).range(RangeRequest(b"\0", b"\0"))
    expected = replace(found, kvs=list(found.kvs))
    expected.kvs[30].version = 2
    assert difference(found, expected, "it") == "it.kvs[30].version is 1, expected 2"
