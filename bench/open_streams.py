"""A load generator for gRPC streams that stay open, which h2load cannot drive.

It sends the same request again for each response. It ignores the send window, which the few bytes in flight
never exhaust.
"""

import selectors
import socket
import time
from collections import deque
from contextlib import ExitStack

from systems import HOST, BenchError

from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import CONNECTION, FRAME_HEADER_BYTES, Flag, FrameType, Setting

STREAM = 1
WINDOW = 1 << 30


class Client:
    """A connection with one stream, which keeps ``in_flight`` requests in flight."""

    def __init__(self, port: int, path: str, request: bytes, in_flight: int) -> None:
        self.socket = socket.create_connection((HOST, port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._request = frames.frame(FrameType.DATA, 0, STREAM, request)
        self._frames = self._messages = b""
        self._sent = deque([time.perf_counter()] * in_flight)
        fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": HOST}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        self.socket.sendall(
            frames.PREFACE
            + frames.settings({Setting.INITIAL_WINDOW_SIZE: WINDOW})
            + frames.window_update(CONNECTION, WINDOW)
            + frames.header_block(STREAM, b"".join(frames.header(*field) for field in fields.items()))
            + self._request * in_flight
        )

    def read(self, ending: bytes, latencies: list[float]) -> None:
        """Take the responses that have arrived, which must end in ``ending``, and send as many requests."""
        if not (received := self.socket.recv(1 << 16)):
            raise BenchError("the member closed a connection")
        data, reply = self._frames + received, b""
        while len(data) >= FRAME_HEADER_BYTES:
            size, kind, flags, _ = frames.read_frame_header(data, 0)
            if len(data) < (end := FRAME_HEADER_BYTES + size):
                break
            payload, data = data[FRAME_HEADER_BYTES:end], data[end:]
            if kind == FrameType.DATA:
                self._messages += payload
            elif kind in (FrameType.SETTINGS, FrameType.PING) and not flags & Flag.ACK:
                reply += frames.frame(kind, Flag.ACK, CONNECTION, payload * (kind == FrameType.PING))
            elif kind == FrameType.HEADERS and flags & Flag.END_STREAM:
                raise BenchError(f"the member ended a stream: {payload!r}")
        self._frames, now = data, time.perf_counter()
        while len(self._messages) >= (end := 5 + int.from_bytes(self._messages[1:5])):
            if not self._messages.endswith(ending, 0, end):
                raise BenchError(f"wrong response: {self._messages[:end]!r}")
            self._messages, reply = self._messages[end:], reply + self._request
            latencies.append(1000 * (now - self._sent.popleft()))
            self._sent.append(now)
        if reply:
            self.socket.sendall(reply)


def load(
    port: int, path: str, request: bytes, ending: bytes, *, streams: int, each: int, seconds: int
) -> list[float]:
    """Keep ``each`` requests in flight on each stream, and return the latency of every response in ms."""
    latencies: list[float] = []
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        for _ in range(streams):
            client = Client(port, path, request, each)
            selector.register(stack.enter_context(client.socket), selectors.EVENT_READ, client)
        end = time.perf_counter() + seconds
        while (left := end - time.perf_counter()) > 0:
            for key, _ in selector.select(left):
                key.data.read(ending, latencies)
    if not latencies:
        raise BenchError("no request was answered")
    return latencies
