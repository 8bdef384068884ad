"""What Jepsen's own runs leave behind: independent keys, ``history.txt``, JSON without a header."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.checkers import MODELS, HistoryError, Outcome, Validity, Verdict, parse_history
from raftkv.checkers.registry import Given

Told = tuple[str, str, Any]
"""Type, operation and value of an event."""


def in_edn(value: Any) -> str:
    return json.dumps(value).replace("null", "nil")


def as_json(*events: Told) -> str:
    return json.dumps([{"process": 0, "type": kind, "f": f, "value": value} for kind, f, value in events])


def as_edn(*events: Told) -> str:
    return "\n".join(f"{{:process 0 :type :{kind} :f :{f} :value {in_edn(v)}}}" for kind, f, v in events)


def as_text(*events: Told) -> str:
    return "\n".join(f"0\t:{kind}\t:{f}\t{in_edn(value)}" for kind, f, value in events)


def done(f: str, value: Any) -> tuple[Told, Told]:
    return ("invoke", f, value), ("ok", f, value)


def read(key: int, value: Any) -> tuple[Told, Told]:
    return ("invoke", "read", [key, None]), ("ok", "read", [key, value])


def verdict(model: str, text: str) -> Verdict:
    return MODELS[model](text, "f", Given()).verdict


@pytest.mark.parametrize("form", [as_json, as_edn, as_text])
def test_independent_registers_are_told_apart(form: Callable[..., str]) -> None:
    writes = (*done("write", [1, 3]), *done("cas", [1, [3, 4]]), *done("write", [2, 5]))
    assert verdict("cas-register", form(*writes)).validity is Validity.VALID
    assert verdict("cas-register", form(*writes, *read(1, 4))).validity is Validity.VALID
    assert verdict("cas-register", form(*writes, *read(1, 5))).validity is Validity.INVALID


def test_pairs_in_one_register_are_values() -> None:
    writes = (*done("write", [1, 3]), *done("write", [2, 5]))
    stale = as_edn(*writes, ("invoke", "read", None), ("ok", "read", [1, 3]))
    assert verdict("cas-register", stale).validity is Validity.INVALID


def test_a_value_without_its_key_is_refused_but_an_error_needs_none() -> None:
    with pytest.raises(HistoryError, match=r"f:3: no \[key value\], as others have it: 3"):
        verdict("cas-register", as_edn(*read(1, 0), *done("write", 3)))
    text = as_edn(*read(1, 0), ("invoke", "write", [1, 3]), ("info", "write", "timed out"))
    assert parse_history(text, "cas-register").operations[-1].outcome is Outcome.UNKNOWN


@pytest.mark.parametrize(("model", "right", "wrong"), [("set", [3], []), ("counter", 3, 8)])
def test_independent_sets_and_counters_are_checked_one_by_one(model: str, right: Any, wrong: Any) -> None:
    before = (*done("add", [1, 3]), *done("add", [2, 3]), *read(1, right))
    assert verdict(model, as_edn(*before, *read(2, right))).validity is Validity.VALID
    found = verdict(model, as_edn(*before, *read(2, wrong)))
    assert found.validity is Validity.INVALID
    assert [one.text[:7] for one in found.anomalies] == ["key 2: "]


def test_a_cas_that_failed_with_an_error_has_compared_nothing() -> None:
    text = as_text(*done("write", 3), ("invoke", "cas", [3, 4]), ("fail", "cas", [3, 4]))
    assert verdict("cas-register", text).validity is Validity.INVALID
    assert verdict("cas-register", text + "\t:no-leader").validity is Validity.VALID


def test_a_map_with_a_namespace_is_read() -> None:
    text = "{:process 0 :type :invoke :f :write :value 1 :error #:db{:id 1}}"
    assert len(parse_history(text, "cas-register").operations) == 1
