"""The chapters state each rule that an exercise on Raft enforces. ``stated.txt`` says where."""

import re
from pathlib import Path

from raftkv.classroom.claims import CONTRACT
from raftkv.classroom.exercise import lessons
from raftkv.lab.invariants.rules import RULES
from tests.classroom.chapters import BY_ADDRESS

NOT_ON_RAFT = (10, 13)
"""The exercises on watches and on testing."""


def ties():
    """Return the names of the checks whose rules a screen states, by its address. "-" is no screen."""
    text = re.sub("#.*", "", Path(__file__).with_name("stated.txt").read_text(encoding="utf-8"))
    return {address: set(names.split()) for address, names in re.findall(r"\[(.+)\]([^[]*)", text)}


def rules_of(number):
    """Return the names of an exercise's own checks. A twist is not Raft, and its task explains it."""
    exercise = lessons()[number].exercise
    return {one.name for one in exercise.claims if one.section != CONTRACT} - exercise.twists.keys()


def test_each_rule_of_an_exercise_is_tied_to_a_screen():
    enforced = {name for number in lessons() if number not in NOT_ON_RAFT for name in rules_of(number)}
    enforced |= {rule.name for rule in RULES}
    stated = set().union(*ties().values())
    assert sorted(enforced - stated) == [], "state these in a chapter, and add them to stated.txt"
    assert sorted(stated - enforced) == []


def test_each_address_is_a_screen():
    assert ties().keys() - BY_ADDRESS.keys() == {"-"}


def test_an_exercise_links_back_to_screens_that_state_its_rules():
    for number in lessons().keys() - {*NOT_ON_RAFT, 14}:
        addresses = [address for address, screen in BY_ADDRESS.items() if number in screen.exercises]
        assert addresses and all(rules_of(number) & ties()[address] for address in addresses), number
