"""Request routing for the client listener, modelled on etcd's HTTP multiplexer.

A ``/v3/`` call with a canonical path is found with one dictionary lookup. Any other path is first decoded and
cleaned as Go's multiplexer does it, and then matched, redirected or rejected.
"""

from collections.abc import Callable, Iterator, Mapping
from urllib.parse import parse_qs

from aiohttp import web

from raftkv.errors import RaftKvError, RequestError, TooManyStreamBytes
from raftkv.server.api import openapi, paths
from raftkv.server.api.debug.endpoints import PREFIX
from raftkv.server.api.debug.live_frames import LiveFrames
from raftkv.server.api.debug.own_json import refused
from raftkv.server.api.grpc.calls import GrpcCalls
from raftkv.server.api.http import replies
from raftkv.server.api.http.body import FREE_BYTES, BodyBudget, Budgets
from raftkv.server.api.http.cors import Access, may_look
from raftkv.server.api.http.fast_path import RequestHead
from raftkv.server.api.http.gateway import JsonGateway, KnownCall
from raftkv.server.api.limits import limits_of
from raftkv.server.api.openapi import OpenApiPage
from raftkv.server.api.ops.health import Page, Query
from raftkv.server.api.ops.metrics import MetricsPage
from raftkv.server.api.routes import DuplexRoute, Routes
from raftkv.server.api.web_pages import WebPages
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic

METRICS = "/metrics"


class Gateway:
    """Dispatches a node's HTTP requests. ``grpc`` serves its gRPC calls, and ``clock`` returns Unix time."""

    def __init__(
        self,
        node: Node,
        clock: Callable[[], float],
        events: EventBus | None = None,
        traffic: Traffic | None = None,
        more: Mapping[str, Page] | None = None,
        *,
        live: LiveFrames | None = None,
    ) -> None:
        """``more`` adds endpoints by path, which check the method themselves.

        ``live`` feeds the live page.
        """
        self._node = node
        self._routes = Routes(node, clock)
        config, seconds = node.config, node.config.max_message_seconds
        budgets = self._budgets = Budgets(
            BodyBudget(config.max_unfinished_bytes, seconds=seconds),
            BodyBudget(config.max_stream_bytes, FREE_BYTES, seconds, TooManyStreamBytes),
        )
        self._calls = JsonGateway(node, self._routes, budgets)
        self.grpc = GrpcCalls(node, self._routes, budgets)
        self._pages = WebPages(node, events, live)
        self._pages.routes[openapi.PATH] = OpenApiPage(self._routes.by_path)
        self._metrics = MetricsPage(node, self._routes.calls, self._pages.health, traffic or Traffic())
        self._watched: dict[str, Page] = dict(self._pages.health.routes)
        self._more: dict[str, Page] = {METRICS: self._metrics, **(more or {})}
        self.limits = limits_of(node.config, node.metrics, node.scheduler)
        self._access = Access(node.config.host_whitelist, node.config.cors, self._client_urls)

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle one request to the client listener."""
        if (refusal := self._access.refusal(request)) is not None:
            return refusal
        replies.origin_allowed.set(self._access.origin_of(request))
        response = await self._route(request)
        return response if response.prepared else replies.fit_to_origin(response)

    def find_call(self, head: RequestHead) -> KnownCall | None:
        """Return the fast path's call for every POST with these headers, or None to use ``handle``."""
        if self._access.refusal(head) is not None:
            return None
        return self._calls.known_call(head, self._access.origin_of(head))

    def budget_of(self, method: str, raw_path: str) -> BodyBudget:
        """Return the budget for a request's unread body. Only promptly read bodies use the calls' budget."""
        route = self._calls.routes.get(paths.parse(raw_path).path)
        is_call = method == "POST" and route is not None and not isinstance(route, DuplexRoute)
        return self._budgets.calls if is_call else self._budgets.streams

    def end_streams(self) -> None:
        """End all streams and all lock and election waits with Unavailable, and reject new ones."""
        self._node.streams.stop()

    def _client_urls(self) -> Iterator[str]:
        """Yield the client URLs of this member and of all other members."""
        config = self._node.config
        yield from (*config.listen_client_urls, *config.advertise_client_urls)
        for member in self._node.machine.membership.members():
            yield from member.client_urls

    async def _route(self, request: web.BaseRequest) -> web.StreamResponse:
        route = self._calls.routes.get(request.raw_path)
        if route is None or request.method == "OPTIONS":
            return await self._handle_other(request)
        return await self._calls.handle(request, route)

    async def _handle_other(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.method == "OPTIONS":
            return replies.empty()
        target = paths.parse(request.raw_path)
        cleaned = paths.clean(target.path)
        if cleaned == "/v3":
            cleaned = "/v3/"
        if cleaned != target.path:
            return replies.moved(request.method, paths.location(target._replace(path=cleaned)))
        if target.path.startswith("/v3/"):
            route = self._calls.routes.get(target.path)
            return await self._calls.handle(request, route) if route else replies.text_error(404, "Not Found")
        if (page := self._more.get(target.path)) is not None:
            return await page(request, _query_of(target))  # these endpoints check their own token, if any
        if target.path.startswith(PREFIX):
            if (refusal := self._access.name_refusal(request) or await self._refusal(request)) is not None:
                return refusal
            may_look.set(lambda: self._is_for_root(request))
        return await _show(request, target, self._pages.routes.get(target.path))

    async def _refusal(self, request: web.BaseRequest) -> web.Response | None:
        """Return an error response if auth is on and the caller is not root: these endpoints show data."""
        try:
            await self._routes.hear_of_token(self._calls.options_of(request))
            self._check_root(request)
        except (RaftKvError, TimeoutError) as error:
            status = self._routes.calls.refuse(error)
            return refused(status.http, status.text)
        return None

    def _check_root(self, request: web.BaseRequest) -> None:
        options = self._calls.options_of(request)
        self._node.machine.auth.check_root(self._routes.principal_of(options.token, options.name))

    def _is_for_root(self, request: web.BaseRequest) -> bool:
        try:
            self._check_root(request)
        except RequestError:
            return False
        return True

    async def handle_watched(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle a request to the metrics listener (``--listen-metrics-urls``): metrics and health only."""
        target = paths.parse(request.raw_path)
        if target.path == METRICS:
            return replies.without_origin(await self._metrics(request, {}))
        return replies.without_origin(await _show(request, target, self._watched.get(target.path)))


async def _show(request: web.BaseRequest, target: paths.Target, page: Page | None) -> web.StreamResponse:
    if page is None:
        return replies.text_error(404, "404 page not found")
    if request.method != "GET":
        return replies.not_allowed(Allow="GET")
    return await page(request, _query_of(target))


def _query_of(target: paths.Target) -> Query:
    return parse_qs(target.query.removeprefix("?"), keep_blank_values=True)
