"""The aiohttp transport, which retries requests as ``raftkv.client.retry`` decides."""

import asyncio
import contextlib
import json
import math
import socket
from collections import defaultdict, deque
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Generic, TypeVar
from weakref import WeakSet

import aiohttp

from raftkv.client.decoding import Lines, message, only_result, result_of
from raftkv.client.endpoint import Endpoint, Endpoints
from raftkv.client.errors import LeaseLost, NoAnswer, Unreachable
from raftkv.client.responses import (
    AUTHENTICATE,
    MAX_REPLY_BYTES,
    NOT_ENABLED,
    OK,
    TOKEN_EXPIRED,
    json_object,
    refusal,
    too_large,
)
from raftkv.client.retry import CHECK_SECONDS, CONNECT_SECONDS, Call, Monitor
from raftkv.errors import RaftKvError
from raftkv.schema import json_encode
from raftkv.schema.kv import RangeRequest, RangeResponse
from raftkv.tls.trust import Tls, handshake_failure

M = TypeVar("M")
T = TypeVar("T")
Read = Callable[[Endpoint, int, bytes, type[M]], M]

CLOSED = "the client is closed"

_PROBE = RangeRequest(key=b"\0", count_only=True)

_KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}
"""TCP keepalive options, in seconds and probes. macOS calls the idle time TCP_KEEPALIVE."""

_HEADERS = {"Content-Type": "application/json"}
_REQUIRE_LEADER = {"Grpc-Metadata-hasleader": "true"}
"""Makes a member without a leader end its streams instead of staying silent."""


