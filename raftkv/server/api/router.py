"""Request routing for the client listener, modelled on etcd's HTTP multiplexer.

A ``/v3/`` call with a canonical path is found with one dictionary lookup. Any other path is first decoded and
cleaned as Go's multiplexer does it, and then matched, redirected or rejected.
"""

import posixpath
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import NamedTuple
from urllib.parse import parse_qs, quote, unquote, urlsplit

from aiohttp import web

from raftkv.errors import NotCaughtUp, RaftKvError, RequestError
from raftkv.server.api import gate, openapi
from raftkv.server.api.call_options import CallOptions
from raftkv.server.api.debug.endpoints import PREFIX, DebugEndpoints, error_response
from raftkv.server.api.debug.live import HomePage, LiveEndpoint, LiveFrames
from raftkv.server.api.debug.trace import TraceEndpoint
from raftkv.server.api.decoding import BodyBudget, budgets_of
from raftkv.server.api.grpc.calls import GrpcCalls
from raftkv.server.api.http import replies
from raftkv.server.api.http.connection import RequestHead
from raftkv.server.api.http.cors import OriginPolicy, still_authorized
from raftkv.server.api.http.fast_path import PreparedCall, prepare_call
from raftkv.server.api.http.gateway import JsonGateway
from raftkv.server.api.http.replies import EndpointHandler, Query
from raftkv.server.api.limits import limits_of
from raftkv.server.api.openapi import OpenApiEndpoint
from raftkv.server.api.ops.health import HealthEndpoints
from raftkv.server.api.ops.info import InfoEndpoints
from raftkv.server.api.ops.metrics import MetricsEndpoint
from raftkv.server.api.routes import DuplexRoute, Routes
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic

METRICS_PATH = "/metrics"

READ_THE_WAL = ". To read the log on its disk, run: raftkv wal dump DIR"

_SAFE_IN_PATH = "/:@!$&'()*+,;=~-._"


class Target(NamedTuple):
    """A request target: the decoded path, and the query string with its leading "?", if any."""

    path: str
    query: str


def parse_target(raw: str) -> Target:
    """Split a request target into path and query, and replace the old prefix ``/v3beta/`` with ``/v3/``."""
    if not raw.startswith("/"):
        raw = _origin_form(raw)
    path, mark, query = raw.partition("?")
    return Target(unquote(path).replace("/v3beta/", "/v3/", 1), mark + query)


def _origin_form(raw: str) -> str:
    """Return the path and query of an absolute URL, and any other target unchanged."""
    try:
        url = urlsplit(raw)
    except ValueError:
        return raw
    if not url.scheme:
        return raw
    return (url.path or "/") + (f"?{url.query}" if url.query else "")


def clean_path(path: str) -> str:
    """Remove empty, ``.`` and ``..`` segments from ``path``, keeping a trailing slash."""
    cleaned = "/" + posixpath.normpath(f"/{path}").lstrip("/")
    return cleaned + "/" if path.endswith("/") and cleaned != "/" else cleaned


def location_of(target: Target) -> str:
    """Encode ``target`` for a ``Location`` header."""
    return quote(target.path, safe=_SAFE_IN_PATH) + target.query


