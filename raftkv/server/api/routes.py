"""The routes from each API call to its service method, shared by the JSON gateway and gRPC."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any, NamedTuple

from raftkv.schema.lease import LeaseKeepAliveRequest
from raftkv.schema.methods import BLOCKING_REQUESTS, BY_PATH, METHODS, Kind, Method
from raftkv.server.api.admission import Admission
from raftkv.server.api.call_metrics import CallCounts, CallMetrics
from raftkv.server.api.concurrency_errors import blocking_call, concurrency_call, concurrency_stream
from raftkv.server.api.short_calls import BATCHED_REQUESTS, ShortCalls
from raftkv.server.node.node import Node
from raftkv.server.service.services import MemberServices, ServerStream, Unary


class Route[R](NamedTuple):
    """A unary call: its request class, its service method and its counters.

    ``is_batched`` means that ``ShortCalls`` can serve it.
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
    call: Callable[[AsyncIterator[Any]], AsyncGenerator[Any]]
    counts: CallCounts = CallCounts()
    once: Unary[Any] | None = None
    batched: Callable[[AsyncIterator[list[Any]]], AsyncGenerator[tuple[Any, ...]]] | None = None


type AnyRoute = Route[Any] | StreamRoute | DuplexRoute


class Routes:
    """A member's routes: ``by_path`` for the JSON gateway, and ``by_grpc_path`` for gRPC.

    A transport passes a unary route's method to ``admission`` or to ``short_calls``. ``calls`` holds the call
    metrics, and ``clock`` returns Unix time.

    The gateway's snapshot route streams a backup in raftkv's format. ``etcd_snapshot``, which is also gRPC's
    route, streams one in etcd's.
    """

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self._node = node
        self.services = MemberServices(node, clock)
        self.admission = Admission(node)
        self.short_calls = ShortCalls(node, self.services, self.admission)
        self.calls = CallMetrics(node.metrics)
        routes = {method: self._route_of(method) for method in METHODS}
        self.by_path = {path: routes[method] for path, method in BY_PATH.items()}
        self.by_grpc_path = {method.grpc_path: route for method, route in routes.items()}
        backup = BY_PATH["/v3/maintenance/snapshot"]
        etcd_snapshot = self.admission.gated(backup, self.services.maintenance.etcd_snapshot)
        self.etcd_snapshot = StreamRoute(backup.request, etcd_snapshot, self.calls.of(backup))
        self.by_grpc_path[backup.grpc_path] = self.etcd_snapshot

    def _route_of(self, method: Method) -> AnyRoute:
        request, call, counts = method.request, self.services.handler_of(method), self.calls.of(method)
        if request is LeaseKeepAliveRequest:
            lease = self.services.lease
            batched = self.admission.gated(method, lease.keep_alive_batches)
            return DuplexRoute(
                request, self.admission.gated(method, call), counts, lease.keep_alive_shared, batched
            )
        if method.kind is Kind.BIDI_STREAM:
            return DuplexRoute(request, self.admission.gated(method, call), counts)
        if method.kind is Kind.SERVER_STREAM:
            call = concurrency_stream(call) if method.is_concurrency else call
            return StreamRoute(request, self.admission.gated(method, call), counts)
        if request in BLOCKING_REQUESTS:
            return Route(request, blocking_call(call, self._node.streams), counts)
        if method.is_concurrency:
            return Route(request, concurrency_call(call), counts)
        return Route(request, call, counts, is_batched=request in BATCHED_REQUESTS)