class Http:
    """One client's connections to all members, from ``open`` or the first request until ``close``."""

    def __init__(
        self,
        endpoints: Endpoints,
        timeout: float,
        login: tuple[str, str] | None = None,
        tls: Tls | None = None,
    ) -> None:
        """``login`` is a user name and password, and ``tls`` holds the certificates for https."""
        self._tls = tls or Tls()
        self._login = login
        self._token: str | None = None
        self._logging_in: defaultdict[Endpoint, asyncio.Lock] = defaultdict(asyncio.Lock)
        self.endpoints = endpoints
        self.timeout = timeout
        self._session: aiohttp.ClientSession | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._streams: WeakSet[Stream[Any]] = WeakSet()
        self._monitors: dict[Endpoint, Monitor] = {}
        self._tasks: set[asyncio.Task[Any]] = set()
        self._last_requests: set[asyncio.Task[Any]] = set()
        self.closed = False
        """Whether the client was closed, and has not been opened again."""

    async def open(self) -> None:
        """Create the connection pool without connecting. Raises ConfigError for unusable TLS files."""
        self.closed = False
        self._pool()

    def _pool(self) -> aiohttp.ClientSession:
        if self.closed:
            raise RuntimeError(CLOSED)
        if self._session is None:
            uses_tls = any(endpoint.scheme == "https" for endpoint in self.endpoints.all)
            context = self._tls.context() if uses_tls else True
            # no limit: each stream and each waiting lock holds a connection
            self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0, ssl=context))
            self._loop = asyncio.get_running_loop()
        if self._loop is not asyncio.get_running_loop():
            raise RuntimeError("the client is open in another event loop: create one for each loop")
        return self._session

    @property
    def is_open(self) -> bool:
        """Whether there is a connection pool."""
        return self._session is not None

    async def close(self) -> None:
        """Close all connections. This goes on if the caller is cancelled."""
        await asyncio.shield(self._close())

    async def _close(self) -> None:
        try:
            if self._last_requests:
                await asyncio.wait(self._last_requests)
        finally:
            session, self._session, self.closed = self._session, None, True
            for task in self._tasks:
                task.cancel()
            if session is not None:
                await session.close()
            for stream in tuple(self._streams):
                stream.close()  # or its reader would wait forever
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def spawn(self, work: Coroutine[Any, Any, T], *, finish: bool = False) -> asyncio.Task[T]:
        """Start a task that ``close`` cancels, or with ``finish`` waits for."""
        task = asyncio.create_task(work)
        tasks = self._last_requests if finish else self._tasks
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        # Mark an error as retrieved, since whoever waited for it may have been cancelled.
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        return task

    def begin(self, what: str, *, repeatable: bool, seconds: float | None = None) -> Call:
        """Return the retry state of a call that may take ``seconds``, by default the client's timeout."""
        deadline = asyncio.get_running_loop().time() + (self.timeout if seconds is None else seconds)
        return Call(self.endpoints, deadline, repeatable=repeatable, what=what)

    async def call(
        self, path: str, request: Any, reply: type[M], *, repeatable: bool, streamed: bool = False
    ) -> M:
        """Send a request, retrying where that is safe, and return the response.

        ``streamed`` means that the response is a stream of one message. Raises the errors of ``Call.after``.
        """
        call = self.begin(path, repeatable=repeatable)
        return await self.send(call, path, request, reply, streamed=streamed)

    async def send(self, call: Call, path: str, request: Any, reply: type[M], *, streamed: bool = False) -> M:
        """Like ``call``, with a given retry state."""
        clock = asyncio.get_running_loop().time
        body = json_encode.encode(request)
        read: Read[M] = only_result if streamed else message
        while True:
            try:
                status, raw = await self._post(call.endpoint, path, body, call.attempt_timeout(clock()))
                response = read(call.endpoint, status, raw, reply)
            except RaftKvError as error:
                pause = call.after(error, clock())
                if self.closed:
                    raise
                await asyncio.sleep(pause)
            else:
                call.succeeded(clock())
                return response

    async def ask(
        self,
        endpoint: Endpoint,
        path: str,
        request: Any,
        reply: type[M],
        *,
        streamed: bool = False,
        seconds: float | None = None,
    ) -> M:
        """Send a request to one member, without retries. ``streamed`` is as for ``call``."""
        seconds = self.timeout if seconds is None else seconds
        status, raw = await self._post(endpoint, path, json_encode.encode(request), seconds)
        read: Read[M] = only_result if streamed else message
        return read(endpoint, status, raw, reply)

    async def wait(self, path: str, request: Any, reply: type[M], lost: asyncio.Event) -> M:
        """Send a request that may block indefinitely.

        Raises OutcomeUnknown if the member stops serving, and LeaseLost if ``lost`` is set.
        """
        clock = asyncio.get_running_loop().time
        body = json_encode.encode(request)
        call = self.begin(path, repeatable=False)
        while True:
            try:
                status, raw = await self._post_and_wait(call.endpoint, path, body, lost)
                return message(call.endpoint, status, raw, reply)
            except RaftKvError as error:
                await asyncio.sleep(call.after_wait(error, clock()))

    async def _post_and_wait(
        self, endpoint: Endpoint, path: str, body: bytes, lost: asyncio.Event
    ) -> tuple[int, bytes]:
        failure: asyncio.Future[RaftKvError] = asyncio.get_running_loop().create_future()
        unmonitor = self.monitor(
            endpoint, lambda error: None if failure.done() else failure.set_result(error)
        )
        answer, loss = self.spawn(self._post(endpoint, path, body, None)), self.spawn(lost.wait())
        try:
            outcomes: set[asyncio.Future[Any]] = {answer, loss, failure}
            await asyncio.wait(outcomes, return_when="FIRST_COMPLETED")
            if loss.done() or answer.cancelled():
                raise LeaseLost("the lease ended during the wait")
            if not answer.done():
                raise failure.result()
            return answer.result()
        finally:
            unmonitor()
            answer.cancel()
            loss.cancel()

    def monitor(self, endpoint: Endpoint, end: Callable[[RaftKvError], object]) -> Callable[[], None]:
        """Call ``end`` if a member stops serving, until the returned function is called."""
        self._pool()
        if (monitor := self._monitors.get(endpoint)) is None:
            suspected = asyncio.Event()
            monitor = self._monitors[endpoint] = Monitor(
                self.endpoints, endpoint, self.timeout, suspected.set
            )
            probing = self.spawn(self._probe(endpoint, monitor, suspected))
            probing.add_done_callback(lambda _: self._forget(endpoint, monitor))
        monitor.waits.add(end)
        return lambda: monitor.waits.discard(end)

    async def _probe(self, endpoint: Endpoint, monitor: Monitor, suspected: asyncio.Event) -> None:
        clock = asyncio.get_running_loop().time
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_SECONDS):
                    await suspected.wait()
            if not monitor.waits:
                self._forget(endpoint, monitor)
                return
            try:
                await self.send(monitor.probe(clock()), "/v3/kv/range", _PROBE, RangeResponse)
            except RaftKvError as error:
                monitor.failed(error)
            suspected.clear()

    def _forget(self, endpoint: Endpoint, monitor: Monitor) -> None:
        monitor.close()
        if self._monitors.get(endpoint) is monitor:
            del self._monitors[endpoint]

    async def _post(
        self, endpoint: Endpoint, path: str, body: bytes, seconds: float | None
    ) -> tuple[int, bytes]:
        """Make one attempt, and return the status and body. Raises Unreachable, NoAnswer and WrongAnswer.

        If the token has expired, log in again and resend the request once.
        """
        if self._login is not None and self._token is None:
            await self._log_in(endpoint, seconds, None)
        token = self._token
        status, raw = await self._post_once(endpoint, path, body, seconds)
        if status != OK and self._login is not None:
            text = str(refusal(status, json_object(endpoint, status, raw)))
            if text in TOKEN_EXPIRED:
                await self._log_in(endpoint, seconds, token)
                return await self._post_once(endpoint, path, body, seconds)
        return status, raw

    async def _log_in(self, endpoint: Endpoint, seconds: float | None, old: str | None) -> None:
        """Replace the token ``old``, unless another call has already done so.

        There is no token without a login, or while authentication is disabled. Raises Refused and
        Unreachable; the request that needed the token was not sent.
        """
        if self._login is None:
            return
        async with self._logging_in[endpoint]:  # a frozen member must not hold up logins at the others
            if self._token != old:
                return
            name, password = self._login
            body = json.dumps({"name": name, "password": password}).encode()
            try:
                status, raw = await self._post_once(endpoint, AUTHENTICATE, body, seconds)
            except NoAnswer as error:
                raise Unreachable(str(error)) from error
            answer = json_object(endpoint, status, raw)
            if status != OK and str(refused := refusal(status, answer)) != NOT_ENABLED:
                raise refused
            self._token = str(answer.get("token", ""))

    async def _post_once(
        self, endpoint: Endpoint, path: str, body: bytes, seconds: float | None
    ) -> tuple[int, bytes]:
        with _as_outcome(endpoint):
            async with asyncio.timeout(None if seconds == math.inf else seconds):
                async with self._request(endpoint, path, body, seconds, _HEADERS) as response:
                    return response.status, await _content(endpoint, response)

    async def stream(
        self, endpoint: Endpoint, path: str, request: Any, reply: type[M], seconds: float
    ) -> "Stream[M]":
        """Open a stream of responses. Raises the same errors as ``Stream.next``."""
        body, headers = json_encode.encode(request), _HEADERS | _REQUIRE_LEADER
        await self._log_in(endpoint, seconds, self._token)  # etcd does not report an expired token on a watch
        with _as_outcome(endpoint):
            async with asyncio.timeout(seconds):
                response = await self._request(endpoint, path, body, seconds, headers)
                if response.status == OK:
                    _keep_alive(response)
                    stream = Stream(endpoint, response, reply)
                    self._streams.add(stream)
                    return stream
                async with response:
                    raw = await _content(endpoint, response)
        raise refusal(response.status, json_object(endpoint, response.status, raw))

    def _request(
        self,
        endpoint: Endpoint,
        path: str,
        body: bytes,
        seconds: float | None,
        headers: dict[str, str],
    ) -> Any:
        connect = CONNECT_SECONDS if seconds is None else min(CONNECT_SECONDS, seconds * 0.9)
        limits = aiohttp.ClientTimeout(total=None, connect=connect)
        url = endpoint.url + path
        if self._token and path != AUTHENTICATE:  # etcd would reject the login for an expired token
            headers = headers | {"Authorization": self._token}
        return self._pool().post(url, data=body, headers=headers, timeout=limits, allow_redirects=False)


