"""Authorization matrix: every call and endpoint, by every kind of caller, compared with the intended result.

``python -m tests.server.api.auth_matrix`` prints the table, with a reason for each cell that does not apply.

``NEEDS`` must come from etcd's source and not from what raftkv does, or the table would confirm a missing
check. It follows etcd at commit c34dc7ee (``v3_server.go``, ``apply/auth.go`` and ``api/v3rpc`` in
``server/etcdserver``).
"""

import asyncio
import json
import re
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager, suppress
from itertools import product
from typing import Any, Final, NamedTuple

from grpclib import GRPCError
from grpclib.const import Cardinality
from h2.exceptions import StreamClosedError

from raftkv.schema import json_decode
from raftkv.schema.auth import (
    AuthEnableRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserRevokeRoleRequest,
)
from raftkv.schema.health import HealthCheckResponse
from raftkv.schema.kv import PutRequest
from raftkv.server.api.routes import DuplexRoute, Route, StreamRoute
from raftkv.trace import OpenToAll
from tests.schema.declared import message_classes
from tests.server.api.auth_member import FAULTS, GRPC_NAMES, SIGNED, SIMPLE, Member, member
from tests.server.api.grpc import http2_client
from tests.server.api.grpc.client import connected
from tests.server.api.http.websocket import Socket

OPEN, USER, ROOT, KEYS = "nothing", "a valid token", "the root role", "permission for its keys"
NO_BAD_TOKEN = "no token, or a valid one"
CHAOS_TOKEN = "the token that the member was started with"
"""The credentials that a call or endpoint can require."""

RANGE_STREAM: Final = "/etcdserverpb.KV/RangeStream"
NEEDS: Final = {
    "/": OPEN,
    "/debug/vars": OPEN,
    "/health": OPEN,
    "/livez": OPEN,
    "/livez/serializable_read": OPEN,
    "/metrics": OPEN,
    "/openapi.json": OPEN,
    "/readyz": OPEN,
    "/readyz/data_corruption": OPEN,
    "/readyz/linearizable_read": OPEN,
    "/readyz/non_learner": OPEN,
    "/readyz/writable": OPEN,
    "/readyz/serializable_read": OPEN,
    "/version": OPEN,
    "/grpc.health.v1.Health/Check": OPEN,
    "/grpc.health.v1.Health/Watch": OPEN,
    "/raftkv/v1/chaos": CHAOS_TOKEN,
    "/raftkv/v1/chaos/snapshot": CHAOS_TOKEN,
    "/v3/auth/authenticate": OPEN,
    "/v3/auth/status": NO_BAD_TOKEN,
    RANGE_STREAM: KEYS,
    "/v3/kv/range": KEYS,
    "/v3/kv/put": KEYS,
    "/v3/kv/deleterange": KEYS,
    "/v3/kv/txn": KEYS,
    "/v3/lock/lock": KEYS,
    "/v3/lock/unlock": KEYS,
    "/v3/election/campaign": KEYS,
    "/v3/election/proclaim": KEYS,
    "/v3/election/leader": KEYS,
    "/v3/election/observe": KEYS,
    "/v3/election/resign": KEYS,
    "/v3/watch": KEYS,
    "/v3/lease/grant": USER,
    "/v3/lease/keepalive": KEYS,
    "/v3/lease/timetolive": USER,
    "/v3/lease/leases": KEYS,
    "/v3/lease/revoke": KEYS,
    "/v3/kv/lease/timetolive": USER,
    "/v3/kv/lease/leases": KEYS,
    "/v3/kv/lease/revoke": KEYS,
    "/v3/cluster/member/list": USER,
    "/v3/maintenance/status": USER,
    "/v3/maintenance/alarm": USER,
}
"""Every other path requires root, so a new path that is more open is a hole until it is listed here."""

