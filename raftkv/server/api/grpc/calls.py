"""gRPC calls: the same services as the JSON gateway, with protobuf messages.

Error codes and texts follow grpc-go, in the version that etcd 3.5.30 is built with.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import aclosing
from functools import partial
from itertools import chain
from typing import Any, Final

from raftkv.errors import InvalidRequest, RaftKvError
from raftkv.schema import protobuf
from raftkv.schema.auth import AuthenticateRequest
from raftkv.schema.health import HealthCheckRequest
from raftkv.schema.watch import WatchRequest
from raftkv.server.api.call_metrics import PATHS, VERSION_HEADER, Call, is_overloaded
from raftkv.server.api.call_options import CallOptions, address_of, check_deadline, options_of
from raftkv.server.api.grpc import replies
from raftkv.server.api.grpc.headers import Headers, PreparedCall
from raftkv.server.api.grpc.key_reads import KeyReads
from raftkv.server.api.grpc.message_reader import ENCODINGS, Compressed, MessageReader, decompress, prefix
from raftkv.server.api.grpc.receivers import Start, StreamCall, UnaryCall, start_task
from raftkv.server.api.grpc.sender import Sender
from raftkv.server.api.grpc.stream import DiscardReceiver, Receiver, StartCall, Stream
from raftkv.server.api.grpc.watch_messages import WatchMessages
from raftkv.server.api.http import streams
from raftkv.server.api.http.body import Budgets, RequestDecoder
from raftkv.server.api.http.gateway import PARTS_PER_OPERATION
from raftkv.server.api.routes import (
    SMALL_RESPONSE_ITEMS,
    AnyRoute,
    DuplexRoute,
    Route,
    Routes,
    StreamRoute,
    item_count,
)
from raftkv.server.api.status import (
    INTERNAL_CODE,
    UNIMPLEMENTED_CODE,
    CallFailed,
    Status,
    unavailable,
)
from raftkv.server.auth.principal import acting_as
from raftkv.server.node.node import Node
from raftkv.server.node.renewals import MAX_BATCH_LEASES
from raftkv.server.runtime.scheduler import Scheduler
from raftkv.server.service import health
from raftkv.server.service.checks import MESSAGE_OVERHEAD_BYTES, NEEDS_NO_TOKEN

CONCURRENCY_PATHS: Final = {
    "/v3/lock/lock": ("v3lockpb.Lock", "Lock"),
    "/v3/lock/unlock": ("v3lockpb.Lock", "Unlock"),
    "/v3/election/campaign": ("v3electionpb.Election", "Campaign"),
    "/v3/election/proclaim": ("v3electionpb.Election", "Proclaim"),
    "/v3/election/leader": ("v3electionpb.Election", "Leader"),
    "/v3/election/observe": ("v3electionpb.Election", "Observe"),
    "/v3/election/resign": ("v3electionpb.Election", "Resign"),
}
METADATA: Final = {
    "grpc-timeout": "Grpc-Timeout",
    "hasleader": "Grpc-Metadata-hasleader",
    "token": "Grpc-Metadata-token",
    "authorization": "Authorization",
    "client-api-version": VERSION_HEADER,
}
UNMARSHAL: Final = "failed to unmarshal the received message:"
RANGE: Final = "/etcdserverpb.KV/Range"
HEALTH: Final = "grpc.health.v1.Health"
CONTENT_TYPE: Final = "application/grpc"

NOT_READING: Final = unavailable("raftkv: the client did not read its stream in time")

BACKOFF_SECONDS: Final = 0.1
"""Delay before a stream ends at a limit: etcd's Go client 3.5.1 opens the next one without any backoff."""