class Stream(Generic[M]):
    """An open stream of responses from one member."""

    def __init__(self, endpoint: Endpoint, response: aiohttp.ClientResponse, reply: type[M]) -> None:
        self._endpoint = endpoint
        self._response = response
        self._reply = reply
        self._lines = Lines(endpoint)
        self._ready: deque[bytes] = deque()

    async def next(self, seconds: float) -> M:
        """Return the next response. Cancelling the call loses no data.

        Raises NoAnswer after ``seconds`` without data and at the end of the stream, Refused and WrongAnswer.
        """
        while not self._ready:
            with _as_outcome(self._endpoint):
                async with asyncio.timeout(seconds):
                    data = await self._response.content.readany()
            self._ready.extend(self._lines.feed(data) if data else self._lines.end())
            if not data and not self._ready:
                raise NoAnswer(f"{self._endpoint.url}: the stream ended")
        return result_of(self._endpoint, self._ready.popleft(), self._reply)

    def close(self) -> None:
        """Close the connection, which cancels the stream on the member."""
        self._response.close()


def _keep_alive(response: aiohttp.ClientResponse) -> None:
    """Enable TCP keepalive on a connection that may be idle for a long time."""
    transport = response.connection.transport if response.connection is not None else None
    found = transport.get_extra_info("socket") if transport is not None else None
    if found is None:
        return
    found.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE.items():
        with contextlib.suppress(AttributeError, OSError):  # Python or the kernel lacks the option
            found.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


async def _content(endpoint: Endpoint, response: aiohttp.ClientResponse) -> bytes:
    parts, size = [], 0
    async for part in response.content.iter_any():
        parts.append(part)
        size += len(part)
        if size > MAX_REPLY_BYTES:
            raise too_large(endpoint, response.status, MAX_REPLY_BYTES)
    return b"".join(parts)


@contextlib.contextmanager
def _as_outcome(endpoint: Endpoint) -> Iterator[None]:
    """Translate aiohttp's errors into Unreachable (not sent) or NoAnswer (possibly sent)."""
    try:
        yield
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
        refused = handshake_failure(error) if endpoint.scheme == "https" else ""
        raise Unreachable(f"{endpoint.url}: {refused or _reason(error)}") from error
    except (aiohttp.ClientError, OSError, TimeoutError) as error:
        if endpoint.scheme == "https" and (reason := handshake_failure(error)):
            raise Unreachable(f"{endpoint.url}: {reason}") from error
        raise NoAnswer(f"{endpoint.url}: no answer ({_reason(error)})") from error


def _reason(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorError):
        return error.os_error.strerror or str(error.os_error)
    return str(error) or type(error).__name__
