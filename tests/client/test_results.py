"""The client's results, made from a store's own responses, as on the course's site."""

from raftkv.client.results import found
from raftkv.schema.kv import RangeRequest
from tests.server.state.requests import EVERYTHING, store_with


def test_the_pairs_of_a_long_response_are_a_list():
    keys = [b"%02d" % number for number in range(40)]
    pairs = found(store_with(*keys).range(RangeRequest(**EVERYTHING))).kvs
    pairs.sort(key=lambda pair: pair.key, reverse=True)
    assert [pair.key for pair in pairs] == keys[::-1]
