"""The interval index of watched ranges."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.server.state.mvcc.bounds import Bounds
from raftkv.server.state.watch.interval_index import IntervalIndex
from tests.examples import scaled

pytestmark = pytest.mark.quick

KEYS = st.binary(max_size=2)
BOUNDS = st.tuples(KEYS, KEYS | st.none()).filter(lambda b: b[1] is None or b[0] < b[1])


@settings(max_examples=scaled(60), deadline=None)
@given(
    added=st.lists(BOUNDS, unique=True, max_size=300),
    removed=st.sets(st.integers(0, 299)),
    keys=st.lists(KEYS, min_size=1),
)
def test_lookup_finds_all_ranges_that_contain_a_key(
    added: list[Bounds], removed: set[int], keys: list[bytes]
) -> None:
    ranges: IntervalIndex[int] = IntervalIndex()
    kept = dict(enumerate(added))
    for number, bounds in kept.items():
        ranges.add(bounds, number)
    for number in removed & set(kept):
        ranges.remove(kept.pop(number))
    assert len(ranges) == len(kept)
    assert [ranges.get(bounds) for bounds in kept.values()] == list(kept) == ranges.values()
    for key in [*keys, *(bounds[0] for bounds in added)]:
        containing = [n for n, (start, end) in kept.items() if start <= key and (end is None or key < end)]
        assert sorted(ranges.containing(key)) == containing


def test_a_removed_range_can_be_added_again() -> None:
    ranges: IntervalIndex[str] = IntervalIndex()
    for value in ("first", "second"):
        ranges.add((b"a", None), value)
        assert ranges.containing(b"b") == [value]
        ranges.remove((b"a", None))
        assert (len(ranges), ranges.containing(b"b"), ranges.get((b"a", None))) == (0, [], None)


def test_ranges_with_the_same_start_are_not_searched_linearly() -> None:
    """With a linear search, closing a stream of 10,000 such ranges blocks the loop for half a second."""
    compared = 0

    class Counted(bytes):
        def __eq__(self, other: object) -> bool:
            nonlocal compared
            compared += 1
            return bytes.__eq__(self, other)  # type: ignore[arg-type]

        __hash__ = bytes.__hash__

    ranges: IntervalIndex[int] = IntervalIndex()
    for number in range(5000):
        ranges.add((Counted(b"a"), b"b%05d" % number), number)
    compared = 0
    ranges.remove((b"a", b"b02500"))
    ranges.add((Counted(b"a"), b"b02500"), 2500)
    assert 0 < compared < 100
