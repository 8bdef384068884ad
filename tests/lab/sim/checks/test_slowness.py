"""The checks in a slow but healthy cluster: each script passes, and fails with its bug."""

import pytest

from raftkv.lab.mutants.catalogue import BY_ID
from raftkv.lab.mutants.mutant import bug, edit, installed
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import parse_scenario
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.tasks.lessor import Lessor
from tests.lab.sim.checks.scenarios import script

pytestmark = pytest.mark.slow

SLOW = ("option election-timeout 3000", "network 250ms..290ms")


def mutant(*change):
    return bug("X1", "", (), edit(*change))


CASES = {
    "read that times out": (
        script(*SLOW, "at 18 c2 via n2 get k1", "at 18 c5 via n3 get k1", end=31),
        BY_ID["R10"],
        "liveness of requests",
    ),
    "late index for a later read": (
        script(*SLOW, "at 9 c2 via n2 get k1", "at 9.2 c5 via n2 get k1", end=12),
        BY_ID["R11"],
        "read round",
    ),
    "stretched lease": (
        script(*SLOW, "workload api", "at 6 c2 via n1 grant ID=1 TTL=12", end=21),
        BY_ID["Z7"],
        "lease overdue",
    ),
    "read that a change of voters releases": (
        script(
            "seed 12",
            "workload api",
            "option election-timeout 3000",
            "option lease-reads true",
            "disk 135ms..270ms",
            "at 5 remove n3",
            "at 4 c2 via n1 ttl",
            end=6.9,
        ),
        mutant(ReadBarrier, "advance", "self.release(self._applied_index)", "pass"),
        "missed wake-up",
    ),
    "checkpoint that is applied after an election": (
        script(
            "workload api",
            "option election-timeout 3000",
            "option checkpoint-seconds 1",
            "at 4 transfer n1",
            "at 5 c1 via n1 grant ID=1 TTL=20",
            "at 7 hold *>n1 append-reply for 2.5",
            "at 9.4 kill n1",
            end=20,
        ),
        mutant(Lessor, "_deadline", "+ self._grace", "+ self._grace - 0.1"),
        "lease expiry",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_only_the_bug_fails(name):
    text, planted, check = CASES[name]
    correct = run_scenario(parse_scenario(text), safety_only=True)
    assert correct.passed, correct.detail
    with installed(planted):
        broken = run_scenario(parse_scenario(text), safety_only=True)
    assert broken.check == check, broken.detail
