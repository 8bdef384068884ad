"""A rule that is not asked about a step has nothing to say about it: the aspects leave nothing unseen."""

from random import Random

import pytest

from raftkv.errors import RaftKvError
from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import RULES, Observer, RuleViolated, Violation
from raftkv.lab.invariants.triggers import ALL, triggers_of
from raftkv.lab.rafttest.cluster import CoreMaker
from raftkv.lab.rafttest.schedules import Schedule, play, random_choices
from raftkv.raft.core import Raft
from tests.raft.mutants import CATALOGUE, FURTHER


class Unseen(Exception):
    """A rule had something to say about a step that does not concern it."""


class AsksAll(Observer):
    """Asks every rule, and fails when one complains of a step that does not concern it."""

    skipped = 0

    def observe(self, step: Step) -> None:
        self.ledger.record(step)
        triggers = triggers_of(step, self.ledger.members[step.node_id], self.ledger)
        broken = [(rule, detail) for rule in self.rules if (detail := rule.check(step, self.ledger))]
        unseen = [rule.name for rule, _ in broken if not rule.concerns & triggers]
        if unseen:
            raise Unseen(f"{unseen} would not have been asked about {step}")
        if broken:
            rule, detail = broken[0]
            raise RuleViolated(Violation(rule, step.node_id, detail))
        AsksAll.skipped += sum(not rule.concerns & triggers for rule in self.rules)


def play_some(make: CoreMaker, seeds: range) -> None:
    for seed in seeds:
        schedule = Schedule(3, slow_disks=seed % 2 == 0, seed=seed, make=make, observer=AsksAll)
        try:
            play(schedule, random_choices(Random(seed), 200))
        except (AssertionError, RaftKvError):
            continue  # what a bug of the core may well lead to


def test_the_reference_core_breaks_no_rule_that_is_not_asked() -> None:
    before = AsksAll.skipped
    play_some(Raft, range(20))
    assert AsksAll.skipped > before, "nothing was left out, so nothing was shown"


@pytest.mark.parametrize("mutant", [*CATALOGUE.values(), *FURTHER.values()], ids=lambda core: core.__name__)
def test_no_bug_breaks_a_rule_that_is_not_asked(mutant: type[Raft]) -> None:
    play_some(mutant, range(4))


def test_every_rule_concerns_something() -> None:
    assert all(0 < rule.concerns <= ALL for rule in RULES)
