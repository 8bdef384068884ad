"""Fuzz targets for client input: JSON and protobuf requests, HTTP/2, HTTP/1.1 headers and tokens."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any
from zlib import compressobj

from hpack import Encoder
from multidict import CIMultiDict

from raftkv.errors import InvalidAuthToken, InvalidRequest, TooManyOps
from raftkv.schema import json_decode, json_encode, protobuf
from raftkv.schema.base import fields_of
from raftkv.schema.kv import PutRequest
from raftkv.schema.size import encoded_size
from raftkv.server.api import call_options, router
from raftkv.server.api.decoding import BodyBudget, Budgets
from raftkv.server.api.grpc import frames
from raftkv.server.api.grpc.calls import GrpcCalls
from raftkv.server.api.grpc.connection import CONNECTION_WINDOW, Http2Connection
from raftkv.server.api.grpc.frames import PREFACE, Flag, FrameType, Setting
from raftkv.server.api.grpc.message_reader import GZIP_WBITS, prefix
from raftkv.server.api.http.fast_path import HeaderCache, ParsedHead
from raftkv.server.api.http.json_stream import JsonSplitter
from raftkv.server.api.routes import Routes
from raftkv.server.auth.tokens import SimpleTokens
from raftkv.server.state.machine import Machine
from tests.server.service.fake_node import FakeNode
from tests.tools.fuzz.messages import REQUESTS, examples
from tests.tools.fuzz.target import Target, joined, pieces, split_in_two

# ---------------------------------------------------------------- messages


def check_json(data: bytes) -> None:
    """Decode a request; the first byte selects its class."""
    try:
        message: Any = json_decode.decode(class_of(data), data[1:])
    except InvalidRequest, TooManyOps:
        return
    check_encodings(message)


def check_protobuf(data: bytes) -> None:
    try:
        message: Any = protobuf.decode(class_of(data), data[1:])
    except InvalidRequest, TooManyOps:
        return
    check_encodings(message)


def class_of(data: bytes) -> type:
    return REQUESTS[data[0] % len(REQUESTS)] if data else PutRequest


def check_encodings(message: Any) -> None:
    """Check that a message survives a round trip through both codecs."""
    cls, packed = type(message), protobuf.encode(message)
    assert len(packed) == encoded_size(message)
    assert protobuf.decode(cls, packed) == message
    text = json_encode.encode(message)
    assert json_decode.decode(cls, text) == message
    assert b"".join(json_encode.encode_chunks(message, 64)) == text  # last, because it consumes the message


def json_examples() -> Iterator[bytes]:
    for place, message in examples():
        yield bytes([place]) + json_encode.encode(message)
    put = REQUESTS.index(PutRequest)
    yield bytes([put]) + b' { "key" : "Zm9v", "value":[1,2,null], "ignoreLease" : false, "lease":"12"}'
    yield bytes([put]) + b'{"lease":-1.5e3,"other":{"a":[true,"\\ud83d\\u00e9"]},"prev_kv":null}'


@cache
def names_in_json() -> tuple[bytes, ...]:
    names = {spec.name for cls in REQUESTS for spec in fields_of(cls)}
    return tuple(f'"{name}":'.encode() for name in sorted(names))


def check_values(data: bytes) -> None:
    """Check that splitting a stream of JSON values loses only whitespace, however it is chunked."""
    values, found = JsonSplitter(), []
    for piece in split_in_two(data):
        values.feed(piece)
        with suppress(InvalidRequest):
            while (value := values.next()) is not None:
                found.append(value)
    found.append(values.rest())
    assert b"".join(b"".join(found).split()) == b"".join(data[1:].split())


def value_examples() -> Iterator[bytes]:
    texts = [example[1:] for example in json_examples()]
    for start in range(0, len(texts), 4):
        yield bytes([start * 2 % 256]) + b"\n".join(texts[start : start + 4])


# ---------------------------------------------------------------- HTTP/2


class FakeLoop:
    """The minimal event loop that a connection needs. Tasks never run: only request parsing is fuzzed."""

    def __init__(self) -> None:
        self.due: list[tuple[Callable[..., object], tuple[object, ...]]] = []

    def time(self) -> float:
        return 0.0

    def call_soon(self, callback: Callable[..., object], *args: object, context: object = None) -> None:
        self.due.append((callback, args))

    def call_later(self, delay: float, callback: Callable[..., object], *args: object) -> FakeLoop:
        return self

    def cancel(self) -> None:
        """Do nothing; the loop also stands in for its timers and tasks."""

    def add_done_callback(self, callback: Callable[..., object]) -> None:
        """Do nothing; the loop also stands in for its tasks."""

    def create_task(self, task: Any) -> FakeLoop:
        task.close()
        return self

    def run(self) -> None:
        while self.due:
            callback, args = self.due.pop(0)
            callback(*args)


class FakeTransport:
    """A transport that counts the bytes written to it."""

    def __init__(self) -> None:
        self.sent = 0
        self.closed = False

    def write(self, data: bytes) -> None:
        self.sent += len(data)

    def close(self) -> None:
        self.closed = True

    def is_closing(self) -> bool:
        return self.closed

    def get_write_buffer_size(self) -> int:
        return 0

    abort = close
    pause_reading = resume_reading = lambda self: None


@cache
def grpc_calls() -> tuple[GrpcCalls, BodyBudget]:
    node = FakeNode()
    budget = BodyBudget(node.config.max_unfinished_bytes)
    routes = Routes(node, lambda: 0.0)  # type: ignore[arg-type]
    return GrpcCalls(node, routes, Budgets(budget, budget)), budget  # type: ignore[arg-type]


@contextmanager
def without_a_loop() -> Iterator[None]:
    """Install a fake event loop, so that connections can be created."""
    asyncio._set_running_loop(FakeLoop())  # type: ignore[arg-type]
    try:
        grpc_calls()
        yield
    finally:
        asyncio._set_running_loop(None)


def check_http2(data: bytes) -> None:
    """Send each piece as a frame; its first three bytes are the type, flags and stream."""
    sent = [frames.frame(p[0] % 12, p[1], p[2] % 8, p[3:]) for p in pieces(data) if len(p) > 2]  # type: ignore[arg-type]
    check_connection(PREFACE + frames.settings({}) + b"".join(sent), len(data) // 2)


def check_http2_bytes(data: bytes) -> None:
    """Send arbitrary bytes after the connection preface."""
    check_connection(PREFACE + data, len(PREFACE) + len(data) // 3)


def check_connection(data: bytes, cut: int) -> None:
    """Feed a connection two chunks; check that its buffers and output are bounded, and freed on close."""
    loop: Any = asyncio.get_running_loop()
    calls, budget = grpc_calls()
    wire, lost = FakeTransport(), list[Http2Connection]()
    connection = Http2Connection(calls.begin, lost.append, loop.time)
    connection.connection_made(wire)  # type: ignore[arg-type]
    for piece in (data[:cut], data[cut:]):
        connection.data_received(piece)
        loop.run()
    assert 0 <= budget.held <= CONNECTION_WINDOW
    assert wire.sent < 1000 + 300 * len(data)
    connection.connection_lost(None)
    loop.run()
    assert lost == [connection]
    assert budget.held == 0, "a closed connection still holds bytes of the budget"


def http2_examples() -> Iterator[bytes]:
    encoder, paths_of = Encoder(), sorted(path for path in grpc_paths())
    zipped = compressobj(wbits=GZIP_WBITS)
    packed = protobuf.encode(PutRequest(b"key", b"value" * 9))
    gzip = zipped.compress(packed) + zipped.flush()
    for number, path in enumerate(paths_of):
        head = [(":method", "POST"), (":path", path), (":scheme", "http"), (":authority", "x")]
        head += [("content-type", "application/grpc"), ("grpc-timeout", "5S"), ("te", "trailers")]
        head += [("grpc-encoding", "gzip")] if number % 2 else []
        body = b"\1" + len(gzip).to_bytes(4) + gzip if number % 2 else prefix(len(packed)) + packed
        block = encoder.encode(head, huffman=number % 3 > 0)
        ends = Flag.END_HEADERS
        yield joined(
            [
                bytes([FrameType.HEADERS, ends, 1]) + block,
                bytes([FrameType.DATA, 0, 1]) + body[:20],
                bytes([FrameType.DATA, Flag.END_STREAM, 1]) + body[20:],
                bytes([FrameType.HEADERS, 0, 3]) + block[:9],
                bytes([FrameType.CONTINUATION, ends, 3]) + block[9:],
                bytes([FrameType.DATA, Flag.PADDED, 3, 2]) + body + b"\0\0",
                bytes([FrameType.RST_STREAM, 0, 3, 0, 0, 0, 8]),
                bytes([FrameType.PING, 0, 0]) + b"12345678",
                bytes([FrameType.WINDOW_UPDATE, 0, number % 2, 0, 0, 9, 9]),
                bytes([FrameType.SETTINGS, 0, 0]) + bytes([0, Setting.INITIAL_WINDOW_SIZE, 0, 0, 9, 9]),
                bytes([FrameType.GOAWAY, 0, 0]) + bytes(8),
            ]
        )


def grpc_paths() -> list[str]:
    """Return a path for each kind of call, and one for an unknown method."""
    services = (
        "KV/Range",
        "KV/Txn",
        "Watch/Watch",
        "Maintenance/Snapshot",
        "Lease/LeaseKeepAlive",
        "KV/None",
    )
    return [f"/etcdserverpb.{name}" for name in services]


def http2_byte_examples() -> Iterator[bytes]:
    for example in http2_examples():
        sent = [frames.frame(FrameType(p[0]), p[1], p[2], p[3:]) for p in pieces(example)]
        yield frames.settings({Setting.ENABLE_PUSH: 0}) + b"".join(sent)


# ---------------------------------------------------------------- HTTP/1.1 headers


def check_head(data: bytes) -> None:
    """Parse a request's headers; check that the body follows them and that the cache gives the same."""

    def call_of(head: Any) -> str:
        router.clean_path(router.parse_target(head.raw_path).path)
        check_options(head)
        return str(head.raw_path)

    heads = HeaderCache(b"POST /v3/", call_of)
    found = heads.find(data)
    assert found == heads.find(data)
    if found is not None:
        assert data[: found.start].endswith(b"\r\n\r\n")
        assert found.start <= found.end


