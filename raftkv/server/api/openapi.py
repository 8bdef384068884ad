"""``/openapi.json``: a description of the HTTP API, for generators of clients, tests and documentation.

The ``/v3/`` calls are derived from the routes, and their messages from ``raftkv.schema``. Only the GET
endpoints are listed by hand. The document uses OpenAPI 3.0, which more tools support than later versions.
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from aiohttp import web

import raftkv
from raftkv.schema.json_schema import Schema, description_of, reference, schemas_of
from raftkv.schema.methods import response_of
from raftkv.server.api.debug.endpoints import PREFIX
from raftkv.server.api.http import replies
from raftkv.server.api.http.replies import Query
from raftkv.server.api.routes import AnyRoute, DuplexRoute, Route
from raftkv.server.api.status import http_statuses

PATH = "/openapi.json"
JSON, TEXT, HTML, EVENTS = "application/json", "text/plain", "text/html", "text/event-stream"
BYTES = "application/octet-stream"

_ABOUT = """\
The calls are those of etcd v3, each a POST with a JSON message. Responses omit fields that are zero or empty.
64-bit integers are strings, bytes are base64, and unknown fields are ignored. The `Grpc-Timeout` header sets
a timeout for a call.

A streaming call returns a sequence of JSON documents, one per line. Each has a `result`, or the `error` that
ended the stream. A stream may never end.
"""


class GetEndpoint(NamedTuple):
    """Description of a GET endpoint: its summary, media type, query parameters and error statuses."""

    summary: str
    media: str = JSON
    parameters: tuple[str, ...] = ()
    statuses: tuple[int, ...] = ()


ENDPOINTS = {
    PATH: GetEndpoint("This document."),
    "/version": GetEndpoint("The etcd API version, the cluster version and raftkv's version."),
    "/health": GetEndpoint(
        "Whether a linearizable read succeeds and no alarm is raised.",
        TEXT,
        ("exclude", "serializable"),
        (503,),
    ),
    "/livez": GetEndpoint("Whether the process responds.", TEXT, ("exclude", "verbose"), (503,)),
    "/readyz": GetEndpoint("Whether the member is ready for requests.", TEXT, ("exclude", "verbose"), (503,)),
    "/livez/{check}": GetEndpoint("One of the checks that `verbose` lists.", TEXT, ("verbose",), (404, 503)),
    "/readyz/{check}": GetEndpoint("One of the checks that `verbose` lists.", TEXT, ("verbose",), (404, 503)),
    "/metrics": GetEndpoint("Prometheus metrics, with etcd's names.", TEXT),
    "/debug/vars": GetEndpoint("The command line and the Raft status."),
    "/": GetEndpoint("The live page.", HTML),
    "/raftkv/v1/counters": GetEndpoint("The member's counters since it started."),
    "/raftkv/v1/status": GetEndpoint("The member's Raft state and its view of its peers."),
    "/raftkv/v1/log": GetEndpoint(
        "Raft log entries that are in memory.", JSON, ("from", "to", "limit"), (400,)
    ),
    "/raftkv/v1/snapshots": GetEndpoint("The member's snapshots, oldest first."),
    "/raftkv/v1/snapshot": GetEndpoint("Download a snapshot file.", BYTES, ("index",), (400, 404, 429)),
    "/raftkv/v1/trace": GetEndpoint("The member's trace events, as they occur.", EVENTS),
    "/raftkv/v1/live": GetEndpoint("The stream of updates for the live page.", EVENTS),
    "/raftkv/v1/window": GetEndpoint(
        "An empty page through which the live page reaches other members.", HTML
    ),
}
"""The GET endpoints. ``--enable-raftkv-api=false`` turns off ``/`` and those under ``/raftkv/v1/``."""


AUTH_STATUSES = (400, 401, 403)
"""Statuses of the debug endpoints when auth is enabled and the caller is not root."""


class OpenApiEndpoint:
    """The ``/openapi.json`` endpoint. The document is built at the first request."""

    def __init__(self, routes: Mapping[str, AnyRoute]) -> None:
        self._routes = routes
        self._body = b""

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Serve the document."""
        if not self._body:
            self._body = json.dumps(document(self._routes)).encode()
        return replies.json(self._body)


