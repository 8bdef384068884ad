"""The peer port's HTTP server: incoming streams, snapshot chunks, RPCs, and etcd's /version and /members.

A stream starts as an HTTP upgrade request, which this member accepts with status 101. After that only the
peer sends, except that this member sends its reason when it closes the stream because of an error.
"""

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from ssl import SSLContext
from typing import Final
from urllib.parse import urlsplit

from aiohttp import web

from raftkv.errors import PeerProtocolError
from raftkv.raft.messages import Message
from raftkv.server.node.transport import PeerAccess, Receiver
from raftkv.server.peer.bootstrap import CLUSTER_LEVEL_HEADER, ETCD_CLUSTER_HEADER
from raftkv.server.peer.codec import decode_message
from raftkv.server.peer.context import RefusalLog, TransportContext, check_storage
from raftkv.server.peer.frames import FrameReader
from raftkv.server.peer.handshake import (
    STREAM_PATH,
    UPGRADE,
    UPGRADE_HEADER,
    Hello,
    Refused,
    check_hello,
    read_hello,
    refusal_headers,
)
from raftkv.server.peer.listener import Listener
from raftkv.server.peer.rpc import PING_PATH, RPC_PATH, RpcServer, serve_ping
from raftkv.server.peer.snapshots import SNAPSHOT_PATH, SnapshotServer
from raftkv.server.runtime.metrics import PeerTraffic
from raftkv.server.runtime.sockets import Binder, listen_on_other_family
from raftkv.server.state.membership import MemberInfo
from raftkv.text.urls import unix_path, uses_tls
from raftkv.tls.acceptor import TlsAcceptor, stop_accepting

MAX_STREAMS: Final = 64
"""Concurrent incoming streams, one per peer; further ones get status 503."""

SHUTDOWN_SECONDS: Final = 1.0
UPGRADE_REQUIRED: Final = 426

BROWSER_HEADERS: Final = ("Origin", "Sec-Fetch-Mode", "Accept-Language")
"""Headers that a browser adds and a page cannot remove. A page at its own origin may cause only the last."""

Members = Callable[[], Sequence[MemberInfo]]
Version = Callable[[], Mapping[str, str]]