DEBUG: Final = "/raftkv/v1/"
LEADER: Final = {"name": "YQ==", "key": "YS83", "lease": 7}
BODIES: Final[dict[str, dict[str, Any]]] = {
    RANGE_STREAM: {"key": "YQ=="},
    "/v3/kv/range": {"key": "YQ=="},
    "/v3/kv/put": {"key": "YQ=="},
    "/v3/kv/deleterange": {"key": "YQ=="},
    "/v3/kv/txn": {"success": [{"request_put": {"key": "YQ=="}}]},
    "/v3/kv/compaction": {"revision": 1},
    "/v3/auth/user/add": {"name": "new"},
    "/v3/watch": {"create_request": {"key": "YQ=="}},
    "/v3/lock/lock": {"name": "YQ==", "lease": 7},
    "/v3/lock/unlock": {"key": "YQ=="},
    "/v3/election/campaign": {"name": "YQ==", "lease": 7},
    "/v3/election/proclaim": {"leader": LEADER},
    "/v3/election/resign": {"leader": LEADER},
    "/v3/election/leader": {"name": "YQ=="},
    "/v3/election/observe": {"name": "YQ=="},
    "/v3/lease/revoke": {"ID": 7},
    "/v3/kv/lease/revoke": {"ID": 7},
    "/v3/lease/keepalive": {"ID": 7},
    "/v3/lease/grant": {"TTL": 60},
    "/v3/maintenance/transfer-leadership": {"targetID": 1},
}

SECONDS: Final = 10
EMPTY, INVALID, DENIED = "user name is empty", "invalid auth token", "permission denied"
OLD, NOT_CHAOS_TOKEN = "revision of auth store is old", "with the token this member was started with"
AUTH_ERRORS: Final = (EMPTY, INVALID, DENIED, OLD, NOT_CHAOS_TOKEN)
HTTP, HTTP2, GRPC = "HTTP", "HTTP/2", "gRPC"
PROTOCOLS: Final = (HTTP, HTTP2, GRPC)
CALLERS: Final = ("no token", "bad token", "expired token", "wrong role", "right role", "root", "revoked")
"""The kinds of caller. ``revoked`` has the right role, and loses it while a stream is open."""

STREAMS: Final = {"/v3/watch": DENIED, "/v3/lease/keepalive": DENIED, "/v3/election/observe": DENIED}
"""Streaming calls, and the error that ends each one when its user loses permission."""

EVENTS: Final = (f"{DEBUG}live", f"{DEBUG}trace")
"""Streaming endpoints, which end without an error."""

END = "the end"

POSTED: Final = f"{DEBUG}chaos/snapshot"
"""The debug endpoint that changes state."""

HEALTH: Final = "/grpc.health.v1.Health/"
UNARY_REASON = "a unary call has no open stream: permissions are checked when it is served"
BACKUP = "a backup is a single point-in-time response, sent in pieces"
FOR_ALL = "the call is open to everyone, so there is no permission to revoke"
ENDPOINT_REASON = "an HTTP endpoint has no gRPC method"
CALL = "the method has no path in the JSON gateway"
LONG = "only a long range is still open when its permission is revoked: see test_range_stream.py"
SAME = "a second path of a call that has only one gRPC method"

CARDINALITY: Final = {
    Route: Cardinality.UNARY_UNARY,
    StreamRoute: Cardinality.UNARY_STREAM,
    DuplexRoute: Cardinality.STREAM_STREAM,
}


class Cell(NamedTuple):
    """One cell: the ``wanted`` and ``seen`` errors (empty for success), or why it does not apply."""

    path: str
    protocol: str
    tokens: str
    caller: str
    wanted: str = ""
    seen: str = ""
    reason: str = ""

    @property
    def is_hole(self) -> bool:
        """Whether access was wrongly granted or wrongly denied."""
        return self.wanted != self.seen


def needs_of(path: str) -> str:
    """Return the credentials that a call or endpoint requires."""
    return NEEDS.get(path, ROOT)


