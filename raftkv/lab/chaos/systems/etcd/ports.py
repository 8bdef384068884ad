"""The two implementations of a workload's ``Port``, which carry its requests to the system under test.

``HttpPort`` sends each request once, to one node. ``ClientPort`` goes through ``raftkv.client``, and so also
tests that client's retries and failover.
"""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from functools import singledispatchmethod
from types import TracebackType
from typing import Any, NamedTuple, Self

from raftkv.client import Watch, errors, results
from raftkv.client.endpoint import Endpoint
from raftkv.client.errors import Compacted, NoAnswer, WatchCanceled
from raftkv.client.http import Stream
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.clients.workers import CALL_SECONDS
from raftkv.lab.chaos.systems.etcd.credentials import client, connections
from raftkv.lab.workloads.port import NotSent, WrongAnswer
from raftkv.schema import kv, lease
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.methods import BLOCKING_REQUESTS, BY_PATH, Kind, response_of
from raftkv.schema.watch import Event, FilterType, WatchCreateRequest, WatchRequest, WatchResponse


class Route(NamedTuple):
    """A request's HTTP path and response type.

    A ``streamed`` response arrives as one line of a stream. A request that ``waits`` may block for as long as
    another client holds the lock or the leadership.
    """

    path: str
    reply: type
    streamed: bool = False
    waits: bool = False


ROUTES = {
    method.request: Route(
        method.path,
        response_of(method.request),
        streamed=method.kind is Kind.BIDI_STREAM,
        waits=method.request in BLOCKING_REQUESTS,
    )
    for method in BY_PATH.values()
    if method.kind is not Kind.SERVER_STREAM
}
"""The route of every request that can have a single response."""

HTTP_OK = 200

SEEN_SECONDS = 1.0
POLL_SECONDS = 0.02

SeenRevision = Callable[[], int]
"""Returns the revision up to which some watcher has recorded all changes."""


def unlimited() -> int:
    """Return the highest possible revision, so that no compaction has to wait."""
    return 2**63 - 1


def route_of(message: Any) -> Route:
    """Return a request's route. A request without one is a bug in the harness."""
    assert type(message) in ROUTES, f"no route for {type(message).__name__}"
    return ROUTES[type(message)]


def workload_error(error: RaftKvError) -> Exception:
    """Convert a client error to the exception that a workload expects from its port.

    A request that was never sent becomes ``NotSent``. A complete response that does not match its request
    becomes ``WrongAnswer``, which is a finding and not a failure. For all other errors, the client's rules
    decide whether they are definite.
    """
    reason = error.__cause__ if isinstance(error, errors.OutcomeUnknown) else error
    match reason:
        case errors.Unreachable():
            return NotSent(str(reason))
        case errors.WrongAnswer(status=status) if status == HTTP_OK:
            return WrongAnswer(str(reason))
    return error


async def delay_compaction(message: Any, seen: SeenRevision) -> None:
    """Delay a compaction until the watchers have recorded its revision. Raises ``NotSent`` on timeout.

    Otherwise the first clients after a restart could compact changes that no watcher has seen.
    """
    if not isinstance(message, kv.CompactionRequest):
        return
    clock = asyncio.get_running_loop().time
    deadline = clock() + SEEN_SECONDS
    while seen() < message.revision:
        if clock() >= deadline:
            raise NotSent(f"the watchers have not reached revision {message.revision} yet")
        await asyncio.sleep(POLL_SECONDS)


class _BasePort(ABC):
    """Base class of a port.

    ``failure`` is the message of the last failed call or stream, and ``requests`` counts calls and streams.
    """

    def __init__(self, clock: Callable[[], float], seen: SeenRevision) -> None:
        self._clock = clock
        self._seen = seen
        self.failure = ""
        self.requests = 0

    def now(self) -> float:
        """Return the run's time in seconds."""
        return self._clock()

    async def sleep(self, seconds: float) -> None:
        """Sleep for ``seconds``."""
        await asyncio.sleep(seconds)

    async def call(self, message: Any) -> Any:
        """Send a request, and return its response."""
        self.requests += 1
        await delay_compaction(message, self._seen)
        with self._noting_failure():
            return await self._send(message)

    @abstractmethod
    async def _send(self, message: Any) -> Any:
        """Send a request, and return its response. Raises the client's errors."""

    @contextmanager
    def _noting_failure(self) -> Iterator[None]:
        """Keep the message of a client's error, and raise what a workload expects in its place."""
        try:
            yield
        except RaftKvError as error:
            self.failure = str(error)
            raise workload_error(error) from error


# ---------------------------------------------------------------- one attempt at one node


