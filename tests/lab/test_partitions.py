"""The links that each partition shape leaves connected."""

from itertools import permutations

import pytest

from raftkv.lab import partitions


@pytest.mark.parametrize(
    ("nodes", "cut", "connected"),
    [
        ("abc", partitions.isolate("a", "abc"), "bc cb"),
        ("abc", partitions.deaf("a", "abc"), "ab ac bc cb"),
        ("abc", partitions.mute("a", "abc"), "ba bc ca cb"),
        ("abcd", partitions.between("ab", "cd"), "ab ba cd dc"),
        ("abc", partitions.between(*partitions.bridge_sides("b", "abc")), "ab ba bc cb"),
        ("abc", partitions.chain("abc"), "ab ba bc cb"),
        ("abcd", partitions.ring("abcd"), "ab ad ba bc cb cd da dc"),
        ("abc", partitions.one_way_ring("abc"), "ab bc ca"),
    ],
)
def test_shape_leaves_exactly_these_links(nodes, cut, connected):
    assert ["".join(link) for link in permutations(nodes, 2) if link not in cut] == connected.split()