def reason_of(path: str, protocol: str, caller: str) -> str:
    """Return why a cell does not apply, or the empty string."""
    is_method = path.startswith((HEALTH, RANGE_STREAM))
    if protocol is not GRPC and is_method:
        return CALL
    if protocol is GRPC and not (is_method or path.startswith("/v3/")):
        return ENDPOINT_REASON
    if protocol is GRPC and path.startswith("/v3/kv/lease/"):
        return SAME
    if caller != "revoked" or path in STREAMS or path in EVENTS:
        return ""
    reasons = {"/v3/maintenance/snapshot": BACKUP, f"{HEALTH}Watch": FOR_ALL, RANGE_STREAM: LONG}
    return reasons.get(path, UNARY_REASON)


def wanted(path: str, caller: str) -> str:
    """Return the expected auth error for a call, or the empty string if there is none."""
    needs = needs_of(path)
    if needs is OPEN or caller == "right role":
        return ""
    if needs is CHAOS_TOKEN:
        return NOT_CHAOS_TOKEN  # for root too
    if caller == "root":
        return ""
    if caller == "no token":
        return "" if needs is NO_BAD_TOKEN else EMPTY
    if caller in ("bad token", "expired token"):
        return INVALID
    return "" if needs in (USER, NO_BAD_TOKEN) else DENIED


def token_for(here: Member, path: str, caller: str) -> str:
    """Return the token that a kind of caller presents."""
    needs = needs_of(path)
    if caller in ("no token", "bad token"):
        return "" if caller == "no token" else here.forged()
    if needs is CHAOS_TOKEN and caller == "right role":
        return FAULTS
    user = {"root": "root", "expired token": "root", "wrong role": "stranger"}.get(caller)
    return here.token_of(user or ("operator" if needs is ROOT else "ann"), expired=caller == "expired token")


def auth_errors_in(text: str) -> str:
    """Return all auth errors that occur in a response, except in the live page, whose script names some."""
    outside_page = text.partition("<!DOCTYPE html>")[0]
    return ", ".join(refusal for refusal in AUTH_ERRORS if refusal in outside_page)


# ---------------------------------------------------------------- over HTTP


async def over_http(here: Member, path: str, token: str) -> str:
    """Send a request, and return the first response."""
    route = here.calls.get(path)
    if isinstance(route, StreamRoute | DuplexRoute):
        socket = await open_socket(here, path, token)
        try:
            return (await socket.text()).decode() if " 101 " in socket.head else await rest_of(socket)
        finally:
            socket.abort()
    body = json.dumps(BODIES.get(path, {})).encode() if route is not None else b""
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    method = "GET" if route is None and path != POSTED else "POST"
    head = f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: {token}\r\n"
    writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
    try:
        return await rest_of(Socket(reader, writer, (await reader.readuntil(b"\r\n\r\n")).decode()))
    finally:
        writer.transport.abort()


async def open_socket(here: Member, path: str, token: str) -> Socket:
    socket = await Socket.open(here.port, path, f"Authorization: {token}\r\n")
    if " 101 " in socket.head:
        socket.send(json.dumps(BODIES.get(path, {})).encode())
    return socket


async def rest_of(socket: Socket) -> str:
    """Return a response's body, or nothing if the response is an endless stream."""
    length = re.search(r"(?i)content-length: (\d+)", socket.head)
    return "" if length is None else (await socket._reader.readexactly(int(length[1]))).decode()


async def open_http2(here: Member, client: http2_client.Client, path: str, token: str) -> int:
    """Send a request and return its stream; that of a duplex call stays open for more."""
    route = here.calls.get(path)
    method = "GET" if route is None and path != POSTED else "POST"
    stream = client.open(path, method, [("authorization", token)], host="127.0.0.1")
    body = json.dumps(BODIES.get(path, {})).encode() if route is not None else b""
    await client.send(stream, body, end=not isinstance(route, DuplexRoute))
    return stream


async def over_http2(here: Member, path: str, token: str) -> str:
    """Send a request, and return the first response."""
    async with http2_client.connected(here.port) as client:
        stream = await open_http2(here, client, path, token)
        return (await client.line(stream)).decode()


# ---------------------------------------------------------------- over gRPC