class GrpcCalls:
    """A member's gRPC methods. ``budgets`` limit the memory used by incomplete messages."""

    def __init__(self, node: Node, routes: Routes, budgets: Budgets) -> None:
        self._node = node
        self._routes = routes
        self._budgets = budgets
        self._limit = node.config.max_request_bytes + MESSAGE_OVERHEAD_BYTES
        self._write_seconds = node.config.max_write_seconds
        self._max_parts = max(protobuf.MAX_PARTS, PARTS_PER_OPERATION * node.config.max_txn_ops)
        self._decoder = RequestDecoder(node.scheduler, budgets.calls, self._max_parts)
        self._watch = WatchMessages(lambda: node.machine.store, self._limit)
        paths = {**PATHS, **CONCURRENCY_PATHS}
        self.methods: dict[str, AnyRoute] = {
            f"/{service}/{name}": routes.by_path[path]
            for path, (service, name) in paths.items()
            if path in routes.by_path
        }
        self.methods["/etcdserverpb.Maintenance/Snapshot"] = routes.etcd_snapshot
        self.methods["/etcdserverpb.KV/RangeStream"] = routes.range_stream
        counts = routes.calls.methods
        self.methods[f"/{HEALTH}/Check"] = Route(HealthCheckRequest, health.check, counts[HEALTH, "Check"])
        self.methods[f"/{HEALTH}/Watch"] = StreamRoute(
            HealthCheckRequest, health.watch, counts[HEALTH, "Watch"]
        )
        ranges = self.methods[RANGE]
        assert isinstance(ranges, Route)
        self._key_reads = KeyReads(node, routes, ranges, self._plain(ranges))
        self._services = {path.split("/")[1] for path in self.methods}

    def begin(self, headers: Headers, name: str | None = None) -> StartCall:
        """Return a reusable function that starts a call with these headers on a stream.

        ``name`` is the common name of the client's certificate.
        """
        route = self.methods.get(headers.get(":path", ""))
        if route is None:
            return _rejecting(self._unknown(headers.get(":path", "")))
        encoding = headers.get("grpc-encoding", "")
        if encoding not in ENCODINGS:
            text = f'grpc: Decompressor is not installed for grpc-encoding "{encoding}"'
            return _rejecting(Status(UNIMPLEMENTED_CODE, 501, text))
        try:
            options = _options_of(headers)
        except InvalidRequest as error:
            return _rejecting(Status(INTERNAL_CODE, 500, f"malformed grpc-timeout: {error}"))
        if self._node.config.client_cert_auth:
            options = options._replace(name=name)
        reader = partial(MessageReader, limit=self._limit, encoding=encoding)
        if isinstance(route, Route):
            held = partial(reader, budget=self._budgets.calls)
            start = self._key_reads.start if route is self.methods[RANGE] else self._plain(route)
            return PreparedCall(partial(UnaryCall, held, start), options)
        held = partial(reader, budget=self._budgets.streams)
        return PreparedCall(partial(StreamCall, held, partial(self._stream, route)), options)

    def _unknown(self, path: str) -> Status:
        service, slash, name = path.removeprefix("/").rpartition("/")
        if not slash:
            return Status(UNIMPLEMENTED_CODE, 501, f'malformed method name: "{path}"')
        if service not in self._services:
            return Status(UNIMPLEMENTED_CODE, 501, f"unknown service {service}")
        return Status(UNIMPLEMENTED_CODE, 501, f"unknown method {name} for service {service}")

    # ---------------------------------------------------------------- unary calls

    def _plain(self, route: Route[Any]) -> Start:
        return partial(start_task, partial(self._unary, route))

    async def _unary(
        self, route: Route[Any], options: CallOptions, stream: Stream, data: bytes | RaftKvError
    ) -> None:
        """Serve a unary call. ``data`` is the request, or the error that occurred while receiving it."""
        try:
            request = await self._decode(route, data, stream)
            is_small = self._decoder.was_inline
        except RaftKvError as error:
            stream.end(replies.trailers_only(self._routes.calls.reject(error)))
            return
        with self._routes.calls.begin(route.counts, options.headers) as call:
            call.count_request(len(data))  # type: ignore[arg-type]  # it was decoded
            if route.request is AuthenticateRequest:
                options = options._replace(address=address_of(stream.transport))
            try:
                response = await self._routes.answer(route, request, options)
            except (RaftKvError, TimeoutError) as error:
                stream.end(replies.trailers_only(call.reject(error)))
                return
            if item_count(response) <= SMALL_RESPONSE_ITEMS:
                if is_small:
                    self._node.scheduler.record_small_request(response)
                message = protobuf.encode(response)
                call.count_response(len(message))
                if stream.answer(replies.HEADERS, prefix(len(message)) + message, replies.OK):
                    return
                size, pieces = len(message), iter((message,))
            else:
                size, pieces = await _in_pieces(response, self._node.scheduler)
                call.count_response(size)
            stream.begin(replies.HEADERS)
            await stream.send(chain((prefix(size),), pieces), self._write_seconds, self._node.scheduler.next)
            stream.end(replies.OK)

    async def _decode(self, route: AnyRoute, data: bytes | RaftKvError, stream: Stream) -> Any:
        """Decompress and decode a request, or raise ``data`` if it is an error."""
        if isinstance(data, RaftKvError):
            raise data
        try:
            if isinstance(data, Compressed):  # it may expand a thousandfold, so it is always queued
                await self._decoder.wait_turn(len(data), stream.reading_paused)
                return protobuf.decode(route.request, decompress(data, self._limit), self._max_parts)
            return await self._decoder.read(protobuf.decode, route.request, data, stream.reading_paused)
        except InvalidRequest as error:
            what = "error unmarshalling request:" if isinstance(route, Route) else UNMARSHAL
            raise CallFailed(f"grpc: {what} {error}", INTERNAL_CODE) from None

    # ---------------------------------------------------------------- streaming calls

    async def _stream(
        self, route: StreamRoute | DuplexRoute, options: CallOptions, stream: Stream, reader: MessageReader
    ) -> None:
        """Serve a streaming call. Responses may start while requests are still arriving."""
        with self._routes.calls.begin(route.counts, options.headers, stream=True) as call:
            sender = Sender(stream, call, None if route.request is WatchRequest else self._write_seconds)
            requests = self._requests(route, reader, stream, call)
            try:
                check_deadline(options.seconds)
                caller, options = await self._routes.caller_of(
                    options._replace(token="") if route.request in NEEDS_NO_TOKEN else options
                )
                scope = streams.stream_scope(
                    self._node, options.seconds, stream.transport, needs_leader=options.needs_leader
                )
                if isinstance(route, StreamRoute):
                    responses = self._responses(route, requests)
                elif route.batched is not None:
                    responses = route.batched(_batches(requests, reader))
                else:
                    responses = route.call(requests)
                with acting_as(caller):
                    async with aclosing(requests), scope, aclosing(responses):
                        async for response in responses:
                            if type(response) is tuple:  # a batch, which has had to wait
                                await sender.send(([protobuf.encode(one)] for one in response), yields=False)
                            else:
                                await sender.send(self._messages(response))
            except (RaftKvError, TimeoutError) as error:
                if is_overloaded(error):
                    reader.close()
                    await asyncio.sleep(BACKOFF_SECONDS)
                sender.end(call.interrupt(error))
            except streams.ClientGone:
                sender.end(call.fail(NOT_READING))
            else:
                sender.end(None)

    async def _responses(
        self, route: StreamRoute, requests: AsyncGenerator[Any, None]
    ) -> AsyncGenerator[Any, None]:
        """Yield the responses to the one request of a server-streaming call."""
        request = await anext(requests, None)
        if request is None:
            raise CallFailed("EOF")
        self._routes.check(request)
        async with aclosing(route.call(request)) as responses:
            async for response in responses:
                yield response

    async def _requests(
        self, route: AnyRoute, reader: MessageReader, stream: Stream, call: Call
    ) -> AsyncGenerator[Any, None]:
        """Yield requests as they arrive. Raises RaftKvError for an invalid one."""
        while True:
            data = reader.next()
            if data is None:
                if reader.is_over:
                    return
                await reader.wait()
                continue
            request = await self._decode(route, data, stream)
            call.count_request(len(data))
            yield request

    def _messages(self, response: Any) -> Iterable[list[bytes] | None]:
        if isinstance(response, list):
            return self._watch.messages(response)
        return ([protobuf.encode(response)],)