class PeerServer:
    """Accepts the streams and requests of other members."""

    def __init__(
        self, context: TransportContext, members: Members, version: Version, cluster_level: Callable[[], int]
    ) -> None:
        self._context = context
        self._members = members
        self._version = version
        self._cluster_level = cluster_level
        self._refusals = RefusalLog(context.emit)
        self._streams: dict[int, asyncio.Task[None]] = {}
        self._snapshots = SnapshotServer(context, self._refusals)
        self._rpcs = RpcServer(context, self._refusals)
        self._receiver: Receiver | None = None
        self._on_open: Callable[[Hello], None] = lambda hello: None
        self._on_close: Callable[[int], None] = lambda peer: None
        self._listener: Listener | None = None
        self._handshakes: list[TlsAcceptor[web.RequestHandler]] = []
        self._binder = Binder()
        self._servers: list[asyncio.Server] = []

    async def listen(self, urls: Sequence[str]) -> list[str]:
        """Bind every URL and return the URLs with their actual ports. Raises OSError if a port is in use."""
        self._listener = Listener(
            self._handle, first_request_seconds=self._context.timing.connect, emit=self._context.emit
        )
        bound, acceptors = [], []
        for url in urls:
            accept = self._with_tls(self._listener) if uses_tls(url) else self._listener
            server = await self._binder.bind(url, accept)
            self._servers.append(server)
            acceptors.append((server, accept))
            if unix_path(url):
                bound.append(url)
            else:
                parts = urlsplit(url)
                bound.append(f"{parts.scheme}://{parts.hostname}:{server.sockets[0].getsockname()[1]}")
        for server, accept in acceptors:
            if other := await listen_on_other_family(server, accept):
                self._servers.append(other)
        return bound

    def _with_tls(self, listener: Listener) -> TlsAcceptor[web.RequestHandler]:
        """Return a protocol factory that completes a TLS handshake and then hands over to ``listener``."""
        handshakes = TlsAcceptor(
            self._server_context, listener.begin, listener.forget, self._context.timing.connect
        )
        self._handshakes.append(handshakes)
        return handshakes

    def _server_context(self) -> SSLContext:
        context = None if self._context.tls is None else self._context.tls().server
        assert context is not None, "the configuration rejects https without a certificate"
        context.on_failure = self._refuse_handshake
        return context

    def _refuse_handshake(self, reason: str) -> None:
        self._refusals.log(0, f"no handshake (TLS): {reason}")

    def start(
        self,
        receiver: Receiver,
        on_open: Callable[[Hello], None],
        on_close: Callable[[int], None],
    ) -> None:
        """Start accepting streams.

        ``on_open`` is called for each accepted stream, and ``on_close`` when a peer's last stream has ended.
        """
        self._receiver = receiver
        self._on_open = on_open
        self._on_close = on_close

    def has_stream_from(self, peer: int) -> bool:
        """Return whether a stream from this peer is open."""
        return peer in self._streams

    def close_rejected_streams(self) -> None:
        """Close the streams of peers that have lost their access since they connected."""
        for source, task in self._streams.items():
            try:
                self._context.admit(source, self._receiver, PeerAccess.MEMBER, PeerAccess.REMOTE)
            except Refused as refused:
                self._refusals.log(refused.peer, refused.reason)
                task.cancel()

    async def close(self) -> None:
        """Close all streams and stop listening."""
        self._receiver = None
        for task in self._streams.values():
            task.cancel()
        self._binder.remove_files()
        await stop_accepting(self._servers)
        for handshakes in self._handshakes:
            await handshakes.end()
        if self._listener is not None:
            self._listener.pre_shutdown()
            await self._listener.shutdown(SHUTDOWN_SECONDS)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if _is_from_browser(request.headers):
            return web.Response(status=403, text="this is a peer port, which serves no browser\n")
        return await self._route(request)

    async def _route(self, request: web.BaseRequest) -> web.StreamResponse:
        match request.method, request.path:
            case "POST", path if path == STREAM_PATH:
                return await self._accept_stream(request)
            case "GET", path if path.startswith(SNAPSHOT_PATH):
                return await self._snapshots.serve(request, self._receiver)
            case "POST", path if path == RPC_PATH:
                return await self._rpcs.serve(request, self._receiver)
            case "GET", path if path == PING_PATH:
                return serve_ping(request, self._context)
            case "GET", "/version":
                return _json_response(dict(self._version()))
            case "GET", "/members":
                answer = _json_response([_member_fields(member) for member in self._members()])
                answer.headers[ETCD_CLUSTER_HEADER] = f"{self._context.cluster_id:x}"
                answer.headers[CLUSTER_LEVEL_HEADER] = str(self._cluster_level())
                return answer
            case _, path if path in ("/version", "/members", PING_PATH):
                return web.Response(status=405, text="Method Not Allowed\n", headers={"Allow": "GET"})
            case _, path if path in (STREAM_PATH, RPC_PATH):
                return web.Response(status=405, text="Method Not Allowed\n", headers={"Allow": "POST"})
        if request.path.startswith(SNAPSHOT_PATH):
            return web.Response(status=405, text="Method Not Allowed\n", headers={"Allow": "GET"})
        return web.Response(status=404, text="404 page not found\n")

    async def _accept_stream(self, request: web.BaseRequest) -> web.StreamResponse:
        try:
            hello, receiver = self._check_handshake(request)
        except Refused as refused:
            self._refusals.log(refused.peer, refused.reason)
            answer = web.Response(
                status=refused.status, text=refused.reason, headers=refusal_headers(refused)
            )
            if refused.status == UPGRADE_REQUIRED:
                answer.headers[UPGRADE_HEADER] = UPGRADE[UPGRADE_HEADER]
            answer.force_close()
            return answer
        frames = _FrameParser(hello, self._deliver, self._context.traffic.of(hello.source))
        headers = self._context.stream_hello(hello.source, receiver.handshake).headers()
        response = web.StreamResponse(status=101, headers=headers | UPGRADE)
        request.protocol.set_parser(frames)  # type: ignore[arg-type]  # as aiohttp's own WebSockets do
        response.force_close()
        if (previous := self._streams.get(hello.source)) is not None:
            previous.cancel()  # now: it must deliver nothing after the new stream is announced
        receiver.stream_opened(hello.source, hello.stream_introduction())
        await response.prepare(request)  # now the peer may send
        if close_reason := await self._serve_stream(frames, hello):
            await response.write(close_reason.encode())
        return response

    def _check_handshake(self, request: web.BaseRequest) -> tuple[Hello, Receiver]:
        """Check a stream's handshake, and return the hello and the receiver. Raises Refused."""
        hello = read_hello(request.headers)
        own = self._context
        is_from_former_cluster = hello.cluster_id != own.cluster_id and hello.is_meant_for(
            own.member_id, own.name, own.token
        )
        if self._receiver is not None and is_from_former_cluster:
            self._receiver.handshake.expected_storage(hello.target_storage_id, hello.cluster_id)
        check_hello(hello, self._context.cluster_id, self._context.member_id)
        if request.headers.get(UPGRADE_HEADER) != UPGRADE[UPGRADE_HEADER]:
            raise Refused(UPGRADE_REQUIRED, "a stream begins with an upgrade to tcp", hello.source)
        if self._receiver is not None:
            check_storage(hello, self._receiver.handshake)
            self._receiver.handshake.expected_storage(hello.target_storage_id)
        receiver = self._context.admit(hello.source, self._receiver, PeerAccess.MEMBER, PeerAccess.REMOTE)
        if hello.source not in self._streams and len(self._streams) >= MAX_STREAMS:
            raise Refused(503, f"{MAX_STREAMS} streams are open already", hello.source)
        return hello, receiver

    async def _serve_stream(self, frames: _FrameParser, hello: Hello) -> str:
        """Serve a stream as the peer's current one until it ends; return the protocol error, or ""."""
        task = asyncio.current_task()
        assert task is not None
        if (previous := self._streams.get(hello.source)) is not None:
            previous.cancel()  # the peer opened a new stream, so it has abandoned the old one
        self._streams[hello.source] = task
        self._on_open(hello)
        is_clean = True
        try:
            await frames.ended
        except PeerProtocolError as error:
            is_clean = False
            self._refusals.log(hello.source, str(error))
            return str(error)
        finally:
            if self._streams.get(hello.source) is task:
                del self._streams[hello.source]
                self._on_close(hello.source)
            if is_clean:
                self._refusals.forget(hello.source)
        return ""

    def _deliver(self, message: Message) -> None:
        if self._receiver is not None:
            self._receiver.receive(message)