@asynccontextmanager
async def grpc_call(here: Member, path: str, token: str) -> AsyncIterator[Any]:
    """Start a call with its first request, which ``send_message(stream.first)`` can send again."""
    route = here.calls[path]
    responses = {**message_classes(), "HealthCheckResponse": HealthCheckResponse}
    name = "RangeStreamRequest" if path == RANGE_STREAM else route.request.__name__
    response = responses[name.replace("Request", "Response")]
    message: Any = json_decode.decode(route.request, json.dumps(BODIES.get(path, {})).encode())
    async with (
        connected(here.port) as channel,
        channel.request(
            GRPC_NAMES.get(path, path),
            CARDINALITY[type(route)],
            route.request,
            response,
            metadata={"token": token} if token else None,
        ) as stream,
    ):
        with suppress(StreamClosedError):  # rejected before the request arrived
            await stream.send_message(message, end=not isinstance(route, DuplexRoute))
        yield stream
        if not isinstance(route, Route):
            with suppress(StreamClosedError):  # the call has already ended
                await stream.cancel()


async def over_grpc(here: Member, path: str, token: str) -> str:
    """Send a request, and return the first response."""
    try:
        async with grpc_call(here, path, token) as stream:
            return str(await stream.recv_message())
    except GRPCError as error:
        return error.message or ""


# ---------------------------------------------------------------- revoked permissions


async def revoke(here: Member) -> None:
    """Revoke a stream's permission, then cause an event that the stream would report."""
    await here.apply(AuthRoleRevokePermissionRequest("a", b"a", b"b"))
    await here.apply(PutRequest(b"a", b"secret"), PutRequest(b"a/7", b"secret", 7))


async def revoked_over_http(here: Member, path: str, token: str) -> str:
    """Return what a stream receives after its user has lost permission."""
    socket = await open_socket(here, path, token)
    try:
        first = (await socket.text()).decode()
        assert not auth_errors_in(first), first
        await revoke(here)
        if path == "/v3/lease/keepalive":
            socket.send(json.dumps(BODIES[path]).encode())
        return (await socket.text()).decode()
    finally:
        socket.abort()


async def revoked_endpoint(here: Member, path: str, token: str) -> str:
    """Return what a streaming endpoint sends after its user has lost the root role."""
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    head = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: {token}\r\n\r\n"
    writer.write(head.encode())
    try:
        await reader.readuntil(b"\n\n")  # the first event, or the comment before it
        await here.apply(AuthUserRevokeRoleRequest("operator", "root"))
        here.events.emit(OpenToAll("secret"))
        rest = (await reader.read()).decode()
        return rest if "secret" in rest else END
    finally:
        writer.transport.abort()


async def revoked_over_http2(here: Member, path: str, token: str) -> str:
    """See ``revoked_over_http`` and ``revoked_endpoint``."""
    async with http2_client.connected(here.port) as client:
        stream = await open_http2(here, client, path, token)
        first = (await client.line(stream)).decode()
        assert not auth_errors_in(first), first
        if path in EVENTS:
            await here.apply(AuthUserRevokeRoleRequest("operator", "root"))
            here.events.emit(OpenToAll("secret"))
            while line := (await client.line(stream)).decode():
                if "secret" in line:
                    return line
            return END
        await revoke(here)
        if path == "/v3/lease/keepalive":
            await client.send(stream, json.dumps(BODIES[path]).encode())
        return (await client.line(stream)).decode()


async def revoked_over_grpc(here: Member, path: str, token: str) -> str:
    """See ``revoked_over_http``."""
    try:
        async with grpc_call(here, path, token) as stream:
            first = str(await stream.recv_message())
            assert not auth_errors_in(first), first
            await revoke(here)
            if path == "/v3/lease/keepalive":
                await stream.send_message(json_decode.decode(here.calls[path].request, b'{"ID":7}'))
            return str(await stream.recv_message())
    except GRPCError as error:
        return error.message or ""


# ---------------------------------------------------------------- the table


def empty_cells(path: str, protocol: str, tokens: str) -> list[Cell]:
    """Return a row of cells without results."""
    return [
        Cell(path, protocol, tokens, caller, reason=reason_of(path, protocol, caller)) for caller in CALLERS
    ]


