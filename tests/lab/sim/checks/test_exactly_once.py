"""The "exactly once" check, which matches the committed log against the clients' histories."""

from typing import Any

import pytest

from raftkv.lab.checkers import Operation, Outcome
from raftkv.lab.workloads.kv_checks import exactly_once

Writes = dict[int, set[tuple[str, str | None]]]


def done(revision: int, *request: Any, result: Any = None) -> Operation:
    return Operation(1, 1.0, 2.0, request, (revision, result))


def unknown(*request: Any) -> Operation:
    return Operation(2, 1.0, None, request, None, Outcome.UNKNOWN)


def failed(*request: Any) -> Operation:
    return Operation(3, 1.0, 2.0, request, None, Outcome.FAIL)


MOVE = done(3, "txn", (("k", 2),), (("delete", "k"), ("put", "l", "b")), (), result=(True, (1, None)))
PUT = done(2, "put", "k", "a")


def judged(history: list[Operation], writes: Writes) -> str:
    found = exactly_once(history, writes)
    return found.text if found is not None else ""


@pytest.mark.parametrize(
    ("history", "writes"),
    [
        ([PUT, MOVE], {2: {("k", "a")}, 3: {("l", "b"), ("k", None)}}),
        ([PUT, unknown("delete", "k")], {2: {("k", "a")}, 3: {("k", None)}}),
        ([PUT, unknown("put", "k", "b")], {2: {("k", "a")}, 3: {("k", "b")}}),
        ([PUT, unknown("put", "k", "b")], {2: {("k", "a")}}),
        ([PUT, done(2, "delete", "x", result=0)], {2: {("k", "a")}}),
        ([done(2, "put", "probe", "p"), unknown("put", "probe", "p")], {n: {("probe", "p")} for n in (2, 3)}),
    ],
)
def test_log_that_matches_the_history_passes(history: list[Operation], writes: Writes) -> None:
    assert judged(history, writes) == ""


@pytest.mark.parametrize(
    ("history", "writes", "why"),
    [
        ([PUT], {2: {("k", "a")}, 3: {("k", "a")}}, "again at 3"),
        ([unknown("put", "k", "a")], {2: {("k", "a")}, 4: {("k", "a")}}, "again at 4"),
        ([failed("put", "k", "a")], {2: {("k", "a")}}, "had failed"),
        ([PUT], {2: {("k", "a")}, 3: {("k", "z")}}, "no client requested"),
        ([PUT], {2: {("k", "a"), ("l", None)}}, "reported k=a"),
        ([PUT, MOVE], {2: {("k", "a")}, 3: {("l", "b")}}, "reported k=nothing, l=b"),
        ([done(2, "delete", "k", result=1)], {2: {("l", None)}}, "reported k=nothing"),
    ],
)
def test_mismatch_between_log_and_history_is_reported(
    history: list[Operation], writes: Writes, why: str
) -> None:
    assert why in judged(history, writes)
