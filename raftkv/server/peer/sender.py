"""The outgoing stream to one peer, which is reopened whenever it breaks.

One task per peer maintains the stream. While it is open, messages go to its ``Outbox``. Otherwise they are
dropped, because Raft resends whatever still matters.

Only Linux has ``TCP_USER_TIMEOUT``. Elsewhere the sender is slow to notice that a peer has vanished.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import Final, NamedTuple

import aiohttp

from raftkv.raft.messages import Message
from raftkv.raft.types import PeerEvent
from raftkv.server.node.transport import Connection, Handshake, Refusal
from raftkv.server.peer.codec import encode_message
from raftkv.server.peer.context import MAX_CAUSES, RefusalLog, TransportContext, check_storage
from raftkv.server.peer.dialer import Dialer
from raftkv.server.peer.handshake import (
    STREAM_PATH,
    UPGRADE,
    WRONG_STORAGE,
    Hello,
    Refused,
    check_hello,
    printable,
    read_hello,
    rejects_data,
)
from raftkv.server.peer.outbox import Outbox
from raftkv.trace import PeerDown, PeerUp

MAX_REASON_BYTES: Final = 1024
_TCP_USER_TIMEOUT: Final[int | None] = getattr(socket, "TCP_USER_TIMEOUT", None)  # Linux only


class PeerAddress(NamedTuple):
    """A peer's URLs. ``is_remote``: it is not in the configuration, and is known only from its own stream."""

    urls: tuple[str, ...]
    is_remote: bool = False