async def cells(path: str, protocol: str, tokens: str) -> list[Cell]:
    """Request one path as every kind of caller, with one kind of token."""
    found = empty_cells(path, protocol, tokens)
    if all(cell.reason for cell in found):
        return found
    async with member(tokens) as here:
        ask = {HTTP: over_http, HTTP2: over_http2, GRPC: over_grpc}[protocol]
        for place, caller in enumerate(CALLERS[:-1]):
            if not here.node.machine.auth.enabled:
                await here.apply(AuthEnableRequest())  # the call under test disabled auth
            async with asyncio.timeout(SECONDS):
                answer = await ask(here, path, token_for(here, path, caller))
            found[place] = found[place]._replace(wanted=wanted(path, caller), seen=auth_errors_in(answer))
    if not found[-1].reason:
        found[-1] = await revoked_cell(found[-1])
    return found


async def revoked_cell(cell: Cell) -> Cell:
    """Revoke the permission of a caller that has a stream open."""
    async with member(cell.tokens) as here, asyncio.timeout(SECONDS):
        token = token_for(here, cell.path, cell.caller)
        if cell.path in EVENTS:
            ask = revoked_endpoint if cell.protocol is HTTP else revoked_over_http2
            return cell._replace(wanted=END, seen=await ask(here, cell.path, token))
        ask = {HTTP: revoked_over_http, HTTP2: revoked_over_http2, GRPC: revoked_over_grpc}[cell.protocol]
        answer = auth_errors_in(await ask(here, cell.path, token))
    ended = STREAMS[cell.path]
    if cell.tokens == SIGNED and cell.path == "/v3/lease/keepalive":
        ended = OLD  # a JWT stays valid, but its auth revision predates the change
    return cell._replace(wanted=ended, seen=answer)


async def all_paths() -> list[str]:
    """Return the paths of all calls and endpoints."""
    async with member() as here:
        return sorted(here.paths)


async def table() -> list[Cell]:
    """Return the whole table."""
    return [cell for row in rows_of(await all_paths()) for cell in await cells(*row)]


def rows_of(paths: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the path, protocol and token kind of each row."""
    yield from product(paths, PROTOCOLS, (SIMPLE, SIGNED))


def lines(found: list[Cell]) -> Iterator[str]:
    """Yield the lines of the table and its totals."""
    width = max(len(cell.path) for cell in found)
    yield f"{'':{width}}                  {'  '.join(CALLERS)}"
    for start in range(0, len(found), len(CALLERS)):
        row = found[start : start + len(CALLERS)]
        told = ("-" if cell.reason else "HOLE" if cell.is_hole else cell.wanted[:7] or "ok" for cell in row)
        marks = "  ".join(f"{mark:{len(caller)}}" for mark, caller in zip(told, CALLERS, strict=True))
        yield f"{row[0].path:{width}}  {row[0].protocol:6}  {row[0].tokens:6}  {marks}".rstrip()
    holes = [cell for cell in found if cell.is_hole]
    reasons = Counter(cell.reason for cell in found if cell.reason)
    yield f"\n{len(found) - reasons.total()} cells, {len(holes)} holes; {reasons.total()} do not apply:"
    yield from (f"{count:5}  {reason}" for reason, count in reasons.most_common())
    yield from (f"HOLE {cell}" for cell in holes)


def permissions_table(paths: list[str]) -> str:
    """Return the table of docs/reference/api.md: what a caller needs for each path."""
    rows = (
        f"| {needed} | {', '.join(f'`{path}`' for path in paths if needs_of(path) == needed)} |\n"
        for needed in (OPEN, NO_BAD_TOKEN, USER, KEYS, CHAOS_TOKEN)
    )
    return "| needed | for |\n|---|---|\n" + "".join(rows) + f"| {ROOT} | everything else |\n"


def main() -> int:
    """Print the table; the exit code is 1 if it has a hole."""
    found = asyncio.run(table())
    sys.stdout.write("\n".join(lines(found)) + "\n")
    return int(any(cell.is_hole for cell in found))


if __name__ == "__main__":
    sys.exit(main())
