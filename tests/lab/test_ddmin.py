"""Delta debugging on plain tuples."""

import pytest

from raftkv.lab.ddmin import ddmin


def failing_with(*needed):
    return lambda candidate, _size: candidate if set(needed) <= set(candidate) else None


@pytest.mark.parametrize("needed", [(), (0,), (99,), (3, 4), (0, 41, 99)])
def test_only_the_needed_items_remain(needed):
    assert ddmin(tuple(range(100)), failing_with(*needed)) == needed


def test_leading_items_can_be_kept():
    assert ddmin(tuple(range(10)), failing_with(7), keep=2) == (0, 1, 7)


def test_item_is_retried_after_a_later_removal_frees_it():
    def attempt(candidate, _size):
        return candidate if 1 in candidate and (2 in candidate or 0 not in candidate) else None

    assert ddmin((0, 1, 2), attempt) == (1,)


def test_attempt_may_truncate_the_candidate():
    def attempt(candidate, _size):
        return candidate[: candidate.index(5) + 1] if {2, 5} <= set(candidate) else None

    assert ddmin(tuple(range(40)), attempt) == (2, 5)