def document(routes: Mapping[str, AnyRoute]) -> dict[str, Any]:
    """Return the OpenAPI document for ``routes`` and all GET endpoints."""
    messages = [cls for route in routes.values() for cls in (route.request, response_of(route.request))]
    return {
        "openapi": "3.0.3",
        "info": {
            "title": "raftkv",
            "version": raftkv.__version__,
            "description": _ABOUT,
            "license": {"name": "Apache-2.0"},
        },
        "security": [{}, {"token": []}],
        "paths": {
            **{path: {"post": _post_operation(path, route)} for path, route in routes.items()},
            **{path: {"get": _get_operation(path, endpoint)} for path, endpoint in ENDPOINTS.items()},
        },
        "components": {
            "schemas": {
                **schemas_of(messages),
                "Failure": _object(
                    "The error of a failed call.", error="string", code="integer", message="string"
                ),
                "StreamFailure": _object(
                    "The error that ended a stream.",
                    grpc_code="integer",
                    http_code="integer",
                    message="string",
                    http_status="string",
                ),
            },
            "responses": _failures(),
            "securitySchemes": {
                "token": {
                    "type": "apiKey",
                    "in": "header",
                    "name": "Authorization",
                    "description": "A token from `/v3/auth/authenticate`; required once auth is enabled.",
                }
            },
        },
    }


def _object(summary: str, **types: str) -> Schema:
    return {
        "type": "object",
        "description": summary,
        "properties": {name: {"type": kind} for name, kind in types.items()},
    }


def _post_operation(path: str, route: AnyRoute) -> Schema:
    response: Schema = reference(response_of(route.request).__name__)
    answer, failed = "The response.", "Failed"
    if not isinstance(route, Route):
        answer, failed = "A stream with one such object per line.", "StreamFailed"
        response = {"type": "object", "properties": {"result": response, "error": reference("StreamFailure")}}
    body = {"content": {JSON: {"schema": reference(route.request.__name__)}}}
    if isinstance(route, DuplexRoute):
        body["description"] = "One request, or a sequence of requests."  # type: ignore[assignment]
    return {
        "operationId": _name(path),
        "tags": [path.split("/")[2]],
        "summary": description_of(route.request).partition("\n")[0],
        "requestBody": body,
        "responses": {
            "200": {"description": answer, "content": {JSON: {"schema": response}}},
            **{str(status): {"$ref": f"#/components/responses/{failed}"} for status in http_statuses()},
        },
    }


def _failures() -> dict[str, Schema]:
    """Describe the error responses. A stream that fails before its first response may use either form."""
    plain = reference("Failure")
    streamed = {"type": "object", "properties": {"error": reference("StreamFailure")}}
    schemas = {"Failed": plain, "StreamFailed": {"anyOf": [plain, streamed]}}
    return {
        name: {"description": "The call failed.", "content": {JSON: {"schema": schema}}}
        for name, schema in schemas.items()
    }


def _get_operation(path: str, endpoint: GetEndpoint) -> Schema:
    schema = {"type": "object"} if endpoint.media == JSON else {"type": "string"}
    if endpoint.media == BYTES:
        schema["format"] = "binary"  # or a generated client would decode the file as text
    statuses = sorted({*endpoint.statuses, *(AUTH_STATUSES if path.startswith(PREFIX) else ())})
    named = [{"name": name, "in": "query", "schema": {"type": "string"}} for name in endpoint.parameters]
    if "{check}" in path:
        named.append({"name": "check", "in": "path", "required": True, "schema": {"type": "string"}})  # type: ignore[dict-item]
    return {
        "operationId": _name(path),
        "tags": ["pages"],
        "summary": endpoint.summary,
        "parameters": named,
        "responses": {
            "200": {"description": endpoint.summary, "content": {endpoint.media: {"schema": schema}}},
            **{
                str(status): {"description": "The request was rejected, or a check failed."}
                for status in statuses
            },
        },
    }


def _name(path: str) -> str:
    """Return the ``operationId`` for a path, such as ``kv_range``."""
    words = path.removeprefix("/v3/").strip("/").translate(str.maketrans("/-.", "___", "{}"))
    return words or "home"
