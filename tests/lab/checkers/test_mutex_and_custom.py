"""The mutex model, users' models, and serializability without real time."""

from itertools import permutations
from random import Random

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.checkers import REFUSED, HistoryError, Mutex, Operation, Outcome, Validity, check
from raftkv.lab.checkers.linearizability.custom import CustomModel
from raftkv.lab.checkers.registry import report_text
from raftkv.lab.checkers.report import CheckOptions
from tests.lab.checkers.examples import STALE, WRITE_SKEW, sequential, transactions


def validity(text, model, **given):
    return report_text(text, "f", CheckOptions(**given), model).examined.verdict.validity.value


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("acquire:ok release:ok acquire:ok", "valid"),
        ("acquire:ok acquire:ok", "invalid"),
        ("release:ok", "invalid"),
        ("acquire:ok acquire:fail release:ok", "valid"),
        ("acquire:ok release:fail acquire:ok", "invalid"),
        ("acquire:ok release:info acquire:ok", "valid"),
        ("acquire:ok release:info acquire:ok acquire:ok", "invalid"),
        ("acquire:info acquire:ok release:ok release:ok", "valid"),
        ("acquire:fail", "unknown"),
    ],
)
def test_mutex_verdicts(steps, expected):
    pairs = (step.split(":") for step in steps.split())
    assert validity(sequential(*((f, None, kind, None) for f, kind in pairs)), "mutex") == expected


def test_independent_mutexes_are_checked_separately():
    steps = [("acquire", [key, None], "ok", [key, None]) for key in "aba"]
    assert validity(sequential(*steps[:2]), "mutex") == "valid"
    assert validity(sequential(*steps), "mutex") == "invalid"


def test_a_denied_acquire_recorded_as_ok_is_refused():
    with pytest.raises(HistoryError, match=r'f:2: .* has the type "fail"'):
        validity(sequential(("acquire", None, "ok", False)), "mutex")


def has_order(history):
    """Try every order of every subset that has all answered operations."""
    answered = {one for one in history if one.outcome is Outcome.OK}
    return any(
        answered <= set(order)
        and all(one.input[0] == ("acquire", "release")[at % 2] for at, one in enumerate(order))
        and not any(b in answered and b.returned < a.call for at, a in enumerate(order) for b in order[at:])
        for size in range(len(answered), len(history) + 1)
        for order in permutations(history, size)
    )


def test_mutex_agrees_with_brute_force():
    random, seen = Random(0), set()
    for _ in range(300):
        history = []
        for process in range(5):
            call, f = random.randrange(10), random.choice(Mutex.operations)
            outcome = Outcome.UNKNOWN if random.random() < 0.2 else Outcome.OK
            history.append(Operation(process, call, call + random.randrange(5), (f, None), None, outcome))
        is_valid = check(history, Mutex()).validity is Validity.VALID
        assert is_valid == has_order(history), history
        seen.add(is_valid)
    assert seen == {True, False}


class Stack:
    initial = ()

    def step(self, state, f, value, result):
        if f == "push":
            return (*state, value)
        if f == "empty":
            return state if result == (not state) else REFUSED
        return state[:-1] if state and result == state[-1] else REFUSED


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        ([("pop", None, "ok", 2)], "valid"),
        ([("pop", None, "ok", 1)], "invalid"),
        ([("pop", None, "info", None), ("pop", None, "ok", 1)], "valid"),
        ([("pop", None, "fail", None), ("pop", None, "ok", 1)], "invalid"),
        ([("empty", None, "ok", False)], "valid"),
        ([("empty", None, "ok", True)], "invalid"),
    ],
)
def test_custom_model_verdicts(last, expected):
    text = sequential(("push", 1, "ok", None), ("push", 2, "ok", None), *last)
    assert validity(text, "custom", custom=CustomModel(Stack(), "m")) == expected


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (lambda *_: [1], r"step returned \[1\]; a state must be immutable"),
        (lambda *_: 1 / 0, 'step failed on "pop": ZeroDivisionError'),
        (lambda *arguments: 1 if arguments[-1] else 2, "neither true nor false.* only with =="),
        (lambda *arguments: arguments[1].append(1), "no attribute 'append'[^;]*$"),  # not about the result
        (lambda *arguments: arguments[-1] + 1, r"`result is UNKNOWN` \(from raftkv\.lab\.checkers\)"),
        (lambda *arguments: arguments[-1] < 3, "its result is UNKNOWN: compare it only with =="),
        (lambda *arguments: arguments[-1].count(1), "its result is UNKNOWN: compare it only with =="),
        (lambda *arguments: arguments[-1], "returned UNKNOWN as the state"),
        (None, "a model needs"),
    ],
)
def test_a_broken_model_is_an_error_and_not_a_verdict(step, message):
    user = type("Broken", (), {"initial": 0, "step": step})()
    text = sequential(("pop", None, "info", None), ("pop", None, "ok", 1))
    with pytest.raises(ConfigError, match=message):
        validity(text, "custom", custom=CustomModel(user, "m"))


GARBAGE = ([["r", "g", [9]]],)


@pytest.mark.parametrize(
    ("history", "anomalies"),
    [
        (STALE, []),
        (WRITE_SKEW, ["G2-item"]),
        (STALE + WRITE_SKEW, ["G2-item"]),
        (STALE + GARBAGE, ["garbage-read"]),
    ],
)
def test_serializable_ignores_only_real_time(history, anomalies):
    text = transactions(*history)
    assert validity(text, "list-append") == "invalid"
    report = report_text(text, "f", CheckOptions(header={"consistency": "serializable"}), "list-append")
    assert [one.name for one in report.examined.verdict.anomalies] == anomalies
    assert report.examined.verdict.validity is (Validity.INVALID if anomalies else Validity.VALID)
    assert report.examined.facts["serializable"] is (not anomalies)
    assert report.examined.facts["strict_serializable"] is False