class Router:
    """Dispatches a node's HTTP requests. ``grpc`` serves its gRPC calls, and ``clock`` returns Unix time."""

    def __init__(
        self,
        node: Node,
        clock: Callable[[], float],
        events: EventBus | None = None,
        traffic: Traffic | None = None,
        more: Mapping[str, EndpointHandler] | None = None,
        *,
        live: LiveFrames | None = None,
    ) -> None:
        """Build the routes. The endpoints in ``more`` check the HTTP method themselves."""
        self._node = node
        self._routes = Routes(node, clock)
        config = node.config
        budgets = self._budgets = budgets_of(config)
        self._json = JsonGateway(node, self._routes, budgets)
        self.grpc = GrpcCalls(node, self._routes, budgets)
        health = HealthEndpoints(node)
        self._health = health.routes
        self._metrics = MetricsEndpoint(node, self._routes.calls, health, traffic or Traffic())
        self._endpoints: dict[str, EndpointHandler] = {
            openapi.PATH: OpenApiEndpoint(self._routes.by_path),
            **InfoEndpoints(node).routes,
            **health.routes,
            **(_debug_endpoints(node, events, live) if node.config.enable_raftkv_api else {}),
        }
        self._more: dict[str, EndpointHandler] = {METRICS_PATH: self._metrics, **(more or {})}
        self.limits = limits_of(node.config, node.metrics, node.scheduler)
        if events is not None:
            self.limits = self.limits._replace(warn=events.emit)
        self._origins = OriginPolicy(node.config.host_whitelist, node.config.cors, self._client_urls)

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle one request to the client listener."""
        if (rejection := self._origins.rejection(request)) is not None:
            return rejection
        replies.origin_allowed.set(self._origins.allowed_origin(request))
        response = await self._route(request)
        return response if response.prepared else replies.fit_to_origin(response)

    def find_call(self, head: RequestHead) -> PreparedCall | None:
        """Return the fast path's call for every POST with these headers, or None to use ``handle``."""
        if self._origins.rejection(head) is not None:
            return None
        origin = self._origins.allowed_origin(head)
        return prepare_call(self._json, head, origin, client_cert_auth=self._node.config.client_cert_auth)

    def budget_of(self, method: str, raw_path: str) -> BodyBudget:
        """Return the budget for a request's unread body. Only promptly read bodies use the calls' budget."""
        route = self._routes.by_path.get(parse_target(raw_path).path)
        is_call = method == "POST" and route is not None and not isinstance(route, DuplexRoute)
        return self._budgets.calls if is_call else self._budgets.streams

    def end_streams(self) -> None:
        """End all streams and all lock and election waits with Unavailable, and reject new ones."""
        self._node.streams.stop()

    def _client_urls(self) -> Iterator[str]:
        """Yield the client URLs of this member and of all other members."""
        config = self._node.config
        yield from (*config.all_client_urls, *config.advertise_client_urls)
        for member in self._node.machine.membership.members():
            yield from member.client_urls

    async def _route(self, request: web.BaseRequest) -> web.StreamResponse:
        route = self._routes.by_path.get(request.raw_path)
        if route is None or request.method == "OPTIONS":
            return await self._handle_other(request)
        return await self._json.handle(request, route)

    async def _handle_other(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.method == "OPTIONS":
            return replies.empty()
        target = parse_target(request.raw_path)
        cleaned = clean_path(target.path)
        if cleaned == "/v3":
            cleaned = "/v3/"
        if cleaned != target.path:
            return replies.moved(request.method, location_of(target._replace(path=cleaned)))
        if target.path.startswith("/v3/"):
            route = self._routes.by_path.get(target.path)
            return await self._json.handle(request, route) if route else replies.text_error(404, "Not Found")
        if (endpoint := self._more.get(target.path)) is not None:
            return await endpoint(request, _query_of(target))  # these endpoints check their own token, if any
        if target.path.startswith(PREFIX):
            is_gated = target.path.removeprefix(PREFIX) not in gate.OPEN_ENDPOINTS
            if (rejection := self._origins.host_rejection(request)) is None:
                rejection = await self._reject_unless_root(request, is_gated=is_gated)
            if rejection is not None:
                return rejection
            still_authorized.set(partial(self._is_root, self._json.options_of(request), is_gated=is_gated))
        return await _serve_get(request, target, self._endpoints.get(target.path))

    async def _reject_unless_root(self, request: web.BaseRequest, *, is_gated: bool) -> web.Response | None:
        """Return an error response if auth is on and the caller is not root: these endpoints show data."""
        try:
            if is_gated:
                await gate.wait_for_log(self._node)
            options = await self._routes.admission.wait_for_token(self._json.options_of(request))
            self._check_root(options, is_gated=is_gated)
        except (RaftKvError, TimeoutError) as error:
            status = self._routes.calls.reject(error)
            advice = READ_THE_WAL if isinstance(error, NotCaughtUp) else ""
            return error_response(status.http, status.text + advice)
        return None

    def _check_root(self, options: CallOptions, *, is_gated: bool) -> None:
        if is_gated and not gate.shows_log(self._node):
            raise NotCaughtUp
        self._node.machine.auth.check_root(self._routes.admission.principal_of(options.token, options.name))

    def _is_root(self, options: CallOptions, *, is_gated: bool) -> bool:
        try:
            self._check_root(options, is_gated=is_gated)
        except RequestError, NotCaughtUp:
            return False
        return True

    async def handle_watched(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle a request to the metrics listener (``--listen-metrics-urls``): metrics and health only."""
        target = parse_target(request.raw_path)
        if target.path == METRICS_PATH:
            return replies.without_origin(await self._metrics(request, {}))
        return replies.without_origin(await _serve_get(request, target, self._health.get(target.path)))


def _debug_endpoints(
    node: Node, events: EventBus | None, live: LiveFrames | None
) -> dict[str, EndpointHandler]:
    """Return the endpoints that ``--enable-raftkv-api`` turns on, by path."""
    endpoints = dict(DebugEndpoints(node).routes)
    if events is not None:
        endpoints[f"{PREFIX}trace"] = TraceEndpoint(node, events)
    if live is not None:
        home = HomePage(node)
        endpoints |= {"/": home, f"{PREFIX}window": home.window, f"{PREFIX}live": LiveEndpoint(live)}
    return endpoints


async def _serve_get(
    request: web.BaseRequest, target: Target, endpoint: EndpointHandler | None
) -> web.StreamResponse:
    if endpoint is None:
        return replies.text_error(404, "404 page not found")
    if request.method != "GET":
        return replies.not_allowed(Allow="GET")
    return await endpoint(request, _query_of(target))


def _query_of(target: Target) -> Query:
    return parse_qs(target.query.removeprefix("?"), keep_blank_values=True)