def check_options(head: Any) -> None:
    with suppress(InvalidRequest):
        call_options.options_of(head.headers)


def head_examples() -> Iterator[bytes]:
    for number, line in enumerate(
        [
            "Grpc-Timeout: 5S",
            "Authorization: Bearer a.12",
            "Connection: close",
            "Grpc-Metadata-hasleader: true",
        ]
    ):
        head = (
            f"POST /v3/kv/put?{number} HTTP/1.1\r\nHost: x:2379\r\n{line}\r\nContent-Length: {number}\r\n\r\n"
        )
        yield head.encode() + b"{}{}"[:number]


def check_path(data: bytes) -> None:
    """Check that cleaning a path, as Go's router does, is idempotent."""
    target = router.parse_target(data.decode("ascii", "ignore"))  # aiohttp accepts only ASCII here
    cleaned = router.clean_path(target.path)
    assert router.clean_path(cleaned) == cleaned
    assert cleaned.startswith("/")
    router.location_of(target)


def path_examples() -> Iterator[bytes]:
    yield from (b"/v3/kv/range", b"//v3/./kv/../kv/put/?a=b", b"http://x:1/v3beta/kv/%2e%2E/%C3%BC?x", b"*")


# ---------------------------------------------------------------- tokens


@cache
def tokens() -> SimpleTokens:
    machine = Machine()
    machine.auth.tokens["abcdefgh.12"] = "root"
    return SimpleTokens(machine, ttl=300.0, now=lambda: 0.0)


