"""The aiohttp transport, which retries requests as ``raftkv.client.retry`` decides."""

import asyncio
import contextlib
import json
import math
import socket
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from ssl import SSLContext
from typing import Any, Generic, TypeVar
from weakref import WeakSet

import aiohttp

from raftkv.client.classification import Reaction, classify
from raftkv.client.credentials import STALLED_LOGIN_SECONDS, Credentials, current_context, headers_for
from raftkv.client.decoding import Lines, message, only_result, result_of
from raftkv.client.endpoint import Endpoint, Endpoints
from raftkv.client.errors import LeaseLost, NoAnswer, Refused, Unreachable
from raftkv.client.responses import (
    AUTHENTICATE,
    MAX_REPLY_BYTES,
    OK,
    json_object,
    refusal,
    too_large,
)
from raftkv.client.retry import ATTEMPT_SECONDS, CHECK_SECONDS, CONNECT_SECONDS, Call, Monitor
from raftkv.client.suspend import SuspendDetector
from raftkv.errors import RaftKvError
from raftkv.platform import clock
from raftkv.schema import json_encode
from raftkv.schema.kv import RangeRequest, RangeResponse
from raftkv.tls.trust import Tls, handshake_failure

M = TypeVar("M")
T = TypeVar("T")
Read = Callable[[Endpoint, int, bytes], M]
"""Decodes a response from its member, HTTP status and body. Raises Refused and WrongAnswer."""

CLOSED = "the client is closed"

_PROBE = RangeRequest(key=b"\0", count_only=True)

_KEEPALIVE = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 3}
"""TCP keepalive options, in seconds and probes. macOS calls the idle time TCP_KEEPALIVE."""

