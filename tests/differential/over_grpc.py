"""Sends the cases over gRPC, converting requests from JSON to protobuf and responses back.

The client is grpcio, which is independent of both servers.
"""

import json
from collections.abc import Iterator
from functools import cache
from queue import SimpleQueue
from typing import Any

import grpc

from raftkv.schema import json_decode, json_encode, protobuf
from raftkv.schema.methods import BY_PATH
from raftkv.server.api.http.json_stream import JsonSplitter
from tests.differential.steps import Call
from tests.differential.systems import SECONDS, Stream, System
from tests.schema.declared import message_classes

REQUESTS = {
    "/v3/kv/compaction": "CompactionRequest",
    "/v3/kv/deleterange": "DeleteRangeRequest",
    "/v3/kv/put": "PutRequest",
    "/v3/kv/range": "RangeRequest",
    "/v3/kv/txn": "TxnRequest",
    "/v3/lease/grant": "LeaseGrantRequest",
    "/v3/lease/leases": "LeaseLeasesRequest",
    "/v3/lease/revoke": "LeaseRevokeRequest",
    "/v3/lease/timetolive": "LeaseTimeToLiveRequest",
    "/v3/watch": "WatchRequest",
}
ERROR = 400
"""The HTTP status that stands for any gRPC error; the actual code is in the body."""


class OverGrpc(System):
    """An already running system, accessed over gRPC."""

    def __init__(self, system: System) -> None:  # the wrapped system owns the process
        self.known = system.known
        self.place = system.place
        self._channel = grpc.insecure_channel(system.place.client_url.removeprefix("http://"))

    def close(self) -> None:
        self._channel.close()

    def ask(self, call: Call) -> tuple[int, list[tuple[str, str]], bytes]:
        """Make a unary call."""
        request, response, method = _how(call.path)
        data = protobuf.encode(json_decode.decode(request, _bytes(call.body)))
        try:
            answer = self._channel.unary_unary(method)(data, timeout=SECONDS)
        except grpc.RpcError as error:
            return ERROR, [], _told(error)
        return 200, [], json_encode.encode(protobuf.decode(response, answer, len(answer)))

    def open(self, call: Call) -> GrpcStream:
        """Start a streaming call."""
        request, response, method = _how(call.path)
        values = JsonSplitter()
        values.feed(_bytes(call.body) + b"\n")
        requests = [json_decode.decode(request, value) for value in iter(values.next, None)]
        return GrpcStream(self._channel.stream_stream(method), map(protobuf.encode, requests), response)


class GrpcStream(Stream):
    """A streaming call whose responses are read as lines of JSON."""

    def __init__(self, method: Any, requests: Iterator[bytes], response: type) -> None:
        self._response = response
        self._requests: SimpleQueue[bytes | None] = SimpleQueue()
        for request in requests:
            self._requests.put(request)
        self._call = method(iter(self._requests.get, None), timeout=SECONDS)

    @property
    def status(self) -> int:
        return 200

    @property
    def headers(self) -> tuple[str, ...]:
        return ()

    def line(self) -> str:
        """Return the next response."""
        data = next(self._call)
        answer = protobuf.decode(self._response, data, len(data))
        return f'{{"result":{json_encode.encode(answer).decode()}}}\n'

    def close(self) -> None:
        """End the call."""
        self._requests.put(None)
        self._call.cancel()


@cache
def _how(path: str) -> tuple[type, type, str]:
    """Return the classes of request and response, and the method, for a path of the JSON gateway."""
    name = REQUESTS[path]
    classes = message_classes()
    return classes[name], classes[name.replace("Request", "Response")], BY_PATH[path].grpc_path


def _bytes(body: str | bytes) -> bytes:
    return body.encode() if isinstance(body, str) else body


def _told(error: Any) -> bytes:
    return json.dumps({"code": error.code().value[0], "message": error.details()}).encode()
