"""With the option ``tiny-slices``, reads run while a command is partly applied."""

from dataclasses import replace

from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import Heal, Operation, Scenario
from raftkv.server.state.mvcc.store import Store

KEYS = ("k1", "k2", "k3")
STEP = 0.0005
"""Seconds between two reads; shorter than a slice."""


def scenario():
    """Delete each key while other clients read it repeatedly."""
    operations = []
    for number, key in enumerate(KEYS):
        at = 3.0 + number
        operations += [
            Operation(at, "c1", "n1", ("put", key, "a")),
            Operation(at + 0.5, "c1", "n1", ("delete", key)),
        ]
        operations += [Operation(at + 0.5 + n * STEP, f"c{n + 2}", "n1", ("get", key)) for n in range(40)]
    return Scenario(seed=1, operations=tuple(operations), heal=Heal(7.0, ("n1", "n2", "n3")))


def test_tiny_slices_let_reads_run_in_the_middle_of_a_command(monkeypatch):
    staged_reads, store_range = [], Store.range

    def counting(store, request):
        staged_reads.append(store.table.attachments.staged is not None)
        return store_range(store, request)

    monkeypatch.setattr(Store, "range", counting)
    result = run_scenario(replace(scenario(), options={"tiny-slices": "true"}))
    assert result.passed, result.detail
    assert any(staged_reads)
