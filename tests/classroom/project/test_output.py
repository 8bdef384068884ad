"""Whatever a node prints, it gets a verdict of its own, and the results are written."""

import json
from itertools import product
from random import Random

import pytest

from raftkv.classroom.project import grade, starter
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import FIELDS
from tests.classroom.project import figure2_node, garbled_node
from tests.classroom.project.command import learn_project

pytestmark = pytest.mark.slow

VALUES = [
    *(r'"\ud800"', r'"\u0000\u001b[2J"', '""', '"7"', f'"{"x" * 5000}"', "null", "true"),
    *("-1", "0.5", "1e999", "9" * 40, "[]", r'[["\udfff"]]', r'{"\ud800": {}}', "[" * 400 + "]" * 400),
]

PLACES = [
    *((kind, f"body.{name}") for kind, names in FIELDS.items() for name in (*names, "type", "extra")),
    *((kind, "body.in_reply_to" if kind.endswith("_res") else "body.msg_id") for kind in FIELDS),
    *(("append_entries", f"body.entries.{name}") for name in ("term", "op.key", "op.value")),
    *product(("read_ok", "write_ok", "error"), ("body.value", "body.code", "body.text", "body.type")),
    *product(("init_ok", "read_ok", "request_vote"), ("src", "dest", "body")),
]


def garblings(count):
    """Return random fields with random values, from the first message or from a later one on."""
    random = Random(0)
    places = random.sample(PLACES, len(PLACES)) * 2
    return [(*place, random.choice(VALUES), random.choice("003")) for place in places[:count]]


@pytest.mark.parametrize(
    "garbling",
    [
        ("read_ok", "body.value", VALUES[0], "0"),
        *garblings(2),
        *(pytest.param(one, marks=pytest.mark.long) for one in garblings(len(PLACES))[2:]),
    ],
    ids=lambda one: " ".join(one)[:50],
)
def test_whatever_a_node_prints_it_gets_a_verdict(garbling, tmp_path, capsys):
    node = garbled_node, *garbling
    _, output, found = learn_project(tmp_path, capsys, node, "--stage", "2,7", "--timeout", "3s")
    assert [one["stage"] for one in found["stages"]] == [2, 7]
    for stage in found["stages"]:
        assert stage["status"] in ("passed", "failed") or "too busy" in stage["observed"], output
    assert "\x1b" not in output and (tmp_path / "out" / "junit.xml").exists()


def test_an_exception_of_the_grader_costs_only_its_stage(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(grade, "play_all", lambda *arguments: 1 / 0)
    code, output, found = learn_project(tmp_path, capsys, (figure2_node,), "--stage", "1,7")
    assert (code, [one["status"] for one in found["stages"]]) == (1, ["passed", "error"])
    assert "a bug in the grader" in output
    assert "ZeroDivisionError" in (tmp_path / "out" / "stage-7" / grade.TRACEBACK).read_text()


@pytest.mark.parametrize(
    ("node", "stage", "words"),
    [
        ((garbled_node, "init_ok", "body", "oops", "0"), 1, "log to stderr"),
        ((garbled_node, "write_ok", "body.in_reply_to", "null", "0"), 1, '"in_reply_to"'),
        ((garbled_node, "append_entries", "body.entries.term", json.dumps("1"), "0"), 7, "wrong type"),
        ((figure2_node, "one-msg-id"), 7, 'a new "msg_id"'),
        ((figure2_node, "opaque-entries"), 7, "keys and values"),
        ((figure2_node, "pre-vote-flag"), 7, "PreVote"),
    ],
)
def test_a_node_that_breaks_the_form_of_the_messages_is_told_how(node, stage, words, tmp_path, capsys):
    code, output, found = learn_project(tmp_path, capsys, node, "--stage", str(stage), "--timeout", "10s")
    assert code == 1 and words in found["stages"][0]["observed"], output


def test_a_node_that_does_not_flush_is_told_so(tmp_path, capsys):
    (tmp_path / "node.py").write_text(starter("python").replace("flush=True", "flush=False"))
    _, output, _ = learn_project(tmp_path, capsys, (tmp_path / "node.py",), "--stage", "1", "--timeout", "1s")
    assert "flush stdout" in " ".join(output.split())