class PeerSender:
    """Sends messages to one peer.

    A remote is not sent this member's URLs. Otherwise each side would keep its stream open forever because of
    the other's.
    """

    def __init__(
        self,
        context: TransportContext,
        peer: int,
        address: PeerAddress,
        dialer: Dialer,
        *,
        handshake: Handshake,
        report: Callable[[int, PeerEvent], None],
        on_port_closed: Callable[[int], None],
    ) -> None:
        """``report`` receives peer events; ``on_port_closed`` is called when a peer stops listening."""
        self.address = address
        self._context = context
        self._peer = peer
        self._dialer = dialer
        self._handshake = handshake
        self._report = report
        self._on_port_closed = on_port_closed
        self._refusals = RefusalLog(context.emit)
        self._traffic = context.traffic.of(peer)
        self._outbox: Outbox | None = None
        self._connection: Connection | None = None
        self._arrived = asyncio.Event()
        self._logged_reasons: set[str] = set()  # for the current outage
        self._was_connected = False
        self._lost = False
        self._overflowed = False

    @property
    def connection(self) -> Connection | None:
        """The state of the stream to the peer; None if no stream is open."""
        return self._connection if self._outbox is not None else None

    @property
    def waiting_bytes(self) -> int:
        """Bytes waiting to be written."""
        return self._outbox.waiting_bytes if self._outbox is not None else 0

    def send(self, message: Message) -> None:
        """Queue a message. If it has to be dropped, ``UNREACHABLE`` is reported soon."""
        if self._outbox is None:
            self._lost = True
            self._traffic.dropped += 1
        elif not self._outbox.put(encode_message(message)):
            self._traffic.dropped += 1
            if not self._overflowed:
                self._overflowed = True
                asyncio.get_running_loop().call_soon(self._report_overflow)

    def peer_arrived(self) -> None:
        """Cut the reconnect back-off short: the peer has just connected to this member, so it is up."""
        if self._outbox is None:
            self._arrived.set()

    async def run(self) -> None:
        """Maintain a stream to the peer until cancelled."""
        failures = 0
        while True:
            url = self.address.urls[failures % len(self.address.urls)]
            began = asyncio.get_running_loop().time()
            reason = await self._try_stream(url)
            was_up, self._outbox = self._outbox is not None, None
            self._report_down(reason, was_up=was_up)
            lasted = asyncio.get_running_loop().time() - began
            failures = 0 if was_up and lasted > self._context.timing.backoff_max else failures + 1
            await self._back_off(failures)

    async def _try_stream(self, url: str) -> str:
        """Run one stream until it ends; return the reason, or "" if the log needs no line for it."""
        try:
            reason = await self._hold_stream(url)
        except Refused as refused:
            self._refusals.log(self._peer, refused.reason)
            return refused.reason if self._outbox is not None else ""
        self._handshake.refused_by(self._peer, None)
        if self._outbox is not None:
            self._refusals.forget(self._peer)
        return reason

    async def _hold_stream(self, url: str) -> str:
        """Open a stream and keep it until it ends; return the reason. Raises Refused."""
        try:
            async with asyncio.timeout(self._context.timing.connect):
                response = await self._request_stream(url)
        except TimeoutError:
            return f"{url}: no answer within {self._context.timing.connect} s"
        except aiohttp.ClientConnectorError as error:
            is_port_closed = isinstance(error.os_error, ConnectionRefusedError | FileNotFoundError)
            if is_port_closed and self._was_connected:
                self._was_connected = False
                self._on_port_closed(self._peer)
            if is_port_closed and self._logged_reasons:
                return ""  # the log already says that the peer is down
            return f"{url}: {_error_text(error)}"
        except (aiohttp.ClientError, OSError) as error:
            return f"{url}: {_error_text(error)}"
        try:
            hello = await self._check_response(url, response)
            connection = response.connection
            if connection is None or connection.transport is None or connection.protocol is None:
                return "the peer closed the connection"
            close_reason = aiohttp.StreamReader(
                connection.protocol, MAX_REASON_BYTES, loop=asyncio.get_running_loop()
            )
            connection.protocol.set_parser(
                _CloseReasonParser(close_reason), close_reason
            )  # as aiohttp's WebSockets do
            return await self._monitor(close_reason, self._set_up(connection.transport, hello))
        except (aiohttp.ClientError, OSError) as error:
            return f"the stream broke: {_error_text(error)}"
        finally:
            _abort(response)

    async def _request_stream(self, url: str) -> aiohttp.ClientResponse:
        """Send the upgrade request for a stream."""
        urls = () if self.address.is_remote else self._context.urls()
        headers = self._context.stream_hello(self._peer, self._handshake, urls).headers()
        tls = self._context.client_ssl
        return await self._dialer.request("POST", url, STREAM_PATH, headers=headers | UPGRADE, ssl=tls)

    async def _check_response(self, url: str, response: aiohttp.ClientResponse) -> Hello:
        """Return the peer's hello.

        Raises Refused unless it accepted the stream and is the expected member.
        """
        if response.status != 101:
            async with asyncio.timeout(self._context.timing.connect):
                text = _readable(await response.content.read(MAX_REASON_BYTES))
            reason = f"{url} answered {response.status}: {text}"
            refusal = Refusal(reason, is_wrong_storage=response.status == WRONG_STORAGE)
            is_final = rejects_data(response.status, response.headers)
            self._handshake.refused_by(self._peer, refusal if is_final else None)
            raise Refused(response.status, reason, self._peer)
        self._handshake.refused_by(self._peer, None)
        hello = read_hello(response.headers)
        check_hello(hello, self._context.cluster_id, self._context.member_id)
        if hello.source != self._peer:
            raise Refused(412, f"{url} is member {hello.source:x}, not {self._peer:x}", self._peer)
        check_storage(hello, self._handshake)
        return hello

    def _set_up(self, transport: asyncio.Transport, hello: Hello) -> Outbox:
        if _TCP_USER_TIMEOUT is not None:
            milliseconds = int(self._context.timing.stall * 1000)
            connection = transport.get_extra_info("socket")
            with contextlib.suppress(OSError):  # a unix socket, or a kernel or sandbox without the option
                connection.setsockopt(socket.IPPROTO_TCP, _TCP_USER_TIMEOUT, milliseconds)
        self._outbox = Outbox(transport, self._context.queue_bytes, self._traffic)
        self._traffic.connected = True
        self._connection = Connection(asyncio.get_running_loop().time(), hello.level)
        self._logged_reasons.clear()
        self._lost = False
        self._was_connected = True
        self._arrived.clear()
        self._context.emit(PeerUp(self._peer))
        self._report(self._peer, PeerEvent.CONNECTED)
        return self._outbox

    async def _monitor(self, close_reason: aiohttp.StreamReader, outbox: Outbox) -> str:
        """Wait until the stream ends or stalls, and return the reason. Sends keepalives while it is idle."""
        while True:
            taken = outbox.taken_bytes
            try:
                async with asyncio.timeout(self._context.timing.stall):
                    reason = await close_reason.read(MAX_REASON_BYTES)
            except TimeoutError:
                if outbox.taken_bytes != taken:
                    continue
                if outbox.waiting_bytes:
                    return f"nothing could be written for {self._context.timing.stall} s"
                outbox.put_keepalive()
            else:
                if reason:
                    raise Refused(101, f"the peer ended the stream: {_readable(reason)}")
                return "the peer closed the stream"

    async def _back_off(self, failures: int) -> None:
        """Wait before reconnecting, with jittered exponential back-off that ends when the peer is seen up."""
        timing = self._context.timing
        limit = min(timing.backoff_max, timing.backoff_first * 2 ** min(failures, 16))
        await asyncio.sleep(timing.backoff_first)
        try:
            async with asyncio.timeout(limit * self._context.rng.uniform(0.5, 1.0)):
                await self._arrived.wait()
        except TimeoutError:
            return
        self._arrived.clear()

    def _report_down(self, reason: str, *, was_up: bool) -> None:
        """Report a failed stream. Each reason is logged once in an outage, and not at every retry."""
        if reason and reason not in self._logged_reasons and len(self._logged_reasons) < MAX_CAUSES:
            self._logged_reasons.add(reason)
            self._context.emit(PeerDown(self._peer, reason))
        self._traffic.connected = False
        self._traffic.disconnects += was_up
        if was_up or self._lost:
            self._lost = False
            self._report(self._peer, PeerEvent.UNREACHABLE)

    def _report_overflow(self) -> None:
        self._overflowed = False
        self._report(self._peer, PeerEvent.UNREACHABLE)


class _CloseReasonParser:
    """The aiohttp payload parser for the only data that a peer sends back: why it closes the stream."""

    def __init__(self, reader: aiohttp.StreamReader) -> None:
        self._reader = reader

    def feed_data(self, data: bytes) -> tuple[bool, bytes]:
        """Buffer the data. The result tells aiohttp that more may follow."""
        self._reader.feed_data(data)
        return False, b""

    def feed_eof(self) -> None:
        """Signal that the connection has closed."""
        self._reader.feed_eof()


def _abort(response: aiohttp.ClientResponse) -> None:
    """Close a response's connection without flushing, because the peer may have stopped reading."""
    if response.connection is not None and response.connection.transport is not None:
        response.connection.transport.abort()
    response.close()


def _error_text(error: Exception) -> str:
    return printable(str(error) or type(error).__name__, MAX_REASON_BYTES)


def _readable(text: bytes) -> str:
    return printable(" ".join(text.decode("ascii", "backslashreplace").split()), MAX_REASON_BYTES)
