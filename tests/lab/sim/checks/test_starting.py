"""The simulator finds a member that serves from its stale state after a start, or refuses without cause."""

import pytest

from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import parse_scenario
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.sim.search.patterns.overlays import COLD_START_CLIENT, ENABLING_AUTH
from raftkv.schema.maintenance import SnapshotRequest
from raftkv.server.api import gate
from raftkv.server.node.catch_up import CatchUp
from tests.lab.sim.checks.scenarios import script

READ = "range key=a serializable=true"
WATCH = "watch key=a start_revision=1"


def cold_start(request, *, users=True, killed_at=2.5):
    """Return a scenario in which n3 starts alone after a power cut, and gets a request without a login."""
    writes = ["put key=b", "put key=a value=secret", *(ENABLING_AUTH if users else ())]
    return parse_scenario(
        script(
            "workload api",
            "option election-timeout 500",
            "at 1 c1 via n1 put key=a",
            *(f"at 2 c1 via n1 {write} as=root" for write in writes),
            f"at {killed_at} kill n3",
            *(f"at 2.5 kill {name}" for name in ("n1", "n2")),
            "at 3 start n3",
            f"at 3.2 c2 via n3 {request}",
            end=6,
        )
    )


FORGETS_USERS = (CatchUp, "may_have_users", False)

BUGS = {
    "read after auth enable": (cold_start(READ), FORGETS_USERS, "granted access"),
    "watch after auth enable": (cold_start(WATCH), FORGETS_USERS, "granted access"),
    "watch at a member that missed all users": (
        cold_start(WATCH, killed_at=1.8),
        (CatchUp, "peer_may_know_of_users", lambda _: None),
        "granted access",
    ),
    "backup": (
        cold_start("backup", users=False),
        (gate, "OPEN_WITHOUT_USERS", gate.OPEN_WITHOUT_USERS | {SnapshotRequest}),
        "gave a backup",
    ),
    "refusal without users": (cold_start(READ, users=False), (CatchUp, "may_have_users", True), "no users"),
}


@pytest.mark.parametrize(("scenario", "bug", "detail"), BUGS.values(), ids=BUGS)
def test_a_bug_of_the_gate_is_found(scenario, bug, detail, monkeypatch):
    result = run_scenario(scenario)
    assert result.passed, result.detail
    monkeypatch.setattr(*bug)
    assert detail in run_scenario(scenario).detail


def test_generated_runs_enable_authentication_before_a_cold_start():
    scenarios = (generate_scenario(seed, PROFILES["default"]) for seed in range(100))
    assert any(
        (operation.client, operation.words[0]) == (COLD_START_CLIENT, "auth-enable")
        for scenario in scenarios
        for operation in scenario.operations
    )
