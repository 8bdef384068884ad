"""Members with fault injection, built as by ``raftkv serve`` but running in one event loop."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from raftkv.lab.cluster.fault_client import FaultClient
from raftkv.lab.cluster.ports import free_ports
from raftkv.lab.faults.spec import FaultSpec, LinkFault
from raftkv.raft import Role
from raftkv.server.config import Config
from tests.server.in_loop import Running, start
from tests.waiting import until

TOKEN = "0123456789abcdef-of-the-tests"
SECONDS = 60.0
"""Timeout in seconds for every wait in these tests."""


def token_file(folder: Path, text: str = f"{TOKEN}\n", mode: int = 0o600) -> Path:
    path = folder / "token"
    path.write_text(text)
    path.chmod(mode)
    return path


def configs(folder: Path, size: int = 1, **changes: str) -> list[Config]:
    """Return the configurations of members n1, n2, ... with fault injection enabled."""
    ports = free_ports(2 * size)
    clients = [f"http://127.0.0.1:{port}" for port in ports[:size]]
    peers = [f"http://127.0.0.1:{port}" for port in ports[size:]]
    token = token_file(folder)
    cluster = ",".join(f"n{number}={url}" for number, url in enumerate(peers, 1))
    return [
        Config.from_flags(
            {
                "name": f"n{number}",
                "data_dir": str(folder / f"n{number}"),
                "listen_client_urls": client,
                "advertise_client_urls": client,
                "listen_peer_urls": peer,
                "initial_advertise_peer_urls": peer,
                "initial_cluster": cluster,
                "heartbeat_interval": "20",
                "election_timeout": "300",
                "chaos": "true",
                "chaos_token_file": str(token),
            }
            | changes
        )
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1)
    ]


class Member:
    """A running member, with its fault client and its log."""

    def __init__(self, started: Running, session: aiohttp.ClientSession) -> None:
        self.server = started.server
        self.task = started.task
        self.ready = started.ready
        self.name = self.server.config.name
        self.url = self.server.config.listen_client_urls[0]
        self.faults = FaultClient(session, self.url, TOKEN)
        self._lines = started.lines
        self._session = session

    @property
    def log(self) -> str:
        return self._lines.getvalue()

    async def put(self, size: int = 1) -> tuple[int, Any]:
        """Put a value, and return the status and the response body."""
        body = {"key": "a2V5", "value": "AAAA" * size}
        async with self._session.post(f"{self.url}/v3/kv/put", json=body) as reply:
            return reply.status, json.loads(await reply.read())

    async def ask(self, path: str, body: dict[str, int]) -> Any:
        """Send a request that must succeed, and return the response body."""
        async with self._session.post(f"{self.url}{path}", json=body) as reply:
            assert reply.status == 200, await reply.text()
            return json.loads(await reply.read())

    async def can_write(self) -> bool:
        return (await self.put())[0] == 200

    async def stop(self) -> None:
        self.server.stop()
        await asyncio.wait({self.task})


@asynccontextmanager
async def running(settings: list[Config]) -> AsyncIterator[list[Member]]:
    """Run members until all are ready, and stop them after the block."""
    async with AsyncExitStack() as stack:
        session = await stack.enter_async_context(aiohttp.ClientSession())
        members = []
        for config in settings:
            started = await start(config)
            members.append(Member(started, session))
            stack.push_async_callback(members[-1].stop)
            await started.serving()
        for member in members:
            await member.ready()
        await until(members[0].can_write)
        yield members


def leader_of(members: list[Member]) -> Member | None:
    """Return the leader with the highest term, or None."""
    leaders = [one for one in members if one.server.node.status().role is Role.LEADER]
    return max(leaders, key=lambda one: one.server.node.status().term, default=None)


async def set_links(members: list[Member], links: list[LinkFault]) -> None:
    """Set link faults at both ends of each link."""
    for member in members:
        own = tuple(link for link in links if member.name in (link.source, link.target))
        if own:
            await member.faults.order(FaultSpec(links=own))
