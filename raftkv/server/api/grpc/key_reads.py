"""A fast path for linearizable reads of one key, which serves them in batches (decision 025).

A task and a wait at the read barrier cost more than such a read itself. So the reads that arrive in one
iteration of the event loop share both. A batch is closed before it asks for the barrier, so every read is
served at a read index that was obtained after it arrived.

Any other range takes the plain path of ``GrpcCalls``. Clients get the same responses on both paths.
"""

import asyncio
from typing import Any, Final

from raftkv.errors import RaftKvError
from raftkv.schema import protobuf
from raftkv.schema.kv import RangeRequest
from raftkv.server.api.call_metrics import Call
from raftkv.server.api.call_options import CallOptions
from raftkv.server.api.grpc import replies
from raftkv.server.api.grpc.message_reader import prefix
from raftkv.server.api.grpc.receivers import Running, Start, report_bug, start_task
from raftkv.server.api.grpc.stream import Stream
from raftkv.server.api.http.body import INLINE_DECODE_PARTS
from raftkv.server.api.routes import Route, Routes
from raftkv.server.api.status import CANCELED
from raftkv.server.node.node import Node
from raftkv.server.service.kv import KvService
from raftkv.server.state.mvcc.validate import check_range

MAX_REQUEST_BYTES: Final = 1024
"""A longer request takes the plain path."""


class _Batch:
    """Reads that have not been answered yet, and the task that serves them."""

    task: asyncio.Task[None]

    def __init__(self) -> None:
        self.reads: dict[_Read, None] = {}
        self.is_open = True


class _Read:
    """One call in a batch. ``sending`` is the task that sends its response, if one is needed."""

    __slots__ = ("_batch", "call", "options", "request", "sending", "stream")

    def __init__(
        self, batch: _Batch, request: RangeRequest, options: CallOptions, stream: Stream, call: Call
    ) -> None:
        self._batch = batch
        self.request, self.options, self.stream, self.call = request, options, stream, call
        self.sending: Running | None = None
        batch.reads[self] = None

    def cancel(self) -> None:
        """Abandon the call, and its batch if no other call is left in it."""
        batch = self._batch
        if self in batch.reads:
            del batch.reads[self]
            with self.call:
                self.call.fail(CANCELED)
            if not batch.reads:
                batch.is_open = False
                batch.task.cancel()
        elif self.sending is not None:
            self.sending.cancel()


class KeyReads:
    """Starts the calls of the Range ``route``: in a batch if possible, else with ``plain``."""

    def __init__(self, node: Node, routes: Routes, route: Route[Any], plain: Start) -> None:
        self._node = node
        self._routes = routes
        self._counts = route.counts
        self._plain = plain
        self._kv = KvService(node)
        self._batch: _Batch | None = None
        # The barrier fails at the first tick after the request timeout, so a later deadline needs no timer.
        self._min_deadline_seconds = node.config.request_timeout + node.config.election_timeout / 1000

    def start(self, options: CallOptions, stream: Stream, data: bytes | RaftKvError) -> Running:
        """See ``Start``. A subclass of bytes is still compressed."""
        if type(data) is not bytes or (request := self._admit(options, data)) is None:
            return self._plain(options, stream, data)
        batch = self._batch
        if batch is None or not batch.is_open:
            batch = self._batch = _Batch()
            batch.task = asyncio.get_running_loop().create_task(self._serve(batch))
        call = self._routes.calls.begin(self._counts, options.headers)
        call.count_request(len(data))
        return _Read(batch, request, options, stream, call)

    def _admit(self, options: CallOptions, data: bytes) -> RangeRequest | None:
        """Return the request if it may join a batch. Reporting any error is left to the plain path."""
        node = self._node
        if len(data) > MAX_REQUEST_BYTES or node.machine.auth.enabled or node.is_learner:
            return None
        if options.seconds is not None and options.seconds < self._min_deadline_seconds:
            return None
        if options.needs_leader and not node.has_leader:
            return None
        try:
            request = protobuf.decode(RangeRequest, data, INLINE_DECODE_PARTS)
            check_range(request)
        except RaftKvError:
            return None
        return None if request.range_end or request.serializable else request

    async def _serve(self, batch: _Batch) -> None:
        batch.is_open = False
        failure: Exception | None = None
        try:
            await self._node.read_barrier()
        except Exception as error:  # noqa: BLE001 - every call of the batch reports it
            failure = error
        reads, batch.reads = batch.reads, {}
        for read in reads:
            try:
                with read.call:
                    self._answer(read, failure)
            except Exception:  # noqa: BLE001 - the other calls are still served
                report_bug(read.stream)
        self._node.scheduler.record_small_request()

    def _answer(self, read: _Read, failure: Exception | None) -> None:
        try:
            if failure is not None:
                raise failure.with_traceback(None)
            message = protobuf.encode(self._kv.read_key(read.request))
        except RaftKvError as error:
            read.stream.end(replies.trailers_only(read.call.reject(error)))
            return
        read.call.count_response(len(message))
        data = prefix(len(message)) + message
        if not read.stream.answer(replies.HEADERS, data, replies.OK):
            read.sending = start_task(self._send, read.options, read.stream, data)

    async def _send(self, options: CallOptions, stream: Stream, data: bytes) -> None:
        """Send a response that needs several frames, or has to wait for the client's window."""
        stream.begin(replies.HEADERS)
        await stream.send((data,), self._node.config.max_write_seconds, self._node.scheduler.next)
        stream.end(replies.OK)