MAX_LOGIN_SECONDS = 30.0
"""Longest timeout of a login. Other calls wait for it, so even a call without a timeout needs one."""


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
        self._context: Callable[[], SSLContext] | None = None
        self._credentials = Credentials(login, tls)
        self._logins: dict[Endpoint, asyncio.Task[None]] = {}
        self.suspends = SuspendDetector()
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
            self._context = current_context(self._tls) if uses_tls else None
            # no limit: each stream and each waiting lock holds a connection
            self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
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
        deadline = clock.now() + (self.timeout if seconds is None else seconds)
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
        body = json_encode.encode(request)
        read = _reader(reply, streamed=streamed)
        while True:
            try:
                seconds = call.attempt_timeout(clock.now())
                response = await self._post(call.endpoint, path, body, seconds, read)
            except RaftKvError as error:
                pause = call.after(error, clock.now())
                if self.closed:
                    raise
                await asyncio.sleep(pause)
            else:
                call.succeeded(clock.now())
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
        read = _reader(reply, streamed=streamed)
        return await self._post(endpoint, path, json_encode.encode(request), seconds, read)

    async def wait(self, path: str, request: Any, reply: type[M], lost: asyncio.Event) -> M:
        """Send a request that may block indefinitely.

        Raises OutcomeUnknown if the member stops serving, and LeaseLost if ``lost`` is set.
        """
        body = json_encode.encode(request)
        call = self.begin(path, repeatable=False)
        while True:
            try:
                return await self._post_and_wait(call.endpoint, path, body, _reader(reply), lost)
            except RaftKvError as error:
                await asyncio.sleep(call.after_wait(error, clock.now()))

    async def _post_and_wait(
        self, endpoint: Endpoint, path: str, body: bytes, read: Read[M], lost: asyncio.Event
    ) -> M:
        failure: asyncio.Future[RaftKvError] = asyncio.get_running_loop().create_future()
        unmonitor = self.monitor(
            endpoint, lambda error: None if failure.done() else failure.set_result(error)
        )
        answer, loss = self.spawn(self._post(endpoint, path, body, math.inf, read)), self.spawn(lost.wait())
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
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_SECONDS):
                    await suspected.wait()
            if not monitor.waits:
                self._forget(endpoint, monitor)
                return
            try:
                await self.send(monitor.probe(clock.now()), "/v3/kv/range", _PROBE, RangeResponse)
            except RaftKvError as error:
                monitor.failed(error)
            suspected.clear()

    def _forget(self, endpoint: Endpoint, monitor: Monitor) -> None:
        monitor.close()
        if self._monitors.get(endpoint) is monitor:
            del self._monitors[endpoint]

    async def _post(self, endpoint: Endpoint, path: str, body: bytes, seconds: float, read: Read[M]) -> M:
        """Make one attempt, and repeat it at once if the member asks for a login.

        Raises Unreachable, NoAnswer, Refused and WrongAnswer.
        """

        async def attempt() -> M:
            token = await self._token(endpoint, seconds)
            with self._credentials.presenting(token):
                return read(endpoint, *await self._exchange(endpoint, path, body, seconds, token))

        try:
            return await attempt()
        except Refused as error:
            if classify(error).reaction is not Reaction.LOG_IN:
                raise
        return await attempt()

    async def _token(self, endpoint: Endpoint, seconds: float) -> str:
        """Return the token, after a login if one is due. Raises Refused and Unreachable."""
        while (token := self._credentials.token) is None:
            if self._logins and endpoint not in self._logins:
                await asyncio.wait(self._logins.values(), timeout=min(STALLED_LOGIN_SECONDS, seconds / 2))
            if self._credentials.token is None:
                await self._join_login(endpoint, seconds)
        return token

    async def _join_login(self, endpoint: Endpoint, seconds: float) -> None:
        """Wait for the login at a member, and start it unless another call has.

        The login outlasts a call that gives up, so that the next call keeps its place in the member's queue.
        """
        if (login := self._logins.get(endpoint)) is None:
            login = self._logins[endpoint] = self.spawn(self._log_in(endpoint, max(seconds, ATTEMPT_SECONDS)))
            login.add_done_callback(lambda _: self._logins.pop(endpoint))
        await asyncio.wait({login}, timeout=None if seconds == math.inf else seconds)
        if login.cancelled() or not login.done():
            raise Unreachable(f"{endpoint.url}: no answer to the login") from TimeoutError()
        login.result()

    async def _log_in(self, endpoint: Endpoint, seconds: float) -> None:
        seconds = min(seconds, MAX_LOGIN_SECONDS)
        with self._credentials.logging_in() as request:
            body = json.dumps(request).encode()
            status, raw = await self._exchange(endpoint, AUTHENTICATE, body, seconds, token="")
            answer = json_object(endpoint, status, raw)
            if status != OK:
                raise refusal(status, answer)
            self._credentials.token = str(answer.get("token", ""))

    async def _exchange(
        self, endpoint: Endpoint, path: str, body: bytes, seconds: float, token: str
    ) -> tuple[int, bytes]:
        """Send one request, and return the status and body of its response."""
        with _as_outcome(endpoint):
            async with asyncio.timeout(None if seconds == math.inf else seconds):
                async with self._request(endpoint, path, body, seconds, headers_for(token)) as response:
                    return response.status, await _content(endpoint, response)

    async def stream(
        self, endpoint: Endpoint, path: str, request: Any, reply: type[M], seconds: float
    ) -> "Stream[M]":
        """Open a stream of responses. Raises the same errors as ``Stream.next``."""
        token = await self._token(endpoint, seconds)
        body, headers = json_encode.encode(request), headers_for(token, is_stream=True)
        with self._credentials.presenting(token), _as_outcome(endpoint):
            async with asyncio.timeout(seconds):
                response = await self._request(endpoint, path, body, seconds, headers)
                if response.status == OK:
                    _keep_alive(response)
                    stream = Stream(endpoint, response, reply, self._credentials, token)
                    self._streams.add(stream)
                    return stream
                async with response:
                    raw = await _content(endpoint, response)
            raise refusal(response.status, json_object(endpoint, response.status, raw))

    def _request(
        self, endpoint: Endpoint, path: str, body: bytes, seconds: float, headers: dict[str, str]
    ) -> Any:
        return self._pool().post(
            endpoint.url + path,
            data=body,
            headers=headers,
            timeout=aiohttp.ClientTimeout(total=None, connect=min(CONNECT_SECONDS, seconds * 0.9)),
            allow_redirects=False,
            ssl=self._context() if self._context else True,
        )


class Stream(Generic[M]):
    """An open stream of responses from one member."""

    def __init__(
        self,
        endpoint: Endpoint,
        response: aiohttp.ClientResponse,
        reply: type[M],
        credentials: Credentials,
        token: str,
    ) -> None:
        """``token`` is the one with which the stream was opened."""
        self._credentials = credentials
        self._token = token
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
        with self._credentials.presenting(self._token):
            reply = result_of(self._endpoint, self._ready.popleft(), self._reply)
        if reason := getattr(reply, "cancel_reason", ""):
            self._credentials.note_cancellation(reason, self._token)
        return reply

    def close(self) -> None:
        """Close the connection, which cancels the stream on the member."""
        self._response.close()


def _reader(reply: type[M], *, streamed: bool = False) -> Read[M]:
    """Return the decoder of a response. ``streamed`` means that it is a stream of one message."""
    decode = only_result if streamed else message
    return lambda endpoint, status, raw: decode(endpoint, status, raw, reply)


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
