"""A small gRPC client for loads that h2load cannot generate. It decodes no response, so that it costs little.

It ignores the member's flow control window, so a caller must keep less than 64 KiB in flight.
"""

import socket
from collections.abc import Iterable
from functools import cache
from typing import Self

from systems import HOST, BenchError

from raftkv.schema import protobuf
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.frames import CONNECTION, FRAME_HEADER_BYTES, Flag, FrameType, Setting
from raftkv.server.api.grpc.message_reader import prefix

WINDOW = (1 << 31) - (1 << 17)
"""The client's flow control window. No run sends that much on one connection, so it is never updated."""

TIMEOUT_SECONDS = 60.0
"""A member that is silent for longer makes the run invalid."""


def framed(request: object) -> bytes:
    """Encode a request, with gRPC's prefix."""
    data = protobuf.encode(request)
    return prefix(len(data)) + data


@cache
def _headers(method: str) -> bytes:
    fields = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": HOST}
    fields |= {"content-type": "application/grpc", "te": "trailers"}
    return b"".join(frames.header(*field) for field in fields.items())


class Connection:
    """A connection to a member. A method is named as in ``KV/Put``, and requests are ``framed``."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream, self._calls = -1, 0
        self._frames = self._tail = b""
        settings = frames.settings({Setting.INITIAL_WINDOW_SIZE: WINDOW})
        self.socket.sendall(frames.PREFACE + settings + frames.window_update(CONNECTION, WINDOW))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def call(self, method: str, requests: Iterable[bytes], min_bytes: int) -> None:
        """Make calls together. Raises BenchError unless their responses have ``min_bytes`` on average."""
        calls = [self._begin(method) + self._data(request, Flag.END_STREAM) for request in requests]
        self._calls, size = len(calls), 0
        self.socket.sendall(b"".join(calls))
        while self._calls:
            size += len(self.read())
        if size < len(calls) * min_bytes:
            raise BenchError(f"{method}: {len(calls)} responses have only {size} bytes, so calls failed")

    def open(self, method: str, requests: bytes) -> None:
        """Begin a stream that stays open."""
        self.socket.sendall(self._begin(method) + self._data(requests))

    def send(self, requests: bytes) -> None:
        """Send further requests on that stream."""
        self.socket.sendall(self._data(requests))

    def count(self, word: bytes) -> int:
        """Take the frames that have arrived, and return how often ``word`` is in their data."""
        data = self._tail + self.read()
        self._tail = data[1 - len(word) :]  # it may span two reads
        return data.count(word)

    def read(self) -> bytes:
        """Take the frames that have arrived, and return their data."""
        if not (received := self.socket.recv(1 << 18)):
            raise BenchError("the member closed a connection")
        data, start, payloads = self._frames + received, 0, []
        while len(data) - start >= FRAME_HEADER_BYTES:
            size, kind, flags, _ = frames.read_frame_header(data, start)
            if len(data) < (end := start + FRAME_HEADER_BYTES + size):
                break
            payload, start = data[end - size : end], end
            if kind == FrameType.DATA:
                payloads.append(payload)
            elif kind in (FrameType.SETTINGS, FrameType.PING) and not flags & Flag.ACK:
                answer = payload if kind == FrameType.PING else b""
                self.socket.sendall(frames.frame(kind, Flag.ACK, CONNECTION, answer))
            elif kind == FrameType.HEADERS and flags & Flag.END_STREAM:
                if not self._calls:
                    raise BenchError(f"the member ended a stream: {payload!r}")
                self._calls -= 1
        self._frames = data[start:]
        return b"".join(payloads)

    def _begin(self, method: str) -> bytes:
        self._stream += 2
        return frames.header_block(self._stream, _headers(method))

    def _data(self, data: bytes, last_flags: int = 0) -> bytes:
        size = frames.DEFAULT_MAX_FRAME_BYTES
        *full, last = (data[start : start + size] for start in range(0, len(data), size))
        inner = (frames.frame(FrameType.DATA, 0, self._stream, part) for part in full)
        return b"".join(inner) + frames.frame(FrameType.DATA, last_flags, self._stream, last)
