"""A short run of ``python -m tests.tools.killing``."""

import sys
from types import SimpleNamespace

import pytest

from raftkv.lab.chaos.record import RunVerdict
from raftkv.lab.checkers import Validity
from tests.tools import killing
from tests.tools.killing import SNAPSHOT_COUNT, run

pytestmark = pytest.mark.slow


@pytest.mark.long
@pytest.mark.e2e
async def test_kills_during_snapshots_and_recovery_lose_nothing(tmp_path):
    record, missed = await run(tmp_path / "run", rounds=1, seed=7)
    assert record.error == ""
    assert any(one.model == "mvcc-kv" and one.operations > 3 * SNAPSHOT_COUNT for one in record.findings)
    assert record.figures["seconds"] >= record.faults[-1].ended, "the verdict ignores a part of the run"
    assert not {"kill-writing", "kill-receiving"} & set(missed)
    assert [one.verdict.reason for one in record.findings if one.verdict.validity is not Validity.VALID] == []


@pytest.mark.parametrize("verdict", RunVerdict)
def test_only_a_run_that_passed_exits_with_0(verdict, monkeypatch):
    async def finished(*_, **__):
        return SimpleNamespace(verdict=verdict, faults=[], reasons=[], error=""), []

    monkeypatch.setattr(killing, "run", finished)
    monkeypatch.setattr(sys, "argv", ["killing", "--out", "run"])
    assert (killing.main() == 0) == (verdict is RunVerdict.PASSED)
