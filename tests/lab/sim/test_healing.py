"""Healing: which members are chosen, and that no earlier fault stops them afterwards."""

import pytest

from raftkv.errors import StorageError
from raftkv.lab.sim.healing import choose_core, heal
from raftkv.lab.sim.scenario import Heal, Scenario
from tests.lab.sim.stage import Stage


def test_member_with_an_unnoticed_disk_error_is_restarted(stage: Stage) -> None:
    """Regression (seed 210349): a failed background fsync stops the member only at its next write."""
    member = stage.member(2)
    before = member.running
    member.disk.fail_next("sync", StorageError("Input/output error"), "background")

    async def fail() -> None:
        file = await member.disk.create("data/background")
        with pytest.raises(StorageError):
            await file.sync()

    stage.loop.run_until_complete(fail())
    assert member.disk.has_failed and member.running is before
    heal(stage.world, list(stage.world.members.values()))
    assert member.running is not before and not member.disk.has_failed
    stage.wait_for(lambda: member.node)


def test_healthy_member_keeps_running(stage: Stage) -> None:
    before = [member.running for member in stage.world.members.values()]
    heal(stage.world, list(stage.world.members.values()))
    assert [member.running for member in stage.world.members.values()] == before


def test_member_still_reading_a_corrupt_disk_is_not_chosen(stage: Stage) -> None:
    """Regression (seed 402796): it was counted as running, and then rejected its disk."""
    member = stage.member(2)
    stage.world.crash(member, "all")
    member.rotten = True
    stage.world.start(member)
    assert member.running is not None and member.node is None
    assert [one.number for one in choose_core(stage.world, Scenario(), ())] == [1, 3]
    stage.wait_for(lambda: member.node)
    assert [one.number for one in choose_core(stage.world, Scenario(), ())] == [1, 2, 3]


def test_change_that_leaves_no_voters_does_not_hide_another_change(stage: Stage) -> None:
    """Regression (seed 601338): the last voter's removal was requested during a promotion."""
    scenario = Scenario(heal=Heal(1.0, ("n1",)))
    assert [one.number for one in choose_core(stage.world, scenario, [()])] == [1, 2]
    assert [one.number for one in choose_core(stage.world, scenario, [(), (3,)])] == [1, 2, 3]


@pytest.mark.parametrize(
    ("others", "cut"),
    [
        ("cut", {(1, 3), (2, 3), (3, 1), (3, 2)}),
        ("deaf", {(1, 3), (2, 3)}),
        ("mute", {(3, 1), (3, 2)}),
    ],
)
def test_unhealed_running_member_is_isolated_permanently(
    stage: Stage, others: str, cut: set[tuple[int, int]]
) -> None:
    """The end of an earlier cut does not reconnect it, and the others keep a stable leader."""
    stage.wait_for(stage.driver._leader)
    stage.play("cut n1>n3 n3>n1 n2>n3 n3>n2 for 2")
    heal(stage.world, [stage.member(1), stage.member(2)], others)
    stage.run(5)
    assert stage.member(3).running is not None
    links = {(one, other) for one in (1, 2, 3) for other in (1, 2, 3) if one != other}
    assert {link for link in links if stage.world.network.is_cut(link)} == cut
    terms = [stage.member(number).node.term for number in (1, 2)]  # type: ignore[union-attr]
    stage.run(5)
    assert [stage.member(number).node.term for number in (1, 2)] == terms  # type: ignore[union-attr]


def test_unhealed_member_is_stopped_by_default(stage: Stage) -> None:
    heal(stage.world, [stage.member(1), stage.member(2)])
    assert stage.member(3).running is None and not stage.world.network.is_cut((1, 3))
