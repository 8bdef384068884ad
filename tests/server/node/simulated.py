"""The loopback cluster on simulated disks, one per member for its WAL and its snapshots."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any

from raftkv.lab.sim.world.disk import DiskCrashed, SimDisk
from raftkv.lab.sim.world.loop import SimLoop
from raftkv.server.storage.disk import Disk
from tests.server.node.loopback import LoopbackCluster


def on_virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run a test in an event loop whose clock jumps to the next timer."""

    @wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        loop = SimLoop()
        asyncio.set_event_loop(loop)
        try:
            loop.run_until_complete(test(*args, **kwargs))
        finally:
            asyncio.set_event_loop(None)
            loop.close()

    return run


class SimulatedCluster(LoopbackCluster):
    """Members whose disks can be crashed, filled and corrupted."""

    segment_bytes = 1 << 16

    def __init__(self, size: int = 3, **settings: int) -> None:
        super().__init__(Path("data"), size, **settings)
        self.disks = {member: SimDisk(seed=member) for member in self.ids}

    def open_disk(self, member: int) -> Disk:
        return self.disks[member]

    async def crash(self, member: int) -> None:
        """Stop a member whose disk has crashed, so that nothing it still does takes effect."""
        running = self.running.pop(member)
        with suppress(DiskCrashed):
            await running.end()
        running.reason()  # mark the exception as retrieved

    def used(self, member: int) -> int:
        """Return the bytes used on a member's disk."""
        return sum(len(inode.live) for inode in self.disks[member].names.values())
