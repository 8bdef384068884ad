"""An HTTP/2 client for requests that are not gRPC, built on ``h2``, which checks the server's frames."""

import asyncio
from collections import defaultdict, deque
from contextlib import asynccontextmanager, suppress

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, ResponseReceived, StreamEnded, StreamReset
from h2.exceptions import StreamClosedError

from tests.server.api.http.client import Reply

SECONDS = 20


class Client:
    """One connection. With ``reads`` off, it does not reopen the flow control windows."""

    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        self.reads = True
        self.h2 = H2Connection(
            H2Configuration(
                header_encoding="utf-8", validate_outbound_headers=False, normalize_outbound_headers=False
            )
        )
        self.h2.initiate_connection()
        self._events = defaultdict(deque)

    def flush(self):
        self.writer.write(self.h2.data_to_send())

    def open_raw(self, fields, *, end=False):
        stream = self.h2.get_next_available_stream_id()
        self.h2.send_headers(stream, fields, end_stream=end)
        self.flush()
        return stream

    def open(self, path, method="POST", headers=(), *, host="localhost", end=False):
        fields = [(":method", method), (":scheme", "http"), (":authority", host), (":path", path)]
        return self.open_raw([*fields, *headers], end=end)

    async def send(self, stream, data, *, end=False):
        """Send a part of a body as flow control allows, or until the server has ended the stream."""
        with suppress(StreamClosedError):
            while data and not self.h2.streams[stream].closed:
                size = min(self.h2.local_flow_control_window(stream), self.h2.max_outbound_frame_size)
                if size:
                    self.h2.send_data(stream, data[:size])
                    data = data[size:]
                    self.flush()
                else:
                    await self._receive()
            if end and not data:
                self.h2.end_stream(stream)
        self.flush()

    async def _receive(self):
        async with asyncio.timeout(SECONDS):
            data = await self.reader.read(65536)
        assert data, "the server closed the connection"
        for event in self.h2.receive_data(data):
            self._events[getattr(event, "stream_id", 0)].append(event)
            if isinstance(event, DataReceived) and self.reads:
                self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        self.flush()

    async def next(self, stream, *kinds):
        """Return the stream's next event of one of these kinds; an unexpected reset fails the test."""
        while True:
            while not self._events[stream]:
                await self._receive()
            event = self._events[stream].popleft()
            if isinstance(event, kinds):
                return event
            assert not isinstance(event, StreamReset), event

    async def head(self, stream):
        return dict((await self.next(stream, ResponseReceived)).headers)

    async def line(self, stream):
        """Return the next DATA frames up to one that ends with a newline, or up to the end of the stream."""
        data = b""
        while not data.endswith(b"\n"):
            event = await self.next(stream, DataReceived, StreamEnded)
            if isinstance(event, StreamEnded):
                break
            data += event.data
        return data

    async def reply(self, stream):
        """Return a whole response as an HTTP/1.1 ``Reply``, with lower-case header names."""
        headers, body = await self.head(stream), b""
        while isinstance(event := await self.next(stream, DataReceived, StreamEnded), DataReceived):
            body += event.data
        status = headers.pop(":status")
        kept = (f"{name}: {value}" for name, value in headers.items() if name not in ("date", "server"))
        return Reply(status, frozenset(kept), body)

    async def call(self, path, body=b"", method="POST", headers=(), *, host="localhost"):
        stream = self.open(path, method, headers, host=host)
        await self.send(stream, body, end=True)
        return await self.reply(stream)

    async def reset_code(self, stream):
        return (await self.next(stream, StreamReset)).error_code


@asynccontextmanager
async def connected(port, tls=None):
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    try:
        yield Client(reader, writer)
    finally:
        writer.transport.abort()