def check_token(data: bytes) -> None:
    """Check that only the one valid token authenticates as root."""
    text = data.decode("utf-8", "surrogateescape")
    head = ParsedHead("", CIMultiDict({"Authorization": text}))
    token = call_options.token_of(head.headers)
    try:
        user = tokens().principal_of(token, 1).user
    except InvalidAuthToken:
        return
    assert (token, user) == ("abcdefgh.12", "root")


TARGETS = [
    Target("json", "requests in JSON", check_json, json_examples, names_in_json()),
    Target("json-stream", "a stream of JSON requests", check_values, value_examples, (b'\\"', b"}{")),
    Target(
        "protobuf",
        "requests in protobuf",
        check_protobuf,
        lambda: (bytes([place]) + protobuf.encode(message) for place, message in examples()),
    ),
    Target("http2", "HTTP/2 frames", check_http2, http2_examples, around=without_a_loop),
    Target("http2-bytes", "raw HTTP/2 bytes", check_http2_bytes, http2_byte_examples, around=without_a_loop),
    Target(
        "http-head", "HTTP/1.1 headers", check_head, head_examples, (b"\r\n", b"Expect: "), without_a_loop
    ),
    Target("path", "paths", check_path, path_examples, (b"%2f", b"../", b"//")),
    Target("token", "tokens", check_token, lambda: (b"abcdefgh.12", b"Bearer abcdefgh.12", b"a.1")),
]
