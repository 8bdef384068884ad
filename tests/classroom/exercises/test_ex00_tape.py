"""Exercise 0: its trace comes from a real run, and its answers match what can happen next."""

from itertools import permutations
from pathlib import Path

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.classroom.exercises.ex00_tape import QUESTIONS, TRACE
from raftkv.classroom.verdict import check_source
from raftkv.cli.main import main
from raftkv.lab.rafttest.script import Interpreter
from raftkv.raft import EntryKind

RUN = (lessons()[0].folder / "run.txt").read_text(encoding="utf-8")


def recorded() -> tuple[Interpreter, list[str]]:
    """Run the script, and return the cluster and the trace."""
    story, tape = Interpreter(), list[str]()
    for command in RUN.strip().splitlines():
        tape += [command[2:]] if command.startswith("#") else story.run_or_refuse(command)
    return story, [line.removesuffix(", for the leader") for line in tape]


def answer(name: str) -> set[str]:
    return next(set(question.answer.split()) for question in QUESTIONS if question.claim.name == name)


def test_the_trace_matches_a_real_run() -> None:
    assert recorded()[1] == list(TRACE)


def test_the_answers_about_leaders_match_the_run() -> None:
    leaders = recorded()[0].group.observer.ledger.leaders
    assert {f"n{leaders[4]}"} == answer("led_term_4")
    assert 3 not in leaders and answer("led_term_3") == {"nobody"}


def test_the_answers_about_the_future_match_all_possible_elections() -> None:
    winners, futures = set[str](), list[set[str]]()
    for candidate, absent in permutations((1, 2, 3), 2):
        story = recorded()[0]
        story.run(f"crash n{absent}")
        story.run(f"crash n{candidate}")  # an old leader has to win again
        for command in (f"restart n{candidate}", *[f"stand n{candidate}", "stabilize"] * 3):
            story.run(command)
        if story.group.leaders() == [candidate]:
            applied = story.group.members[candidate].applied
            winners.add(f"n{candidate}")
            futures.append({entry.data.decode() for entry in applied if entry.kind == EntryKind.COMMAND})
    assert winners == answer("can_lead_next")
    assert set.intersection(*futures) == answer("committed")
    assert set("abcd") - set.intersection(*futures) == answer("may_vanish")


def test_every_possible_answer_has_a_trace_line() -> None:
    for question in QUESTIONS:
        assert set(question.answer.split()) <= question.look.keys()
        assert all(1 <= line <= len(TRACE) for line, _ in question.look.values())
        assert lessons()[0].exercise.claims.count(question.claim) == 1


def test_a_wrong_answer_is_pointed_to_a_trace_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["learn", "start", "0"]) == 0
    file = tmp_path / "ex00_tape.py"
    file.write_text(file.read_text(encoding="utf-8").replace("led_term_3 = ...", 'led_term_3 = "n3"'))
    for action in ("check", "step", "show"):
        main(["learn", action, "0"])
    output = capsys.readouterr().out
    assert output.count("Line 22 of the trace") == 2
    assert "Line 22 of the trace" in file.with_suffix(".html").read_text(encoding="utf-8")


def verdict(name: str, typed: object) -> dict[str, object]:
    return check_source(0, f"{lessons()[0].solution.read_text(encoding='utf-8')}{name} = {typed!r}\n")


@pytest.mark.parametrize(
    ("name", "spellings"),
    [
        ("led_term_3", ["Nobody", "no one.", "No-one", "none", "There was no leader in term 3", None]),
        ("led_term_4", ["N2", " n2\n", "server 2", "node n2", "n 2", "2", "\uff4e\uff12", ["n2"]]),
        ("committed", ["A and C", "c, a", "a,c", "ac", "a & c", "entries a + c", {"a", "c"}]),
        ("can_lead_next", ["n3 or n2", "n2/n3", "N2N3", "both n2 and n3", "servers 2 and 3", ("n3", "n2")]),
        ("can_lead_next", ["either N2 or n3", "n2 as well as n3 could win the election"]),
    ],
)
def test_an_answer_is_read_as_people_type_it(name: str, spellings: list[object]) -> None:
    assert [typed for typed in spellings if not verdict(name, typed)["right"]] == []


@pytest.mark.parametrize(
    ("name", "spellings"),
    [
        ("led_term_3", ["", "the", "nobody or n3", "not nobody", []]),
        ("led_term_4", ["not n2", "n22", "n1 or n2", "4", "none", None]),
        ("committed", ["abc", "a", "all", "all but a and c"]),
    ],
)
def test_a_wrong_answer_stays_wrong_in_any_spelling(name: str, spellings: list[object]) -> None:
    assert [typed for typed in spellings if verdict(name, typed)["right"]] == []