WAIT_SECONDS = 7.0
"""Timeout in seconds for requests that wait for other clients: a lock or a campaign."""


class HttpPort(_BasePort):
    """A workload ``Port`` that sends each request once, to the JSON gateway of the node at ``url``.

    Use it in ``async with``. A request that could not be sent raises ``NotSent``. One that was rejected
    without effect raises an error that ``is_definite``. Any other error leaves the outcome unknown.
    ``WrongAnswer`` means that the response does not match the request.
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
        super().__init__(clock, seen)
        self._http = connections([url], seconds)
        self._blocking = connections([url], WAIT_SECONDS)  # for requests that may block, such as a lock

    async def __aenter__(self) -> Self:
        await self._http.open()  # this does not suspend, so a cancellation cannot leave one pool open
        await self._blocking.open()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:  # not with gather: a task that is cancelled before it starts would leave its pool open
            await self._http.close()
        finally:
            await self._blocking.close()

    async def _send(self, message: Any) -> Any:
        route = route_of(message)
        http = self._blocking if route.waits else self._http
        return await http.ask(self._node, route.path, message, route.reply, streamed=route.streamed)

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
    async def _stream[M](self, path: str, message: Any, reply: type[M]) -> AsyncIterator[AsyncIterator[M]]:
        self.requests += 1
        with self._noting_failure():
            stream = await self._http.stream(self._node, path, message, reply, self._http.timeout)
        try:
            yield _responses(stream)
        finally:
            stream.close()

    @property
    def _node(self) -> Endpoint:
        return self._http.endpoints.all[0]


async def _responses[M](stream: Stream[M]) -> AsyncGenerator[M]:
    """Yield a stream's responses until it ends. A malformed line raises ``WrongAnswer``."""
    while True:
        try:
            response = await stream.next(seconds=float("inf"))
        except NoAnswer:
            return
        except RaftKvError as error:
            raise workload_error(error) from error
        yield response


async def _until_canceled(responses: AsyncIterator[WatchResponse]) -> AsyncGenerator[WatchResponse]:
    async for response in responses:
        yield response
        if response.canceled:
            return


# ---------------------------------------------------------------- through raftkv.client

RETRYABLE = (
    lease.LeaseKeepAliveRequest,
    lease.LeaseTimeToLiveRequest,
    lease.LeaseLeasesRequest,
    LeaderRequest,
)
"""Requests, other than key-value ones, that the client retries when it gets no response."""

FIRST_REVISION = 1
"""The lowest revision that a response header can contain."""


_acting_port: ContextVar[ClientPort | None] = ContextVar("acting_port", default=None)
"""The port whose call or watch is running. The tasks that its client starts inherit it."""


