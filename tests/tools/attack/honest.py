"""Well-behaved clients: half of them write, half read, and all reconnect periodically."""

import asyncio
import json
import re
from base64 import b64encode
from collections import Counter
from typing import Final, NamedTuple

CLIENTS: Final = 16
CALLS_PER_CONNECTION: Final = 100
TIMEOUT_SECONDS: Final = 5.0
"""Seconds after which a client gives up on a request."""

_LENGTH = re.compile(rb"\r\ncontent-length: (\d+)\r\n", re.IGNORECASE)


class Served(NamedTuple):
    """The successful calls of the honest clients in ``seconds``, and their errors counted by message."""

    answers: int
    seconds: float
    errors: Counter[str]

    @property
    def rate(self) -> float:
        """Successful calls per second."""
        return self.answers / self.seconds


class Connection(asyncio.Protocol):
    """A minimal HTTP client connection, for small responses with a Content-Length."""

    def __init__(self) -> None:
        self._data = b""
        self._answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self._data += data
        head = self._data.find(b"\r\n\r\n") + 4
        length = _LENGTH.search(self._data)
        if head > 3 and length and len(self._data) >= head + int(length[1]) and not self._answer.done():
            self._answer.set_result(self._data)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._answer.done():
            self._answer.set_exception(ConnectionError("the connection was closed"))
            self._answer.exception()  # mark it as retrieved: there may be no waiter

    async def ask(self, request: bytes) -> int:
        """Send a request and return the response's status. Raises OSError."""
        if self._answer.done():
            self._answer.result()  # raises, because the connection was closed
        self.transport.write(request)
        answer = await self._answer
        self._data, self._answer = b"", asyncio.get_running_loop().create_future()
        return int(answer[9:12])


async def serve_honestly(port: int, seconds: float) -> Served:
    """Run all clients against the member at ``port`` for ``seconds``."""
    answers: Counter[int] = Counter()
    errors: Counter[str] = Counter()
    loop = asyncio.get_running_loop()
    begin = loop.time()
    clients = [asyncio.create_task(_client(port, number, answers, errors)) for number in range(CLIENTS)]
    await asyncio.sleep(seconds)
    took = loop.time() - begin
    for client in clients:
        client.cancel()
    for ended in await asyncio.gather(*clients, return_exceptions=True):
        if not isinstance(ended, asyncio.CancelledError):
            raise AssertionError("a client stopped unexpectedly") from ended
    return Served(answers[200], took, errors)


async def _client(port: int, number: int, answers: Counter[int], errors: Counter[str]) -> None:
    call = _put(number) if number % 2 else _range(number)
    while True:
        try:
            await _connection(port, call, answers, errors)
        except TimeoutError:
            errors[f"no answer within {TIMEOUT_SECONDS:.0f} s"] += 1
        except OSError as error:
            errors[error.strerror or str(error)] += 1
            await asyncio.sleep(0.01)


async def _connection(port: int, call: bytes, answers: Counter[int], errors: Counter[str]) -> None:
    """Make a series of calls on one connection. Raises OSError and TimeoutError."""
    loop = asyncio.get_running_loop()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        _, connection = await loop.create_connection(Connection, "127.0.0.1", port)
    try:
        for _ in range(CALLS_PER_CONNECTION):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                status = await connection.ask(call)
            answers[status] += 1
            if status != 200:
                errors[f"status {status}"] += 1
    finally:
        connection.transport.abort()


def post(path: str, body: bytes, *more: str) -> bytes:
    """Return a POST request, with ``more`` as extra header lines."""
    lines = [f"POST {path} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {len(body)}", *more]
    return "\r\n".join([*lines, "", ""]).encode() + body


def text(data: bytes) -> str:
    """Encode bytes as base64 for the JSON gateway."""
    return b64encode(data).decode()


def _put(number: int) -> bytes:
    body = {"key": text(b"honest/%d" % number), "value": text(b"v" * 64)}
    return post("/v3/kv/put", json.dumps(body).encode())


def _range(number: int) -> bytes:
    return post("/v3/kv/range", json.dumps({"key": text(b"honest/%d" % (number + 1))}).encode())
