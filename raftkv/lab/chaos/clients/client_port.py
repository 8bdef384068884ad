"""A client's way to the cluster through ``raftkv.client``: with its retries, its failover and its watches."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import singledispatchmethod
from types import TracebackType
from typing import Any, Self

from raftkv.client import Watch, results
from raftkv.client import watch as client_watch
from raftkv.client.outcome import Compacted, NoAnswer, WatchCanceled
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.clients.credentials import client, connections
from raftkv.lab.chaos.clients.http_port import CALL_SECONDS, WAIT_SECONDS, HttpPort
from raftkv.lab.chaos.clients.wire import SeenRevision, delay_compaction, route_of, unlimited, workload_error
from raftkv.schema import kv, lease
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import Event, FilterType, WatchCreateRequest, WatchResponse

RETRYABLE = (
    lease.LeaseKeepAliveRequest,
    lease.LeaseTimeToLiveRequest,
    lease.LeaseLeasesRequest,
    LeaderRequest,
)
"""Requests, other than key-value ones, that the client retries when it gets no response."""

FIRST_REVISION = 1
"""The lowest revision that a response header can contain."""


class ClientPort:
    """A workload ``Port`` that uses ``raftkv.client.Client``, with its retries, failover and watches.

    Use it in ``async with``. Key-value requests, transactions and watches go through the client's public
    methods. Its lease, lock and election objects each send several requests, while a workload needs single
    ones, so those go through its connection pool, under the same retry rules. ``failure`` is the message of
    the last failed call, and ``requests`` counts calls and streams.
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
        self._seen = seen
        self.failure = ""
        self.requests = 0
        self._client = client(urls, seconds)
        self._http = connections(urls, seconds)
        self._clock = clock

    async def __aenter__(self) -> Self:
        await self._http.open()
        await self._client.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._client.close()
        await self._http.close()

    def now(self) -> float:
        """Return the run's time in seconds."""
        return self._clock()

    async def sleep(self, seconds: float) -> None:
        """Sleep for ``seconds``."""
        await asyncio.sleep(seconds)

    async def call(self, message: Any) -> Any:
        """Send a request through the client, and convert its result to an API response."""
        self.requests += 1
        await delay_compaction(message, self._seen)
        try:
            return await self._do(message)
        except RaftKvError as error:
            self.failure = str(error)
            raise workload_error(error) from error

    @singledispatchmethod
    async def _do(self, message: Any) -> Any:
        route = route_of(message)
        repeatable = isinstance(message, RETRYABLE)
        if route.waits:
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
        try:
            async with watch:
                yield _responses(watch)
        except RaftKvError as error:
            self.failure = str(error)
            raise workload_error(error) from error

    @asynccontextmanager
    async def observe(self, request: LeaderRequest) -> AsyncIterator[AsyncIterator[LeaderResponse]]:
        """Observe an election directly at the first node, because ``Client`` hides duplicates."""
        self.requests += 1
        first = HttpPort(self._http.endpoints.all[0].url, self.now, self._http.timeout)
        async with first as port, port.observe(request) as responses:
            yield responses


async def _responses(watch: Watch) -> AsyncGenerator[WatchResponse, None]:
    """Yield a "created" response, then one response for each revision."""
    yield WatchResponse(header=_header(max(watch.next_revision - 1, FIRST_REVISION)), created=True)
    held: list[Event] = []
    try:
        async for event in watch:
            held.append(_event(event))
            if watch.next_revision > event.revision:  # this was the revision's last event
                yield WatchResponse(header=_header(event.revision), events=held)
                held = []
    except (Compacted, WatchCanceled) as error:
        compacted = error.revision if isinstance(error, Compacted) else 0
        header = _header(max(watch.next_revision - 1, compacted))
        yield WatchResponse(header, canceled=True, compact_revision=compacted, cancel_reason=str(error))


def _event(event: client_watch.Event) -> Event:
    return Event(type=event.type, kv=event.kv, prev_kv=event.prev_kv)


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
