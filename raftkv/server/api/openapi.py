"""``/openapi.json``: what this member can be asked, for programs that make clients, tests or pages of it.

The calls are made from the routes, and their messages from the declarations; only what is no call is written
down here. It is OpenAPI 3.0, which more programs read than its successors.
"""

import json
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from aiohttp import web

import raftkv
from raftkv.schema.json_schema import Schema, about, reference, schemas_of
from raftkv.server.api.debug.endpoints import PREFIX
from raftkv.server.api.http import replies
from raftkv.server.api.ops.health import Query
from raftkv.server.api.routes import AnyRoute, DuplexRoute, Route
from raftkv.server.api.status import http_statuses

PATH = "/openapi.json"
JSON, TEXT, HTML, EVENTS = "application/json", "text/plain", "text/html", "text/event-stream"
BYTES = "application/octet-stream"

_ABOUT = """\
Calls are etcd v3's, as POST with a message in JSON. What is zero or empty is left out of answers. Numbers of
64 bits are strings, bytes are base64; unknown fields are ignored. A call may have a deadline in the header
`Grpc-Timeout`.

Of a stream the answer is no JSON document: it is a sequence of them, one a line, each with a `result`, or
with the `error` that the stream ended with. It may have no end.
"""


class Shown(NamedTuple):
    """A page, which is asked for by GET: what it shows, as what, and what can be said in its address."""

    what: str
    media: str = JSON
    parameters: tuple[str, ...] = ()
    statuses: tuple[int, ...] = ()


PAGES = {
    PATH: Shown("This document."),
    "/version": Shown("The etcd version whose API is spoken, the cluster's, and raftkv's own."),
    "/health": Shown(
        "Whether a linearizable read passes and no alarm is raised.",
        TEXT,
        ("exclude", "serializable"),
        (503,),
    ),
    "/livez": Shown("Whether this process answers.", TEXT, ("exclude", "verbose"), (503,)),
    "/readyz": Shown("Whether this member should be sent requests.", TEXT, ("exclude", "verbose"), (503,)),
    "/livez/{check}": Shown("One check of those that `verbose` lists.", TEXT, ("verbose",), (404, 503)),
    "/readyz/{check}": Shown("One check of those that `verbose` lists.", TEXT, ("verbose",), (404, 503)),
    "/metrics": Shown("Metrics for Prometheus, under etcd's names.", TEXT),
    "/debug/vars": Shown("The command line and Raft's state."),
    "/": Shown("The live page.", HTML),
    "/raftkv/v1/counters": Shown("What this member did since it started."),
    "/raftkv/v1/status": Shown("What this member is to the others, and what it knows of them."),
    "/raftkv/v1/log": Shown("Entries of the log in memory.", JSON, ("from", "to", "limit"), (400,)),
    "/raftkv/v1/snapshots": Shown("The snapshots that the log goes on from."),
    "/raftkv/v1/snapshot": Shown("The file of a snapshot.", BYTES, ("index",), (400, 404, 429)),
    "/raftkv/v1/trace": Shown("What happens in this member, as it happens.", EVENTS),
    "/raftkv/v1/live": Shown("What the live page is told.", EVENTS),
    "/raftkv/v1/window": Shown("An empty page, from which the live page asks other members.", HTML),
}
"""Those under ``/raftkv/v1/`` and ``/`` are there unless ``--enable-raftkv-api=false`` turns them off."""


WITHOUT_ROOT = (400, 401, 403)
"""With auth enabled raftkv's own pages want root's token."""


class OpenApiPage:
    """The document of one member, made when it is first asked for."""

    def __init__(self, routes: Mapping[str, AnyRoute]) -> None:
        self._routes = routes
        self._body = b""

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Show it."""
        if not self._body:
            self._body = json.dumps(document(self._routes)).encode()
        return replies.json(self._body)


def document(routes: Mapping[str, AnyRoute]) -> dict[str, Any]:
    """Return the document: every call of ``routes``, and all pages."""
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
            **{path: {"post": _call(path, route)} for path, route in routes.items()},
            **{path: {"get": _page(path, page)} for path, page in PAGES.items()},
        },
        "components": {
            "schemas": {
                **schemas_of(messages),
                "Failure": _object("Why a call failed.", error="string", code="integer", message="string"),
                "StreamFailure": _object(
                    "Why a stream ended.",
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
                    "description": "What `/v3/auth/authenticate` gives; needed once auth is enabled.",
                }
            },
        },
    }


def _object(what: str, **types: str) -> Schema:
    return {
        "type": "object",
        "description": what,
        "properties": {name: {"type": kind} for name, kind in types.items()},
    }


def response_of(request: type) -> type:
    """Return the class of the responses to a class of requests: in etcd's API they have the same name."""
    cls: type = getattr(sys.modules[request.__module__], request.__name__.replace("Request", "Response"))
    return cls


def _call(path: str, route: AnyRoute) -> Schema:
    response: Schema = reference(response_of(route.request).__name__)
    answer, failed = "The response.", "Failed"
    if not isinstance(route, Route):
        answer, failed = "A stream: such an object a line.", "StreamFailed"
        response = {"type": "object", "properties": {"result": response, "error": reference("StreamFailure")}}
    body = {"content": {JSON: {"schema": reference(route.request.__name__)}}}
    if isinstance(route, DuplexRoute):
        body["description"] = "One request, or several one after another."  # type: ignore[assignment]
    return {
        "operationId": _name(path),
        "tags": [path.split("/")[2]],
        "summary": about(route.request).partition("\n")[0],
        "requestBody": body,
        "responses": {
            "200": {"description": answer, "content": {JSON: {"schema": response}}},
            **{str(status): {"$ref": f"#/components/responses/{failed}"} for status in http_statuses()},
        },
    }


def _failures() -> dict[str, Schema]:
    """Describe why a call failed; a stream that began, and had no response yet, tells it as it does later."""
    plain = reference("Failure")
    told = {"type": "object", "properties": {"error": reference("StreamFailure")}}
    schemas = {"Failed": plain, "StreamFailed": {"anyOf": [plain, told]}}
    return {
        name: {"description": "It failed.", "content": {JSON: {"schema": schema}}}
        for name, schema in schemas.items()
    }


def _page(path: str, page: Shown) -> Schema:
    schema = {"type": "object"} if page.media == JSON else {"type": "string"}
    statuses = sorted({*page.statuses, *(WITHOUT_ROOT if path.startswith(PREFIX) else ())})
    named = [{"name": name, "in": "query", "schema": {"type": "string"}} for name in page.parameters]
    if "{check}" in path:
        named.append({"name": "check", "in": "path", "required": True, "schema": {"type": "string"}})  # type: ignore[dict-item]
    return {
        "operationId": _name(path),
        "tags": ["pages"],
        "summary": page.what,
        "parameters": named,
        "responses": {
            "200": {"description": page.what, "content": {page.media: {"schema": schema}}},
            **{str(status): {"description": "Not now, not this, or not for you."} for status in statuses},
        },
    }


def _name(path: str) -> str:
    """Return what generated code may call it: ``kv_range``."""
    words = path.removeprefix("/v3/").strip("/").translate(str.maketrans("/-.", "___", "{}"))
    return words or "home"
