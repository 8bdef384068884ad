"""Scenarios for the tests of availability."""

import pytest

from raftkv.lab.mutants.mutant import Patch
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import parse_scenario

ISOLATE_N3 = "cut n3>n1 n3>n2 n1>n3 n2>n3"


@pytest.fixture(autouse=True)
def without_step_checks(monkeypatch):
    """The step checks would find several of these bugs first. They still keep their records."""
    monkeypatch.setattr("raftkv.lab.sim.checks.steps.base.StepCheck.fail", lambda *_, **__: None)


def run(lines, apply=None):
    """Run the fault phase of a script in which n1 leads from 1.5 s on."""
    head = "# raftkv scenario 1\noption election-timeout 500\nat 1 transfer n1\n"
    patch = Patch()
    try:
        if apply is not None:
            apply(patch)
        return run_scenario(parse_scenario(head + lines.replace("; ", "\n")), safety_only=True)
    finally:
        patch.restore()


def setting(owner, name, value):
    return lambda patch: patch.set(owner, name, value)
