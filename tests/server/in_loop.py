"""Starts a whole member, as ``raftkv serve`` builds it, in the test's event loop."""

import asyncio
import io

from raftkv.lab.member import build
from raftkv.server.config import Config
from raftkv.server.main import EventLog, Server
from tests.waiting import until


class Running:
    """A server, the task that runs it, and its log."""

    def __init__(self, server: Server, lines: io.StringIO) -> None:
        self.server = server
        self.lines = lines
        self.task = asyncio.create_task(server.run())

    async def serving(self) -> None:
        """Wait until the server accepts clients, or has exited."""
        await until(lambda: self.task.done() or "started as" in self.lines.getvalue())

    async def ready(self) -> None:
        """Wait until the server has logged the last line of its start, or has exited. It needs a majority."""
        await until(lambda: self.task.done() or "ready to serve client requests" in self.lines.getvalue())

    async def stop(self) -> None:
        """Stop the server, and raise its error if it has failed."""
        self.server.stop()
        await self.task


async def start(config: Config) -> Running:
    """Build a server and start it, without waiting until it serves clients."""
    lines = io.StringIO()
    return Running(await build(config, EventLog(config, lines)), lines)
