"""A client's way to one node: the JSON gateway at its URL, one attempt a request, and what came of it."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import TracebackType
from typing import Any, Self, TypeVar

from raftkv.client.endpoint import Endpoint
from raftkv.client.http import Stream
from raftkv.client.outcome import NoAnswer
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.clients.credentials import connections
from raftkv.lab.chaos.clients.wire import SeenRevision, delay_compaction, route_of, unlimited, workload_error
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse

M = TypeVar("M")

CALL_SECONDS = 3.0
"""Default request timeout in seconds. After it the outcome is unknown."""

WAIT_SECONDS = 7.0
"""Timeout in seconds for requests that wait for other clients: a lock or a campaign."""


class HttpPort:
    """A workload ``Port`` that sends each request once, to the JSON gateway of the node at ``url``.

    Use it in ``async with``. A request that could not be sent raises ``NotSent``. One that was rejected
    without effect raises an error that ``is_definite``. Any other error leaves the outcome unknown.
    ``WrongAnswer`` means that the response does not match the request. ``failure`` is the message of the last
    failed call or stream opening, and ``requests`` counts calls and streams.
    """

    def __init__(
        self,
        url: str,
        clock: Callable[[], float],
        seconds: float = CALL_SECONDS,
        seen: SeenRevision = unlimited,
    ) -> None:
        """Create a port with the run's ``clock`` and a request timeout of ``seconds``.

        Compactions wait until ``seen`` has reached their revision.
        """
        self._seen = seen
        self.failure = ""
        self.requests = 0
        self._http = connections([url], seconds)
        self._blocking = connections([url], WAIT_SECONDS)
        self._clock = clock

    async def __aenter__(self) -> Self:
        await asyncio.gather(self._http.open(), self._blocking.open())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.gather(self._http.close(), self._blocking.close())

    def now(self) -> float:
        """Return the run's time in seconds."""
        return self._clock()

    async def sleep(self, seconds: float) -> None:
        """Sleep for ``seconds``."""
        await asyncio.sleep(seconds)

    async def call(self, message: Any) -> Any:
        """Send a request once, and return its response."""
        self.requests += 1
        route = route_of(message)
        await delay_compaction(message, self._seen)
        try:
            http = self._blocking if route.waits else self._http
            return await http.ask(self._node, route.path, message, route.reply, streamed=route.streamed)
        except RaftKvError as error:
            self.failure = str(error)
            raise workload_error(error) from error

    @asynccontextmanager
    async def watch(self, request: WatchCreateRequest) -> AsyncIterator[AsyncIterator[WatchResponse]]:
        """Open a watch at the node and yield its responses unchanged, starting with "created"."""
        message = WatchRequest(create_request=request)
        async with self._stream("/v3/watch", message, WatchResponse) as responses:
            yield _until_canceled(responses)

    @asynccontextmanager
    async def observe(self, request: LeaderRequest) -> AsyncIterator[AsyncIterator[LeaderResponse]]:
        """Observe an election at the node."""
        async with self._stream("/v3/election/observe", request, LeaderResponse) as responses:
            yield responses

    @asynccontextmanager
    async def _stream(self, path: str, message: Any, reply: type[M]) -> AsyncIterator[AsyncIterator[M]]:
        self.requests += 1
        try:
            stream = await self._http.stream(self._node, path, message, reply, self._http.timeout)
        except RaftKvError as error:
            self.failure = str(error)
            raise workload_error(error) from error
        try:
            yield _responses(stream)
        finally:
            stream.close()

    @property
    def _node(self) -> Endpoint:
        return self._http.endpoints.all[0]


async def _responses(stream: Stream[M]) -> AsyncGenerator[M, None]:
    """Yield a stream's responses until it ends. A malformed line raises ``WrongAnswer``."""
    while True:
        try:
            response = await stream.next(patience=float("inf"))
        except NoAnswer:
            return
        except RaftKvError as error:
            raise workload_error(error) from error
        yield response


async def _until_canceled(responses: AsyncIterator[WatchResponse]) -> AsyncGenerator[WatchResponse, None]:
    async for response in responses:
        yield response
        if response.canceled:
            return
