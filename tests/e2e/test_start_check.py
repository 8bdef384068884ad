"""``--experimental-initial-corrupt-check``: who holds something else than the others does not serve."""

import asyncio
import io
from pathlib import Path

import pytest

from raftkv.errors import DataDiffers
from raftkv.server.main import EventLog, build
from tests.lab.faults.running import configs, running
from tests.server.node.tasks.test_corruption import corrupt


async def test_a_member_whose_data_went_wrong_does_not_serve(tmp_path: Path) -> None:
    settings = configs(tmp_path, 3, experimental_initial_corrupt_check="true")
    async with running(settings) as members:
        await members[0].put()
        await members[2].stop()
        lines = io.StringIO()
        server = await build(settings[2], EventLog(settings[2], lines))
        corrupt(server.node)
        async with asyncio.timeout(60):
            with pytest.raises(DataDiffers):
                await server.run()
        assert "started as" not in lines.getvalue()
        assert await members[0].can_write()
