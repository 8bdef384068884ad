"""A fixture that runs a test on both the real and the simulated disk."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftkv.lab.sim.world.disk import SimDisk
from raftkv.server.storage.disk import Disk, FileDisk


@pytest.fixture(params=["file", "simulated"])
async def disk(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Disk]:
    """A disk that is closed after the test. Relative paths are in an empty directory."""
    monkeypatch.chdir(tmp_path)
    disk: Disk = FileDisk() if request.param == "file" else SimDisk()
    yield disk
    await disk.close()