class ClientPort(_BasePort):
    """A workload ``Port`` that uses ``raftkv.client.Client``, with its retries, failover and watches.

    Use it in ``async with``. Key-value requests, transactions and watches go through the client's public
    methods. Its lease, lock and election objects each send several requests, while a workload needs single
    ones, so those go through its connection pool, under the same retry rules.
    """

    def __init__(
        self,
        urls: Sequence[str],
        clock: Callable[[], float],
        seconds: float = CALL_SECONDS,
        seen: SeenRevision = unlimited,
    ) -> None:
        """Create a port that tries ``urls`` in order, with ``seconds`` for all attempts together.

        Compactions wait until ``seen`` has reached their revision.
        """
        super().__init__(clock, seen)
        self._client = client(urls, seconds)
        self._http = connections(urls, seconds)

    async def __aenter__(self) -> Self:
        await self._http.open()
        await self._client.__aenter__()
        logging.getLogger("raftkv.client").addFilter(self)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._client.close()
        await self._http.close()
        logging.getLogger("raftkv.client").removeFilter(self)

    def filter(self, record: logging.LogRecord) -> bool:
        """Drop the warnings of this port's own client, because outages are expected."""
        return record.levelno > logging.WARNING or _acting_port.get() is not self

    @contextmanager
    def _acting(self) -> Iterator[None]:
        """Mark this port as the active one during a block, so that ``filter`` drops its client's warnings."""
        token = _acting_port.set(self)
        try:
            yield
        finally:
            _acting_port.reset(token)

    async def _send(self, message: Any) -> Any:
        """Send a request through the client, and convert its result to an API response."""
        with self._acting():
            return await self._do(message)

    @singledispatchmethod
    async def _do(self, message: Any) -> Any:
        """Send a request that has no method of its own below, through the client's connection pool."""
        route = route_of(message)
        repeatable = isinstance(message, RETRYABLE)
        if route.waits:  # a request that may block, such as a lock
            waiting: Coroutine[Any, Any, Any] = self._http.wait(
                route.path, message, route.reply, asyncio.Event()
            )
            try:
                return await asyncio.wait_for(waiting, WAIT_SECONDS)
            except TimeoutError:
                raise NoAnswer(f"no response in {WAIT_SECONDS:g} s") from None
        return await self._http.call(
            route.path, message, route.reply, repeatable=repeatable, streamed=route.streamed
        )

    @_do.register
    async def _(self, message: kv.RangeRequest) -> Any:
        options = {
            name: getattr(message, name)
            for name in ("limit", "revision", "serializable", "keys_only", "count_only")
        }
        end = message.range_end or message.key + b"\0"
        found = await self._client.get_range(message.key, end, **options)
        return _range(found)

    @_do.register
    async def _(self, message: kv.PutRequest) -> Any:
        written = await self._client.put(
            message.key, message.value, lease=message.lease, prev_kv=message.prev_kv
        )
        return _put(written)

    @_do.register
    async def _(self, message: kv.DeleteRangeRequest) -> Any:
        end = message.range_end or message.key + b"\0"
        return _deleted(await self._client.delete_range(message.key, end, prev_kv=message.prev_kv))

    @_do.register
    async def _(self, message: kv.TxnRequest) -> Any:
        txn = self._client.txn().when(*message.compare).then(*message.success).otherwise(*message.failure)
        return _txn(await txn.commit())

    @_do.register
    async def _(self, message: kv.CompactionRequest) -> Any:
        revision = await self._client.compact(message.revision, physical=message.physical)
        return kv.CompactionResponse(header=_header(revision))

    @asynccontextmanager
    async def watch(self, request: WatchCreateRequest) -> AsyncIterator[AsyncIterator[WatchResponse]]:
        """Open the client's watch, which fails over to other nodes. Each revision is one response."""
        self.requests += 1
        end = request.range_end or None
        watch = self._client.watch(
            request.key,
            end,
            start_revision=request.start_revision,
            prev_kv=request.prev_kv,
            filters=[FilterType(one) for one in request.filters],
        )
        with self._noting_failure(), self._acting():
            async with watch:
                yield _by_revision(watch)

    @asynccontextmanager
    async def observe(self, request: LeaderRequest) -> AsyncIterator[AsyncIterator[LeaderResponse]]:
        """Observe an election directly at the first node, because ``Client`` hides duplicates."""
        self.requests += 1
        first = HttpPort(self._http.endpoints.all[0].url, self.now, self._http.timeout)
        async with first as port, port.observe(request) as responses:
            yield responses


async def _by_revision(watch: Watch) -> AsyncGenerator[WatchResponse]:
    """Yield a "created" response, then one response for each revision."""
    yield WatchResponse(header=_header(max(watch.next_revision - 1, FIRST_REVISION)), created=True)
    events: list[Event] = []
    try:
        async for event in watch:
            events.append(Event(type=event.type, kv=event.kv, prev_kv=event.prev_kv))
            if watch.next_revision > event.revision:  # this was the revision's last event
                yield WatchResponse(header=_header(event.revision), events=events)
                events = []
    except (Compacted, WatchCanceled) as error:
        compacted = error.revision if isinstance(error, Compacted) else 0
        header = _header(max(watch.next_revision - 1, compacted))
        yield WatchResponse(header, canceled=True, compact_revision=compacted, cancel_reason=str(error))


def _header(revision: int) -> kv.ResponseHeader:
    return kv.ResponseHeader(revision=revision)


def _range(found: results.Found) -> kv.RangeResponse:
    return kv.RangeResponse(header=_header(found.revision), kvs=found.kvs, more=found.more, count=found.count)


def _put(written: results.Written) -> kv.PutResponse:
    return kv.PutResponse(header=_header(written.revision), prev_kv=written.prev_kv)


def _deleted(deleted: results.Deleted) -> kv.DeleteRangeResponse:
    header = _header(deleted.revision)
    return kv.DeleteRangeResponse(header=header, deleted=deleted.deleted, prev_kvs=deleted.prev_kvs)


def _txn(committed: results.Committed) -> kv.TxnResponse:
    responses = [_response(one) for one in committed.results]
    return kv.TxnResponse(
        header=_header(committed.revision), succeeded=committed.succeeded, responses=responses
    )


def _response(result: results.Result) -> kv.ResponseOp:
    match result:
        case results.Found():
            return kv.ResponseOp(response_range=_range(result))
        case results.Written():
            return kv.ResponseOp(response_put=_put(result))
        case results.Deleted():
            return kv.ResponseOp(response_delete_range=_deleted(result))
    return kv.ResponseOp(response_txn=_txn(result))
