"""A raw client of the peer port."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

from raftkv.raft.messages import Message
from raftkv.server.peer.codec import encode_message
from raftkv.server.peer.frames import frame_header
from raftkv.server.peer.handshake import STREAM_PATH, UPGRADE, Hello
from tests.server.peer.members import CLUSTER, INTRODUCTION, TIMEOUT_SECONDS, Member, heartbeat, running

HELLO = Hello(CLUSTER, source=2, target=1, introduction=INTRODUCTION)

TAKEN = b"HTTP/1.1 101 "


def request(hello: Hello = HELLO, method: str = "POST", path: str = STREAM_PATH, **more: str) -> bytes:
    headers = {"Host": "peer", **hello.headers(), **UPGRADE, **more}
    lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join([*lines, "", ""]).encode()


def frames(*messages: Message) -> bytes:
    encoded = [encode_message(message) for message in messages]
    return b"".join(frame_header(len(payload)) + payload for payload in encoded)


class RawClient:
    """A raw connection to a member's peer port."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def send(self, *pieces: bytes) -> None:
        for piece in pieces:
            self.writer.write(piece)
            await self.writer.drain()

    async def response_head(self) -> bytes:
        return await self.read_until(b"\r\n\r\n")

    async def begin(self, hello: Hello = HELLO) -> None:
        """Open a stream and wait until the member accepts it; no frame may be sent earlier."""
        await self.send(request(hello))
        assert (await self.response_head()).startswith(TAKEN)

    async def read_until(self, text: bytes) -> bytes:
        """Read up to and including ``text``."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return await self.reader.readuntil(text)

    async def rest(self) -> bytes:
        """Read until the member closes the connection."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            try:
                return await self.reader.read()
            except ConnectionResetError:
                return b"(reset)"


@asynccontextmanager
async def raw_client(member: Member) -> AsyncIterator[RawClient]:
    parts = urlsplit(member.urls[0])
    reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
    try:
        yield RawClient(reader, writer)
    finally:
        writer.transport.abort()


async def exchange(member: Member, *pieces: bytes) -> bytes:
    """Send data and return everything that the member sends until it closes the connection."""
    async with raw_client(member) as client:
        await client.send(*pieces)
        return await client.rest()


async def send_and_half_close(member: Member, *pieces: bytes) -> bytes:
    """Send data, half-close the connection, and return the member's response."""
    async with raw_client(member) as client:
        await client.send(*pieces)
        client.writer.write_eof()
        return await client.rest()


async def assert_unharmed(one: Member, two: Member) -> None:
    """Assert that a message from the well-behaved peer still arrives over its original stream."""
    before = len(one.messages)
    two.transport.send([heartbeat(two.member_id, 1, 99)])
    await one.until(lambda: len(one.messages) == before + 1)
    assert one.messages[-1] == heartbeat(two.member_id, 1, 99)
    assert len(two.trace) == 1


@asynccontextmanager
async def attacked() -> AsyncIterator[tuple[Member, Member]]:
    """Yield member 1, which gets the bad input, and member 3, which must be unaffected."""
    one, three = Member(1), Member(3)
    async with running(one, three):
        await three.connected(1)
        yield one, three
        await assert_unharmed(one, three)
