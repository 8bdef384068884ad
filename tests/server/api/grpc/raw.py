"""A low-level HTTP/2 client: ``h2`` for valid frames, and raw bytes for protocol violations."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import ConnectionTerminated, Event

from raftkv.schema import protobuf
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import PREFACE, FrameType

SECONDS = 10
HEADERS = [
    (":method", "POST"),
    (":scheme", "http"),
    (":path", "/etcdserverpb.KV/Put"),
    (":authority", "x"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
]


def framed(message: object) -> bytes:
    data = protobuf.encode(message)
    return b"\0" + len(data).to_bytes(4) + data


class RawConnection:
    """A connection on which the test controls every frame."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.h2 = H2Connection(H2Configuration(client_side=True, header_encoding="utf-8"))

    async def begin(self) -> None:
        self.h2.initiate_connection()
        await self.flush()

    async def flush(self) -> None:
        self.writer.write(self.h2.data_to_send())
        await self.writer.drain()

    async def call(self, number: int, message: object, headers: list[tuple[str, str]] = HEADERS) -> None:
        self.h2.send_headers(number, headers)
        self.h2.send_data(number, framed(message), end_stream=True)
        await self.flush()

    async def events(self) -> AsyncIterator[Event]:
        """Yield events until the server closes the connection."""
        while data := await self.reader.read(65536):
            for event in self.h2.receive_data(data):
                yield event
            await self.flush()

    async def until(self, *kinds: type[Event]) -> Event:
        """Return the next event of one of these kinds."""
        async with asyncio.timeout(SECONDS):
            async for event in self.events():
                if isinstance(event, kinds):
                    return event
        raise AssertionError(f"the server closed without {kinds}")


@asynccontextmanager
async def connected(port: int) -> AsyncIterator[RawConnection]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    connection = RawConnection(reader, writer)
    try:
        yield connection
    finally:
        writer.transport.abort()


async def answer_to(port: int, data: bytes) -> tuple[int, str]:
    """Send bytes after the preface and SETTINGS, and return the code and text of the server's GOAWAY."""
    async with connected(port) as connection:
        connection.writer.write(PREFACE + frames.settings({}) + data)
        connection.h2.initiate_connection()
        async with asyncio.timeout(SECONDS):
            received = await connection.reader.read()
        position = 0
        while position < len(received):
            size, kind, _, _ = frames.read_frame_header(received, position)
            payload = received[position + 9 : position + 9 + size]
            if kind == FrameType.GOAWAY:
                return int.from_bytes(payload[4:8]), payload[8:].decode()
            position += 9 + size
    raise AssertionError(f"no GOAWAY in {received!r}")


__all__ = ["HEADERS", "ConnectionTerminated", "RawConnection", "answer_to", "connected", "framed"]
