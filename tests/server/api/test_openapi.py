"""``/openapi.json`` is valid and covers the whole API."""

import json
from dataclasses import fields
from typing import Any, get_type_hints

import pytest

from raftkv.errors import RaftKvError
from raftkv.schema.kv import KeyValue, PutResponse, RangeResponse, RequestOp, ResponseHeader
from raftkv.schema.methods import response_of
from raftkv.server import api
from raftkv.server.api.openapi import ENDPOINTS, document
from raftkv.server.api.routes import DuplexRoute, Route, Routes
from raftkv.server.runtime.event_bus import EventBus
from tests.server.api.http.client import call
from tests.server.service.fake_node import FakeNode


@pytest.fixture
async def routes(node: FakeNode) -> Routes:
    return Routes(node, lambda: 1e9)  # type: ignore[arg-type]


@pytest.mark.extra
async def test_the_document_is_valid(routes: Routes) -> None:
    from openapi_spec_validator import validate  # the default tests do not install it

    validate(json.loads(json.dumps(document(routes.by_path))))


async def test_the_document_is_served_and_has_every_call(routes: Routes, port: int) -> None:
    reply = await call(port, "/openapi.json", method="GET")
    assert "Content-Type: application/json" in reply.headers
    found = json.loads(reply.body)
    assert found == document(routes.by_path)
    calls = {path for path, methods in found["paths"].items() if "post" in methods}
    assert calls == routes.by_path.keys()


async def test_the_snapshot_file_is_declared_as_binary(routes: Routes) -> None:
    content = document(routes.by_path)["paths"]["/raftkv/v1/snapshot"]["get"]["responses"]["200"]["content"]
    assert content == {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}


async def test_every_endpoint_is_in_the_document(node: FakeNode) -> None:
    router = api.Router(node, lambda: 1e9, EventBus(print, lambda: 0.0), live=object())  # type: ignore[arg-type]
    there = {*router._endpoints, *router._more}
    checks = {path for path in there if path.startswith(("/livez/", "/readyz/"))}
    assert there - checks | {"/livez/{check}", "/readyz/{check}"} == ENDPOINTS.keys()


async def test_responses_are_what_the_services_return(routes: Routes) -> None:
    """The document names the class in each service method's return annotation, where there is one."""
    found = 0
    for path, route in routes.by_path.items():
        if isinstance(route, Route):
            returned = get_type_hints(getattr(route.call, "__func__", route.call)).get("return")
            if isinstance(returned, type) and returned not in (Any, object):
                assert returned is response_of(route.request), path
                found += 1
    assert found > 30


async def test_field_schemas_match_the_json_encoding(routes: Routes) -> None:
    found: dict[str, Any] = document(routes.by_path)["components"]["schemas"]
    pair = found[KeyValue.__name__]["properties"]
    assert list(pair) == [field.name for field in fields(KeyValue)]
    assert pair["key"] == {"type": "string", "format": "byte"}
    assert pair["lease"] == {"type": "string", "format": "int64"}
    assert found[RequestOp.__name__]["maxProperties"] == 1
    assert "maxProperties" not in found[ResponseHeader.__name__]
    response = found[RangeResponse.__name__]["properties"]["kvs"]
    assert response == {"type": "array", "items": {"$ref": "#/components/schemas/KeyValue"}}
    assert {"$ref": "#/components/schemas/KeyValue"} in found[PutResponse.__name__]["properties"].values()


async def test_streaming_calls_are_described_as_streams(routes: Routes) -> None:
    paths = document(routes.by_path)["paths"]
    for path, route in routes.by_path.items():
        found = paths[path]["post"]
        assert found["responses"]["200"]["description"].startswith("A stream") != isinstance(route, Route)
        assert ("description" in found["requestBody"]) == isinstance(route, DuplexRoute)


async def test_every_error_status_is_documented(routes: Routes) -> None:
    from raftkv.server.api.status import status_of

    answers = document(routes.by_path)["paths"]["/v3/kv/put"]["post"]["responses"]
    waiting = [RaftKvError]
    while waiting:
        cls = waiting.pop()
        waiting += cls.__subclasses__()
        if cls.__init__ is Exception.__init__:
            assert str(status_of(cls()).http) in answers, cls