class _FrameParser:
    """The aiohttp payload parser of an upgraded connection: decodes frames and delivers their messages.

    ``ended`` resolves when the connection closes, or fails with a PeerProtocolError or an internal error.
    Data that arrives after that is ignored.
    """

    def __init__(self, hello: Hello, deliver: Callable[[Message], None], traffic: PeerTraffic) -> None:
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._hello = hello
        self._deliver = deliver
        self._traffic = traffic
        self._reader = FrameReader()

    def feed_data(self, data: bytes) -> tuple[bool, bytes]:
        """Deliver the messages that ``data`` completes. The result tells aiohttp that more will follow."""
        if not self.ended.done():
            try:
                self._take(data)
            except Exception as error:  # noqa: BLE001 - raised again by who waits for the end
                self.ended.set_exception(error)
        return False, b""

    def feed_eof(self) -> None:
        """End the stream. A partial frame is dropped; the sender sees the broken connection too."""
        if not self.ended.done():
            self.ended.set_result(None)

    def _take(self, data: bytes) -> None:
        self._traffic.received_bytes += len(data)
        hello = self._hello
        for payload in self._reader.feed(data):
            message = decode_message(payload)
            if message.source != hello.source or message.target != hello.target:
                raise PeerProtocolError(
                    f"a message from {message.source:x} to {message.target:x} in the stream from "
                    f"{hello.source:x} to {hello.target:x}"
                )
            self._deliver(message)


def _is_from_browser(headers: Mapping[str, str]) -> bool:
    """Return whether a web page may have caused a request. ``Host`` cannot tell, since proxies rewrite it."""
    is_named_browser = headers.get("User-Agent", "").startswith("Mozilla/")
    return is_named_browser or any(name in headers for name in BROWSER_HEADERS)


def _json_response(value: object) -> web.Response:
    return web.Response(text=json.dumps(value, separators=(",", ":")) + "\n", content_type="application/json")


def _member_fields(member: MemberInfo) -> dict[str, object]:
    """Return a member in the format of etcd's /members, which omits empty and false fields."""
    optional = {
        "isLearner": member.is_learner,
        "name": member.name,
        "clientURLs": list(member.client_urls),
    }
    return {
        "id": member.id,
        "peerURLs": list(member.peer_urls),
        **{name: value for name, value in optional.items() if value},
    }
