"""The evidence of an anomaly cites its first occurrence, and shows the elements that it speaks of."""

import json

import pytest

from raftkv.lab.checkers import Operation, check_list_append, check_set
from raftkv.lab.checkers.registry import NOTHING, report_text
from tests.lab.checkers.lists import txns


@pytest.mark.parametrize(
    ("reads", "name", "first"),
    [
        ([(), (), ()], "lost", 0),
        ([(7, 8), (), (), (7, 8)], "stale", 1),
        ([(), (7, 8), (), ()], "lost", 2),  # "no later read saw it" is true only from there on
        ([(7,), ()], "lost", 0),  # the element that was added later is missed first
    ],
)
def test_a_set_cites_the_first_miss(reads, name, first):
    adds = [Operation(0, 0, 1, ("add", 7)), Operation(0, 2, 3, ("add", 8))]
    done = [Operation(1, 2 * at, 2 * at + 1, ("read",), seen) for at, seen in enumerate(reads, 2)]
    [found] = check_set([*adds, *done]).anomalies
    assert (found.name, found.operations[0]) == (name, done[first])


def test_of_several_keys_the_earliest_violation_is_cited():
    lines = [("add", "a", 1), ("add", "b", 1), ("read", "b", []), ("read", "a", [])]
    events = [
        {"process": 1, "type": kind, "f": f, "key": key, "value": value}
        for f, key, value in lines
        for kind in ("invoke", "ok")
    ]
    report = report_text("\n".join(map(json.dumps, events)), "history", NOTHING, "set")
    assert report.examined.verdict.anomalies[0].text.startswith("key b:")


TAIL = ",".join(map(str, range(10, 22)))
APPEND_TAIL = "0 2-3 " + " ".join(f"x+{element}" for element in range(10, 22))


@pytest.mark.parametrize(
    ("lines", "name", "start"),
    [
        (["0 0-1 x+7", f"1 4-5 x=7,7,{TAIL}"], "duplicate-elements", "[7 7 10 ... 14"),
        (["0 0-1 x+7", "2 0-1 x+3", "2 4-5 x=3", f"1 4-5 x=7,{TAIL}"], "incompatible-order", "[7 10 ... 14"),
        ([f"1 4-5 x=7,{TAIL}"], "garbage-read", "[7 10 ... 14"),
        (["0 0-! x+7", f"1 4-5 x=7,{TAIL}"], "G1a", "[7 10 ... 14"),
        ([f"1 4-5 x=7,{TAIL} x+7"], "future-read", "[7 10 ... 14"),
        (["0 0-1 x+7", f"1 4-5 x={TAIL} x=7,{TAIL}"], "internal", "[7 10 11 ... 14"),
        (["2 4-5 x+7", f"1 6-7 x=7,{TAIL}"], "G0-realtime", "[7 10 11 ... 14"),
    ],
)
def test_a_long_list_shows_the_cited_elements(lines, name, start):
    [found] = (one for one in check_list_append(txns(APPEND_TAIL, *lines)).anomalies if one.name == name)
    assert f"read x {start}" in found.text
    assert "[... 14" not in found.text
