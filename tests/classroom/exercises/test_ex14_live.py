"""Exercise 14 in real processes: how the result of a (mocked) chaos run becomes a failure report."""

import shutil
from pathlib import Path
from types import ModuleType

import pytest

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.exercise import Effort
from raftkv.classroom.exercises.ex14_cluster import LINEARIZABLE, live
from raftkv.lab.chaos.checks.verdict import violation
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import ClientOperation, Record, RunVerdict

DONE = ClientOperation(0.0, 1.0, 0, "n1", "register", "write 1", "ok")
LOST = DONE._replace(outcome="unknown")


def check(monkeypatch: pytest.MonkeyPatch, record: Record) -> tuple[RunOptions, Card | None]:
    runs: list[RunOptions] = []

    async def carry_out(order: RunOptions, tell: object) -> Record:
        runs.append(order)
        return record

    monkeypatch.setattr(live, "execute", carry_out)
    card = live.check_live(
        Answer(Path("/home/ex14_cluster.py"), ModuleType("answer")), Effort(7), LINEARIZABLE
    )
    return runs[0], card


def test_a_clean_run_with_enough_operations_passes_and_is_deleted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    order, card = check(
        monkeypatch, Record({}, operations=[DONE] * live.MIN_OPERATIONS, verdict=RunVerdict.INCONCLUSIVE)
    )
    assert card is None
    assert (order.core, order.seed) == ("/home/ex14_cluster.py:MyRaft", 7)
    assert order.skips_simulator and "--skips-simulator" not in order.command()
    assert not order.out.parent.exists()


@pytest.mark.parametrize(
    ("record", "detail"),
    [
        (Record({}, operations=[DONE, LOST], verdict=RunVerdict.INCONCLUSIVE), "only 1 operations succeeded"),
        (Record({}, error="n3 ended while it started"), "n3 ended while it started"),
        (
            Record(
                {},
                operations=[DONE] * live.MIN_OPERATIONS,
                findings=[violation("register", "order", "no order gives these answers")],
                verdict=RunVerdict.FAILED,
            ),
            "register: no order gives these answers",
        ),
    ],
)
def test_any_other_run_fails_and_points_to_its_report(
    record: Record, detail: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    order, card = check(monkeypatch, record)
    shutil.rmtree(order.out.parent)
    assert card is not None
    assert card.claim == LINEARIZABLE and card.detail.startswith(detail)
    assert card.place == "ex14_cluster.py" and str(order.out) in card.origin
