"""Patching a history: indeterminate operations are resolved only as far as the change log allows."""

from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.lab.checkers import MvccKv, Operation, Outcome, Validity, check
from raftkv.lab.checkers.history import NEVER
from raftkv.lab.checkers.linearizability.mvcc_kv import apply
from raftkv.lab.checkers.linearizability.patch import patch_history
from tests.lab.checkers.generated import LAGS, REQUESTS

MODEL = MvccKv()
PUT = Operation(1, 0.0, None, ("put", "k", "v"), None, Outcome.UNKNOWN)
CAS = PUT._replace(input=("txn", (("k", 0),), (("put", "k", "v"),), (("get", "k"),)))
MOVE = PUT._replace(input=("txn", (("k", 2),), (("delete", "k"), ("put", "l", "v")), (("get", "k"),)))


def test_logged_write_took_effect_at_its_revision_and_never_returned() -> None:
    [settled] = patch_history([PUT], {7: [("k", "v")]})
    assert settled == PUT._replace(output=(7, None), returned=NEVER, outcome=Outcome.OK)


def test_unlogged_write_had_no_effect() -> None:
    assert patch_history([PUT, CAS._replace(input=(*PUT.input[:2], "w"))], {7: [("k", "other")]}) == []


def test_txn_whose_value_is_logged_took_that_branch() -> None:
    [settled] = patch_history([CAS], {2: [("k", "v")]})
    assert settled.output == (2, (True, (None,)))


@pytest.mark.parametrize(("written", "deleted"), [([("l", "v"), ("k", None)], 1), ([("l", "v")], 0)])
def test_txn_deletions_are_taken_from_the_change_log(written: Any, deleted: int) -> None:
    [settled] = patch_history([MOVE], {3: written})
    assert settled.output == (3, (True, (deleted, None)))


@pytest.mark.parametrize(
    "operation",
    [
        PUT._replace(input=("delete", "k")),
        CAS._replace(input=("txn", (("k", 0),), (("put", "k", "v"),), (("delete", "k"),))),
    ],
)
def test_operation_without_a_unique_value_stays_indeterminate(operation: Operation) -> None:
    assert patch_history([operation], {2: [("l", "x")]}) == [operation]


def test_a_read_in_the_branch_that_was_done_leaves_the_answer_open() -> None:
    both = CAS._replace(input=("txn", (), (("get", "l"), ("put", "k", "v")), ()))
    assert patch_history([both], {2: [("k", "v")]}) == [both]
    assert patch_history([both], {2: [("k", "other")]}) == []


def test_a_value_that_both_branches_write_leaves_the_branch_open() -> None:
    both = CAS._replace(
        input=("txn", (("k", 0),), (("put", "k", "v"),), (("put", "k", "v"), ("delete", "l")))
    )
    assert patch_history([both], {2: [("k", "v")]}) == [both]


def test_value_written_by_two_operations_resolves_neither() -> None:
    again = PUT._replace(process=2)
    assert patch_history([PUT, again], {2: [("k", "v")]}) == [PUT, again]


def test_a_write_that_was_done_twice_stays_and_no_order_explains_it() -> None:
    found = patch_history([PUT], {2: [("k", "v")], 3: [("k", "v")]})
    seen = Operation(2, 5.0, 6.0, ("get", "absent"), (3, None))
    assert found == [PUT]
    assert check([*found, seen], MODEL).validity is Validity.INVALID


def test_an_answered_operation_is_left_alone() -> None:
    answered = PUT._replace(returned=1.0, output=(2, None), outcome=Outcome.OK)
    assert patch_history([answered], {}) == [answered]


@dataclass
class Recording:
    """A store that executes requests one at a time and keeps a change log."""

    history: list[Operation] = field(default_factory=list)
    writes: dict[int, list[tuple[Any, Any]]] = field(default_factory=dict)
    keys: dict[Any, Any] = field(default_factory=dict)
    revision: int = 1

    def do(self, request: tuple[Any, ...]) -> Any:
        changes, result = apply(self.keys.get, self.revision + 1, request)
        if changes:
            self.revision += 1
            self.writes[self.revision] = [(key, kv and kv.value) for key, kv in changes.items()]
        self.keys.update(changes)
        return self.revision, result


def unique(request: tuple[Any, ...], number: int) -> tuple[Any, ...]:
    """Return the request with unique values."""
    if request[0] == "put":
        return (*request[:2], f"v{number}")
    if request[0] != "txn":
        return request
    named = [
        tuple(unique(one, 100 * number + 10 * place + position) for position, one in enumerate(branch))
        for place, branch in enumerate(request[2:4])
    ]
    return (*request[:2], *named)


@st.composite
def recordings(draw: st.DrawFn) -> Recording:
    recording = Recording()
    for number in range(draw(st.integers(1, 8))):
        request, moment = unique(draw(REQUESTS["mvcc-kv"]), number + 1), 4 * number
        fate = draw(st.sampled_from(["ok", "ok", "unanswered", "lost"]))
        output = None if fate == "lost" else recording.do(request)
        call, returned = moment - draw(LAGS), moment + draw(LAGS)
        answered = (returned, request, output, Outcome.OK)
        open_end = (None, request, None, Outcome.UNKNOWN)
        recording.history.append(Operation(number, call, *(answered if fate == "ok" else open_end)))
    return recording


@given(recordings())
def test_patched_real_history_is_valid(recording: Recording) -> None:
    settled = patch_history(recording.history, recording.writes)
    verdict = check(settled, MODEL)
    assert verdict.validity is Validity.VALID, verdict


@given(recordings(), st.data())
def test_patching_never_makes_an_invalid_history_valid(recording: Recording, data: st.DataObject) -> None:
    """Patching is only stricter: a linearization of the patched history is also one of the original."""
    history = list(recording.history)
    place = data.draw(st.integers(0, len(history) - 1))
    if history[place].outcome is Outcome.OK:
        output: Any = history[place].output
        history[place] = history[place]._replace(output=(max(1, output[0] - 1), output[1]))
    writes = {revision: found for revision, found in recording.writes.items() if data.draw(st.booleans())}
    if check(patch_history(history, writes), MODEL).validity is Validity.VALID:
        assert check(history, MODEL).validity is Validity.VALID