async def _batches(requests: AsyncIterator[Any], reader: MessageReader) -> AsyncGenerator[list[Any], None]:
    """Group the requests that have already arrived. Those before an invalid one are still yielded."""
    async for first in requests:
        batch = [first]
        try:
            while reader.has_next and len(batch) < MAX_BATCH_LEASES:
                batch.append(await anext(requests))
        except RaftKvError:
            yield batch
            raise
        yield batch


async def _in_pieces(response: Any, scheduler: Scheduler) -> tuple[int, Iterator[bytes]]:
    """Return the size of a large response, and an iterator that encodes it lazily."""
    sizes: dict[int, int] = {}
    steps = protobuf.size_in_steps(response, sizes)
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value, protobuf.encode_pieces(response, sizes)
        await scheduler.next()


def _rejecting(status: Status) -> StartCall:
    headers = replies.trailers_only(status)

    def reject(stream: Stream) -> Receiver:
        stream.end(headers)
        return DiscardReceiver()

    return reject


def is_grpc(headers: Headers) -> bool:
    """Return whether an HTTP/2 request is a gRPC call."""
    content_type = headers.get("content-type", "") if headers.get(":method") == "POST" else ""
    return content_type == CONTENT_TYPE or content_type.startswith((f"{CONTENT_TYPE}+", f"{CONTENT_TYPE};"))


def _options_of(headers: Headers) -> CallOptions:
    """Parse the call options in gRPC metadata, by mapping it to the JSON gateway's header names."""
    options = options_of({name: headers[ours] for ours, name in METADATA.items() if ours in headers})
    if options.seconds is None and headers.get("grpc-timeout"):
        return options._replace(seconds=0.0)  # zero means expired in gRPC, but no timeout in the gateway
    return options
