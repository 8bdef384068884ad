"""The three forms of a range, and unions of ranges."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.server.state.mvcc.bounds import BoundsSet, bounds

pytestmark = pytest.mark.quick

KEYS = st.binary(max_size=2)
RANGES = st.tuples(KEYS, st.none() | KEYS)


def inside(key: bytes, start: bytes, end: bytes | None) -> bool:
    return key >= start and (end is None or key < end)


def test_the_three_forms_of_range_end() -> None:
    assert bounds(b"a", b"") == (b"a", b"a\x00")
    assert bounds(b"a", b"\x00") == (b"a", None)
    assert bounds(b"a", b"c") == (b"a", b"c")


@given(st.lists(RANGES, max_size=16), KEYS)
def test_a_set_contains_exactly_the_keys_of_its_ranges(
    ranges: list[tuple[bytes, bytes | None]], key: bytes
) -> None:
    union = BoundsSet()
    for start, end in ranges:
        union.add(start, end)
    for probe in (key, *(start for start, _ in ranges), *(end for _, end in ranges if end is not None)):
        assert (probe in union) == any(inside(probe, start, end) for start, end in ranges)


@given(st.lists(RANGES, max_size=8))
def test_the_ranges_of_a_union_are_disjoint_and_ascending(ranges: list[tuple[bytes, bytes | None]]) -> None:
    union = BoundsSet()
    for start, end in ranges:
        union.add(start, end)
    for (is_unbounded, end), start in zip(union._ends, union._starts[1:], strict=False):
        assert not is_unbounded
        assert end < start
