"""A short run of random crashes and partitions with frequent snapshots; see ``snapshot_chaos``."""

import pytest

from tests.server.node.snapshots.snapshot_chaos import Chaos

pytestmark = pytest.mark.slow


async def test_no_acknowledged_write_is_lost_under_crashes_and_partitions() -> None:
    chaos = Chaos(seed=7)
    await chaos.play(seconds=3)
    assert chaos.acknowledged
    assert chaos.reported["SnapshotTaken"] > 0
