"""The routes from each API call to its service method, shared by the JSON gateway and gRPC.

``Routes.answer`` authenticates the caller, runs the checks that apply to every call, and calls the method.
``Routes.start`` does the same without a task. Neither depends on a transport or on a third-party library.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import aclosing, nullcontext
from functools import partial
from typing import Any, Generic, NamedTuple, TypeAlias, TypeVar

from raftkv.errors import InvalidAuthToken, LoginRequired, NodeStopped, NoLeader, RaftKvError
from raftkv.schema.cluster import MemberListRequest, MemberListResponse
from raftkv.schema.kv import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import (
    LeaseKeepAliveRequest,
    LeaseLeasesResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from raftkv.schema.maintenance import StatusRequest, StatusResponse
from raftkv.schema.methods import BLOCKING_REQUESTS, BY_PATH, METHODS, Kind, Method
from raftkv.server.api import gate
from raftkv.server.api.batches import Answer, BatchedCall, Batches, OnDone
from raftkv.server.api.call_metrics import CallCounts, CallMetrics
from raftkv.server.api.call_options import MIN_TIMEOUT_SECONDS, CallOptions, check_deadline
from raftkv.server.api.status import CallFailed, status_of
from raftkv.server.auth.principal import Caller, acting_as, with_client_address
from raftkv.server.node.node import Node
from raftkv.server.runtime.streams import OpenStreams
from raftkv.server.service.checks import NEEDS_NO_TOKEN, authorize, check_learner
from raftkv.server.service.kv import is_key_read
from raftkv.server.service.services import MemberServices
from raftkv.server.state.auth.store import ANONYMOUS, Principal

R = TypeVar("R")
Answering: TypeAlias = Coroutine[Any, Any, object]
Unary: TypeAlias = Callable[[R], Answering]
"""A service method that takes a request of class ``R`` and returns one response."""

ServerStream: TypeAlias = Callable[[R], AsyncGenerator[object, None]]
"""A service method that takes a request of class ``R`` and yields many responses."""

CONCURRENCY_REQUESTS = tuple(method.request for method in METHODS if method.is_concurrency)

SHARED_REQUESTS = frozenset({StatusRequest, MemberListRequest})
"""The calls for which one response serves all equal requests of a batch, unless they must be checked."""

BATCHED_REQUESTS = SHARED_REQUESTS.union(
    {PutRequest, RangeRequest, DeleteRangeRequest, TxnRequest, LeaseTimeToLiveRequest}
)
"""The frequent calls, whose service methods keep to the rules in ``batches``."""

SMALL_RESPONSE_ITEMS = 16
"""A response with at most this many items is encoded in one piece, and a larger one in time slices."""


class Route(NamedTuple, Generic[R]):
    """A unary call: its request class, its service method and its counters.

    ``is_batched`` means that ``Routes.start`` can serve it.
    """

    request: type[R]
    call: Unary[R]
    counts: CallCounts = CallCounts()
    is_batched: bool = False


class StreamRoute(NamedTuple):
    """A server-streaming call: one request, many responses."""

    request: type
    call: ServerStream[Any]
    counts: CallCounts = CallCounts()


class DuplexRoute(NamedTuple):
    """A bidirectional call: ``call`` turns a stream of requests into a stream of responses.

    If each request has exactly one response, ``once`` serves a stream that consists of a single request,
    and ``batched`` turns a stream of lists of requests into a stream of tuples of responses.
    """

    request: type
    call: Callable[[AsyncIterator[Any]], AsyncGenerator[Any, None]]
    counts: CallCounts = CallCounts()
    once: Unary[Any] | None = None
    batched: Callable[[AsyncIterator[list[Any]]], AsyncGenerator[tuple[Any, ...], None]] | None = None


AnyRoute: TypeAlias = Route[Any] | StreamRoute | DuplexRoute


class Routes:
    """A member's routes: ``by_path`` for the JSON gateway, and ``by_grpc_path`` for gRPC.

    ``clock`` returns Unix time. ``calls`` holds the call metrics. The gateway's snapshot route streams a
    backup in raftkv's format. ``etcd_snapshot``, which is also gRPC's route, streams one in etcd's.
    """

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self.services = MemberServices(node, clock)
        self._batches = Batches(self._read_barrier)
        self._lease_queries = Batches(self.services.lease.answer_queries, in_tasks=True)
        self.calls = CallMetrics(node.metrics)
        routes = {method: self._route_of(method) for method in METHODS}
        self.by_path = {path: routes[method] for path, method in BY_PATH.items()}
        self.by_grpc_path = {method.grpc_path: route for method, route in routes.items()}
        self._shared = [
            (request, Batches(partial(_one_response, self.services.handler_of(method), request)))
            for request in (StatusRequest(), MemberListRequest(), MemberListRequest(linearizable=True))
            for method in METHODS
            if method.request is type(request)
        ]
        backup = BY_PATH["/v3/maintenance/snapshot"]
        etcd_snapshot = self._gated(backup, self.services.maintenance.etcd_snapshot)
        self.etcd_snapshot = StreamRoute(backup.request, etcd_snapshot, self.calls.of(backup))
        self.by_grpc_path[backup.grpc_path] = self.etcd_snapshot

    def _route_of(self, method: Method) -> AnyRoute:
        request, call, counts = method.request, self.services.handler_of(method), self.calls.of(method)
        if request is LeaseKeepAliveRequest:
            lease = self.services.lease
            batched = self._gated(method, lease.keep_alive_batches)
            return DuplexRoute(request, self._gated(method, call), counts, lease.keep_alive_shared, batched)
        if method.kind is Kind.BIDI_STREAM:
            return DuplexRoute(request, self._gated(method, call), counts)
        if method.kind is Kind.SERVER_STREAM:
            call = _concurrency_stream(call) if method.is_concurrency else call
            return StreamRoute(request, self._gated(method, call), counts)
        if request in BLOCKING_REQUESTS:
            return Route(request, _blocking_call(call, self._node.streams), counts)
        if method.is_concurrency:
            return Route(request, _concurrency_call(call), counts)
        return Route(request, call, counts, is_batched=request in BATCHED_REQUESTS)

    def _gated(self, method: Method, call: ServerStream[R]) -> Callable[[R], AsyncGenerator[Any, None]]:
        """Put a streaming method behind the gate. Its argument is one request, or a stream of them."""

        async def once_caught_up(argument: R) -> AsyncGenerator[Any, None]:
            await gate.wait_for_call(self._node, method.request, argument)
            if method.kind is Kind.SERVER_STREAM:
                self.check(argument)  # the transport has checked it against the stale state
            async with aclosing(call(argument)) as responses:
                async for response in responses:
                    yield response

        def begin(argument: R) -> AsyncGenerator[Any, None]:
            return call(argument) if gate.admits(self._node, method.request) else once_caught_up(argument)

        return begin

    def answer(self, route: Route[R], message: R, options: CallOptions) -> Answering:
        """Call a unary route in the current task; await the result immediately.

        Raises RaftKvError or TimeoutError.
        """
        return _within(options.seconds, self._begin(route, message, options))

    def start(self, route: Route[R], message: R, options: CallOptions, on_done: OnDone) -> BatchedCall:
        """Like ``answer``, in the next batch. ``on_done`` takes the outcome from ``BatchedCall.result``."""
        assert route.is_batched, f"{route.request.__name__} needs a task"
        if isinstance(message, RangeRequest) and is_key_read(message) and self._needs_no_check(options):
            return self._batches.after_barrier(message, options.seconds, on_done)
        if route.request in SHARED_REQUESTS and self._needs_no_check(options):
            for request, batches in self._shared:
                if request == message:
                    return batches.after_barrier(message, options.seconds, on_done)
        batches = self._batches
        if isinstance(message, LeaseTimeToLiveRequest):
            batches, node = self._lease_queries, self._node
            if node.leader == node.member_id and not message.keys and self._needs_no_check(options):
                return batches.after_barrier(message, options.seconds, on_done)
        return batches.start(partial(self._begin, route, message, options), options.seconds, on_done)

    def _needs_no_check(self, options: CallOptions) -> bool:
        """Return whether ``_begin`` would pass a read that can share a barrier straight to its service."""
        node = self._node
        if node.machine.auth.enabled or node.is_learner or not gate.admits(node, RangeRequest):
            return False
        if options.needs_leader and not node.has_leader:
            return False
        return options.seconds is None or options.seconds >= MIN_TIMEOUT_SECONDS

    async def _read_barrier(self, _requests: object) -> Answer:
        await self._node.read_barrier()
        return self.services.kv.read_key

    def _begin(self, route: Route[R], message: R, options: CallOptions) -> Answering:
        """Return the coroutine of a unary call, which the caller has to cancel at its deadline.

        This is deliberately not a coroutine: each coroutine in the chain costs time whenever the call
        suspends and resumes.
        """
        if not gate.admits(self._node, route.request):
            return self._answer_once_caught_up(route, message, options)
        if self._node.machine.auth.enabled and not isinstance(message, NEEDS_NO_TOKEN):
            return self._answer_user(route, message, options)
        if not route.is_batched and route.request in BLOCKING_REQUESTS:
            return self._answer_user(route, message, options)  # authentication may be enabled while it waits
        if options.address:
            return self._answer_login(route, message, options)
        return self._checked(route.call, message, options)

    async def _answer_once_caught_up(self, route: Route[R], message: R, options: CallOptions) -> object:
        """Let a call wait at the gate. Only then does the member know whether its credentials matter."""
        check_learner(self._node, message)
        if options.needs_leader and not self._node.has_leader:
            raise NoLeader
        check_deadline(options.seconds)
        options = await _wait_in_task(
            options, partial(gate.wait_for_call, self._node, route.request, message)
        )
        return await self._begin(route, message, options)

    async def _answer_user(self, route: Route[R], message: R, options: CallOptions) -> object:
        caller, options = await self._caller_for(message, options)
        with acting_as(caller):
            return await self._checked(route.call, message, options)

    async def _answer_login(self, route: Route[R], message: R, options: CallOptions) -> object:
        with with_client_address(options.address):
            return await self._checked(route.call, message, options)

    async def _caller_for(self, message: object, options: CallOptions) -> tuple[Caller, CallOptions]:
        """Like ``caller_of``, but a lock or election call reports an invalid token with code Unknown."""
        if options.needs_leader and not self._node.has_leader and self._must_wait_for(options.token):
            raise NoLeader  # only a stream waits for a leader
        try:
            return await self.caller_of(options)
        except InvalidAuthToken as error:
            if isinstance(message, CONCURRENCY_REQUESTS):
                raise _as_unknown(error) from error
            raise

    def invoke(self, call: Unary[R], message: R, options: CallOptions) -> Answering:
        """Check a request and pass it to ``call``, under its timeout. The caller is already authenticated."""
        if not gate.admits(self._node, type(message)):
            return _within(options.seconds, self._invoke_once_caught_up(call, message, options))
        return _within(options.seconds, self._checked(call, message, options))

    async def _invoke_once_caught_up(self, call: Unary[R], message: R, options: CallOptions) -> object:
        await gate.wait_for_call(self._node, type(message))
        return await self._checked(call, message, options)

    def _checked(self, call: Unary[R], message: R, options: CallOptions) -> Answering:
        self.check(message)
        if options.needs_leader and not self._node.has_leader:
            raise NoLeader
        check_deadline(options.seconds)
        return call(message)

    def check(self, message: object) -> None:
        """Raise RequestError if access is denied, or if a learner cannot serve this."""
        check_learner(self._node, message)
        authorize(self._node, message)

    async def caller_of(self, options: CallOptions) -> tuple[Caller, CallOptions]:
        """Authenticate a call. Return a function that gives its principal, and options with the time left.

        The function uses the token again each time, so that a simple token lives as long as its stream is
        active. A long call outlives an expired token until the auth store changes.
        Raises InvalidAuthToken and the errors of ``wait_for_token``.
        """
        options = await self.wait_for_token(options)
        token, name = options.token, options.name
        known = self.principal_of(token, name)

        def caller() -> Principal:
            nonlocal known
            try:
                known = self.principal_of(token, name)
            except InvalidAuthToken:
                if known.revision != self._node.machine.auth.revision:
                    raise
            return known

        return caller, options

    async def wait_for_token(self, options: CallOptions) -> CallOptions:
        """Wait until this member has applied a token that another member has just issued, as etcd does.

        A client may log in at one member and send its next request to any other. Returns the options with the
        remaining timeout. Raises NoLeader, TimeoutError and the errors of a linearizable read.
        """
        if not self._must_wait_for(options.token):
            return options
        return await _wait_in_task(options, partial(self._pass_barrier, needs_leader=options.needs_leader))

    def _must_wait_for(self, token: str) -> bool:
        auth = self._node.machine.auth
        return bool(token) and auth.enabled and self._node.tokens.is_not_yet_applied(token, auth.revision)

    async def _pass_barrier(self, *, needs_leader: bool) -> None:
        async with self._node.streams.until_leaderless() if needs_leader else nullcontext():
            await self._node.read_barrier()

    def principal_of(self, token: str, name: str | None = None) -> Principal:
        """Return the principal for ``token`` or, without a token, for a certificate's common ``name``.

        Raises InvalidAuthToken. Tokens are ignored while auth is disabled.
        """
        auth = self._node.machine.auth
        if not auth.enabled or not (token or name is not None):
            return ANONYMOUS
        if not token:
            return Principal(name or "", auth.revision)
        return self._node.tokens.principal_of(token, auth.revision)


async def _one_response(call: Unary[R], request: R, _equal_requests: object) -> Answer:
    response = await call(request)
    return lambda _: response


async def _wait_in_task(options: CallOptions, wait: Callable[[], Awaitable[None]]) -> CallOptions:
    """Wait under a call's timeout, and return its options with the time that is left.

    A timeout needs a task, which a batched call lacks.
    """

    async def timed() -> CallOptions:
        async with asyncio.timeout(options.seconds) as limit:
            await wait()
        end = limit.when()
        return options if end is None else options._replace(seconds=end - asyncio.get_running_loop().time())

    return await asyncio.create_task(timed())


def _within(seconds: float | None, answering: Answering) -> Answering:
    return answering if seconds is None else _with_timeout(seconds, answering)


async def _with_timeout(seconds: float, answering: Answering) -> object:
    async with asyncio.timeout(seconds):
        return await answering


_WITHOUT_ITEMS = frozenset({PutResponse, StatusResponse, MemberListResponse})


def item_count(response: object) -> int:
    """Return the number of key-value pairs, keys, leases or operations in a response."""
    if type(response) in _WITHOUT_ITEMS:  # the most common ones first: a class pattern is slow
        return 0
    if type(response) is RangeResponse:
        return len(response.kvs)
    match response:
        case DeleteRangeResponse():
            return len(response.prev_kvs)
        case TxnResponse():
            if len(response.responses) > SMALL_RESPONSE_ITEMS:  # callers need to know no more than that
                return len(response.responses)
            return len(response.responses) + sum(map(item_count, response.responses))
        case ResponseOp():
            answer = response.response_range or response.response_delete_range or response.response_txn
            return 0 if answer is None else item_count(answer)
        case LeaseTimeToLiveResponse():
            return len(response.keys)
        case LeaseLeasesResponse():
            return len(response.leases)
        case _:
            return 0


# ---------------------------------------------------------------- locks and elections


def _as_unknown(error: RaftKvError) -> CallFailed:
    """Convert an error of a lock or election call to code 2 (Unknown), keeping its text.

    etcd runs these calls through a client inside the server, which loses the code. The wrappers below make an
    exception for a member that is stopping: that stays Unavailable, so the client tries another member.
    """
    return CallFailed(status_of(error).text)


def _concurrency_call(call: Unary[R]) -> Unary[R]:
    """Wrap a lock or election method so that its errors have code Unknown."""

    async def answer(message: R) -> object:
        try:
            return await call(message)
        except NodeStopped:
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer


def _blocking_call(call: Unary[R], streams: OpenStreams) -> Unary[R]:
    """Like ``_concurrency_call``, for a method that may block: it ends when the member starts to stop.

    The method removes its key from the queue before the client is answered, so a retry finds no stale key.
    """

    async def answer(message: R) -> object:
        async with streams.until_stopped():
            return await call(message)

    return _concurrency_call(answer)


def _concurrency_stream(call: ServerStream[R]) -> ServerStream[R]:
    """Like ``_concurrency_call``, for a method with a stream of responses."""

    async def answer(message: R) -> AsyncGenerator[object, None]:
        try:
            async with aclosing(call(message)) as responses:
                async for response in responses:
                    yield response
        except (NodeStopped, LoginRequired):
            raise
        except RaftKvError as error:
            raise _as_unknown(error) from error

    return answer
