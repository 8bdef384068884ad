"""Pairing events into operations, and the errors for recorders' mistakes."""

import pytest

from raftkv.lab.checkers import HistoryError, Operation, Outcome
from raftkv.lab.checkers.history import Event, pair_events


def event(
    line: int, process: int, kind: str, request: tuple[object, ...] = ("read", "x"), output: object = None
) -> Event:
    return Event(f"f:{line}", process, kind, request, output)  # type: ignore[arg-type]


def test_an_answer_belongs_to_the_open_operation_of_its_process() -> None:
    events = [event(1, 0, "invoke"), event(2, 1, "invoke"), event(3, 0, "ok", output=5), event(4, 1, "fail")]
    assert pair_events(events) == [
        Operation(0, 0, 2, ("read", "x"), 5),
        Operation(1, 1, 3, ("read", "x"), None, Outcome.FAIL),
    ]


def test_no_completion_and_an_info_are_both_an_unknown_outcome() -> None:
    events = [event(1, 0, "invoke"), event(2, 1, "invoke"), event(3, 0, "info")]
    assert [(one.outcome, one.returned) for one in pair_events(events)] == [(Outcome.UNKNOWN, None)] * 2


NO_INVOKE = "completes an operation whose invoke event is missing; record an invoke event before each result"


@pytest.mark.parametrize(
    ("kinds", "message"),
    [
        (["ok"], f"f:1: process 0 {NO_INVOKE}"),
        (["invoke", "ok", "ok"], f"f:3: process 0 {NO_INVOKE}"),
        (["invoke", "info", "ok"], f"f:3: process 0 {NO_INVOKE}"),
        (["invoke", "invoke"], "f:2: process 0 starts an operation while its last one is still open"),
    ],
)
def test_a_process_that_does_two_things_at_once_is_an_error(kinds: list[str], message: str) -> None:
    with pytest.raises(HistoryError) as refused:
        pair_events(event(line, 0, kind) for line, kind in enumerate(kinds, 1))
    assert str(refused.value) == message


def test_a_process_may_continue_after_an_indeterminate_operation() -> None:
    events = [event(line, 0, kind) for line, kind in enumerate(["invoke", "info", "invoke", "ok"], 1)]
    assert pair_events(events) == [
        Operation(0, 0, None, ("read", "x"), None, Outcome.UNKNOWN),
        Operation(0, 2, 3, ("read", "x")),
    ]
