"""A raw server in the place of a peer."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftkv.server.peer.handshake import UPGRADE, Hello
from tests.server.peer.members import CLUSTER, INTRODUCTION, TIMEOUT_SECONDS

NOWHERE = "http://127.0.0.1:1"


class RawPeer:
    """A raw peer port that responds to a handshake with ``answer``, and then reads only if ``reads``."""

    def __init__(self, answer: bytes, *, reads: bool) -> None:
        self.answer = answer
        self.reads = reads
        self.url = ""
        self.taken = bytearray()
        self.grew = asyncio.Event()
        self.writers: list[asyncio.StreamWriter] = []
        self.connections = 0
        self.answered = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        self.connections += 1
        await reader.readuntil(b"\r\n\r\n")
        writer.write(self.answer)
        self.answered += 1
        while self.reads and (piece := await reader.read(65536)):
            self.taken += piece
            self.grew.set()

    async def until_taken(self, wanted: bytes, times: int = 1) -> None:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while self.taken.count(wanted) < times:
                self.grew.clear()
                await self.grew.wait()


@asynccontextmanager
async def raw_peer(member_id: int, *, reads: bool, answer: bytes | None = None) -> AsyncIterator[RawPeer]:
    hello = Hello(CLUSTER, member_id, 1, introduction=INTRODUCTION)
    headers = "".join(f"{name}: {value}\r\n" for name, value in (hello.headers() | UPGRADE).items())
    taking = f"HTTP/1.1 101 Switching Protocols\r\n{headers}\r\n".encode()
    peer = RawPeer(taking if answer is None else answer, reads=reads)
    server = await asyncio.start_server(peer.serve, "127.0.0.1", 0)
    peer.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        yield peer
    finally:
        server.close()
        for writer in peer.writers:
            writer.transport.abort()
        await server.wait_closed()
