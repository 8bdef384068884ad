"""``--host-whitelist`` and ``--cors``."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from raftkv.errors import ConfigError
from raftkv.schema.kv import PutRequest
from raftkv.server import api
from raftkv.server.config import Config
from tests.server.api.http.client import CORS, encode, exchange, parse
from tests.server.api.http.websocket import Socket
from tests.server.service.fake_node import FakeFile, FakeNode

ORIGIN = "http://a.example:80"


@asynccontextmanager
async def member(**settings: tuple[str, ...]) -> AsyncIterator[tuple[FakeNode, int]]:
    node = FakeNode(Config(**settings))  # type: ignore[arg-type]
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    try:
        yield node, clients.addresses[0][1]
    finally:
        await clients.stop()


def request(
    path: str, *headers: str, method: str = "GET", body: bytes = b"", host: str = "localhost"
) -> bytes:
    lines = "".join(f"{line}\r\n" for line in ("Connection: close", *headers))
    return encode(path, body, method, lines).replace(b"Host: localhost", f"Host: {host}".encode())


HOSTS = {
    "a.example": True,
    "a.example:2379": True,
    "127.0.0.2": True,
    "[::1]:2379": True,
    "127.0.0.1:2379": False,
    "A.example": False,
    "b.a.example": False,
    "a.example.": False,
    "": False,
}


async def test_host_that_is_not_utf8_is_rejected_like_any_other() -> None:
    async with member(host_whitelist=("a.example",)) as (_, port):
        data = b"GET /version HTTP/1.1\r\nHost: \xff\r\nConnection: close\r\n\r\n"
        assert parse(await exchange(port, data)).status == "HTTP/1.1 421 Misdirected Request"


@pytest.mark.parametrize("host", HOSTS)
@pytest.mark.parametrize(
    ("path", "method"), [("/version", "GET"), ("/v3/kv/range", "POST"), ("/", "OPTIONS")]
)
async def test_only_listed_hosts_are_served(host: str, path: str, method: str) -> None:
    async with member(host_whitelist=("a.example", "127.0.0.2", "::1")) as (_, port):
        reply = parse(await exchange(port, request(path, method=method, body=b'{"key":"YQ=="}', host=host)))
        if HOSTS[host]:
            assert reply.status == "HTTP/1.1 200 OK"
            return
        assert reply.status == "HTTP/1.1 421 Misdirected Request"
        assert b"the Host header was unrecognized" in reply.body
        assert not set(CORS) & reply.headers


async def test_host_in_an_absolute_url_takes_precedence() -> None:
    async with member(host_whitelist=("a.example",)) as (_, port):
        data = request("http://evil.example/version", host="a.example")
        assert parse(await exchange(port, data)).status.endswith("421 Misdirected Request")
        data = request("https://evil.example/version", host="a.example")  # the connection is still plain
        assert parse(await exchange(port, data)).status.endswith("421 Misdirected Request")
        data = request("http://a.example:1/version", host="evil.example")
        assert parse(await exchange(port, data)).status.endswith("200 OK")


@pytest.mark.parametrize("method", ["GET", "OPTIONS", "CONNECT"])
@pytest.mark.parametrize(
    "target", ["http://[::1/version", "http://a.example\\@[/version", "http://[/version"]
)
async def test_malformed_url_is_rejected_without_an_internal_error(
    target: str, method: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with member(host_whitelist=("a.example",)) as (_, port):
        reply = parse(await exchange(port, request(target, method=method, host="a.example")))
        assert reply.status.split()[1] in ("400", "421")
        assert not caplog.records


async def test_only_listed_origins_are_served() -> None:
    async with member(cors=("http://b.example:8080", ORIGIN)) as (_, port):
        named = {*CORS[:2], f"Access-Control-Allow-Origin: {ORIGIN}"}
        for method, path in [("GET", "/version"), ("OPTIONS", "/x"), ("POST", "/v3/kv/range"), ("GET", "/x")]:
            body = b'{"key":"YQ=="}'
            reply = parse(await exchange(port, request(path, f"Origin: {ORIGIN}", method=method, body=body)))
            assert named <= reply.headers
            for other, refused in (("http://c.example:80", True), ("*", True), ("null", True), ("", False)):
                reply = parse(
                    await exchange(port, request(path, f"Origin: {other}", method=method, body=body))
                )
                assert ("403 Forbidden" in reply.status) is refused
                assert not [line for line in reply.headers if line.startswith("Access-Control")]


@pytest.mark.parametrize("path", ["/v3/kv/range", "/v3/maintenance/snapshot"])
async def test_streamed_responses_have_the_cors_origin_too(path: str) -> None:
    async with member(cors=(ORIGIN,)) as (node, port):
        node.backup_file = FakeFile(b"x")
        for i in range(2000):
            node.machine.store.put(PutRequest(b"%d" % i, bytes(100)))
        body = b'{"key":"AA==","range_end":"AA=="}'
        for origin, wanted in ((ORIGIN, 3), ("", 0)):
            data = request(path, f"Origin: {origin}", method="POST", body=body)
            reply = parse(await exchange(port, data))
            assert "Transfer-Encoding: chunked" in reply.headers
            assert sum(line.startswith("Access-Control") for line in reply.headers) == wanted


@pytest.mark.parametrize(
    "text", ["http://", "a.example:80", "http://a.example:80/", "http://a:x", "ftp://a:1"]
)
def test_an_origin_needs_scheme_and_host(text: str) -> None:
    """As in etcd, such an origin prevents startup."""
    with pytest.raises(ConfigError, match="--cors"):
        Config.from_flags({"cors": f"{ORIGIN},{text}"})


def test_lists_are_comma_separated() -> None:
    config = Config.from_flags({"cors": f"{ORIGIN},https://b.example:443", "host_whitelist": "a,b"})
    assert (config.cors, config.host_whitelist) == ((ORIGIN, "https://b.example:443"), ("a", "b"))
    assert (Config().cors, Config().host_whitelist) == (("own",), ("own",))


@pytest.mark.parametrize(
    ("origin", "status"),
    [
        (f"Origin: {ORIGIN}\r\n", 101),
        ("Origin: http://localhost\r\n", 101),
        ("", 101),
        ("Origin: http://b\r\n", 403),
    ],
)
async def test_foreign_origin_cannot_open_a_websocket(origin: str, status: int) -> None:
    async with member(cors=(ORIGIN,)) as (_, port):
        socket = await Socket.open(port, "/v3/watch", origin)
        assert socket.head.startswith(f"HTTP/1.1 {status} ")
        socket.abort()


OWN_URLS = ("http://127.0.0.1:2379", "http://a.example:2379")


@pytest.mark.parametrize(
    ("host", "origin", "status"),
    [
        ("elsewhere.example:2379", "", 200),  # a program may use any host name
        ("127.0.0.1:2379", "http://127.0.0.1:2379", 200),
        ("10.1.2.3:2379", "http://10.1.2.3:2379", 200),
        ("a.example:2379", "http://a.example:2379", 200),
        ("127.0.0.1:2379", "http://a.example:2379", 200),  # the page of another member
        ("127.0.0.1:2379", "http://localhost:2379", 200),
        ("127.0.0.1:2379", "http://localhost:8080", 403),
        ("127.0.0.1:2379", "http://evil.example:2379", 403),
        ("127.0.0.1:2379", "null", 403),
        ("127.0.0.1:2379", "http://[", 403),
        ("evil.example:2379", "http://evil.example:2379", 421),  # DNS rebinding
    ],
)
async def test_foreign_origin_cannot_write_by_default(host: str, origin: str, status: int) -> None:
    """A form on any site can send JSON as plain text, without a CORS preflight."""
    headers = ["Content-Type: text/plain", *([f"Origin: {origin}"] if origin else [])]
    async with member(advertise_client_urls=OWN_URLS) as (node, port):
        data = request("/v3/kv/put", *headers, method="POST", body=b'{"key":"YQ=="}', host=host)
        assert f" {status} " in parse(await exchange(port, data)).status
        assert len(node.proposed) == (status == 200)


@pytest.mark.parametrize(
    ("host", "status"), [("evil.example", 421), ("127.0.0.1", 404), ("[::1]:2379", 404), ("localhost", 404)]
)
async def test_debug_endpoints_are_protected_from_dns_rebinding(host: str, status: int) -> None:
    async with member() as (_, port):
        reply = parse(await exchange(port, request("/%72aftkv/v1/nothing", host=host)))
        assert f" {status} " in reply.status


async def test_wildcard_allows_every_host_and_origin() -> None:
    """This is etcd's default."""
    async with member(cors=("*",), host_whitelist=("*",)) as (node, port):
        headers = "Origin: http://evil.example"
        data = request("/v3/kv/put", headers, method="POST", body=b'{"key":"YQ=="}', host="evil.example")
        assert "Access-Control-Allow-Origin: *" in parse(await exchange(port, data)).headers
        assert len(node.proposed) == 1


@pytest.mark.parametrize("listed", ["https://hub.example", "https://hub.example:443", "https://Hub.Example"])
async def test_origin_on_a_default_port_matches_as_browsers_send_it(listed: str) -> None:
    async with member(cors=(listed,)) as (_, port):
        for origin, status in (("https://hub.example", "200"), ("https://hub.example:444", "403")):
            assert status in parse(await exchange(port, request("/version", f"Origin: {origin}"))).status
