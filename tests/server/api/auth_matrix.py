"""Who gets what: every call and page of the API by everybody, over HTTP and gRPC, held against what is meant.

``python -m tests.server.api.auth_matrix`` prints the table, with a reason for each cell that does not apply. With
``--write`` its summary is brought to ``docs/security-results.md``.

``NEEDS`` must come from etcd's source and not from what raftkv does, or the table confirms a missing check.
It follows etcd at commit c34dc7ee (``v3_server.go``, ``apply/auth.go`` and ``api/v3rpc`` in
``server/etcdserver``), except that ``auth/status`` needs root, as up to etcd 3.6.
"""

import argparse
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
from tests.docs.security import MATRIX, write_part
from tests.schema.declared import message_classes
from tests.server.api import http2
from tests.server.api.auth_member import FAULTS, GRPC_NAMES, SIGNED, SIMPLE, Member, member
from tests.server.api.grpc.client import connected
from tests.server.api.socket import Socket

OPEN, USER, ROOT, KEYS = "nothing", "a valid token", "the role root", "rights on the keys that it is about"
STARTER = "the token that the member was started with"
"""What a call or page needs."""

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
    "/raftkv/v1/chaos": STARTER,
    "/raftkv/v1/chaos/snapshot": STARTER,
    "/v3/auth/authenticate": OPEN,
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
"""All others are for root: what is new and open to more is a hole until it is listed here."""

OWN: Final = "/raftkv/v1/"
LEADER: Final = {"name": "YQ==", "key": "YS83", "lease": 7}
BODIES: Final[dict[str, dict[str, Any]]] = {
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
OLD, NOT_STARTER = "revision of auth store is old", "with the token this member was started with"
REFUSALS: Final = (EMPTY, INVALID, DENIED, OLD, NOT_STARTER)
HTTP, HTTP2, GRPC = "HTTP", "HTTP/2", "gRPC"
PROTOCOLS: Final = (HTTP, HTTP2, GRPC)
WHO: Final = ("no token", "bad token", "expired token", "wrong role", "right role", "root", "revoked")
"""Who asks. ``revoked``: the right role is taken from who has a stream open."""

STREAMS: Final = {"/v3/watch": DENIED, "/v3/lease/keepalive": DENIED, "/v3/election/observe": DENIED}
"""Calls that go on after their first answer, and what ends them when their user may not go on."""

EVENTS: Final = (f"{OWN}live", f"{OWN}trace")
"""Pages that go on; they just end."""

END = "the end"

POSTED: Final = f"{OWN}chaos/snapshot"
"""A page that does something."""

HEALTH: Final = "/grpc.health.v1.Health/"
ONE_ANSWER = "one answer: rights are looked at when it is given"
BACKUP = "a backup is one answer in pieces, as of the moment at which it was asked for"
FOR_ALL = "everybody may ask, so nobody can lose the right to it"
PAGE = "a page has no name in gRPC"
CALL = "gRPC's health service has no path in the JSON gateway"
SAME = "another path of a call that has one name in gRPC"

CARDINALITY: Final = {
    Route: Cardinality.UNARY_UNARY,
    StreamRoute: Cardinality.UNARY_STREAM,
    DuplexRoute: Cardinality.STREAM_STREAM,
}


class Cell(NamedTuple):
    """One of the table: ``wanted`` and ``seen`` are refusals, "" for none; or the reason why it has none."""

    path: str
    over: str
    tokens: str
    who: str
    wanted: str = ""
    seen: str = ""
    reason: str = ""

    @property
    def is_hole(self) -> bool:
        """Whether somebody gets what is not meant for them, or does not get what is."""
        return self.wanted != self.seen


def needs_of(path: str) -> str:
    """Return what a call or page needs."""
    return NEEDS.get(path, ROOT)


def reason_of(path: str, over: str, who: str) -> str:
    """Return why a cell does not apply, "" if it does."""
    is_health = path.startswith(HEALTH)
    if over is not GRPC and is_health:
        return CALL
    if over is GRPC and not (is_health or path.startswith("/v3/")):
        return PAGE
    if over is GRPC and path.startswith("/v3/kv/lease/"):
        return SAME
    if who != "revoked" or path in STREAMS or path in EVENTS:
        return ""
    return {"/v3/maintenance/snapshot": BACKUP, f"{HEALTH}Watch": FOR_ALL}.get(path, ONE_ANSWER)


def wanted(path: str, who: str) -> str:
    """Return what a call is to be refused with, "" for nothing that has to do with who asks."""
    needs = needs_of(path)
    if needs is OPEN or who == "right role":
        return ""
    if needs is STARTER:
        return NOT_STARTER  # also to root
    if who == "root":
        return ""
    if who == "no token":
        return DENIED if path == "/v3/watch" else EMPTY  # a watch is refused in its own words
    if who in ("bad token", "expired token"):
        return INVALID
    return "" if needs is USER else DENIED


def token_for(here: Member, path: str, who: str) -> str:
    """Return the token that somebody shows."""
    needs = needs_of(path)
    if who in ("no token", "bad token"):
        return "" if who == "no token" else here.forged()
    if needs is STARTER and who == "right role":
        return FAULTS
    user = {"root": "root", "expired token": "root", "wrong role": "stranger"}.get(who)
    return here.token_of(user or ("operator" if needs is ROOT else "ann"), is_over=who == "expired token")


def refusal_in(text: str) -> str:
    """Return all refusals that an answer has."""
    return ", ".join(refusal for refusal in REFUSALS if refusal in text)


# ---------------------------------------------------------------- over HTTP


async def over_http(here: Member, path: str, token: str) -> str:
    """Ask, and return the first answer."""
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
    """Return the body of an answer; of one without an end, as some pages are, nothing."""
    length = re.search(r"(?i)content-length: (\d+)", socket.head)
    return "" if length is None else (await socket._reader.readexactly(int(length[1]))).decode()


async def open_http2(here: Member, client: http2.Client, path: str, token: str) -> int:
    """Send a request and return its stream; that of a duplex call stays open for more."""
    route = here.calls.get(path)
    method = "GET" if route is None and path != POSTED else "POST"
    stream = client.open(path, method, [("authorization", token)], host="127.0.0.1")
    body = json.dumps(BODIES.get(path, {})).encode() if route is not None else b""
    await client.send(stream, body, end=not isinstance(route, DuplexRoute))
    return stream


async def over_http2(here: Member, path: str, token: str) -> str:
    """Ask, and return the first answer."""
    async with http2.connected(here.port) as client:
        stream = await open_http2(here, client, path, token)
        return (await client.line(stream)).decode()


# ---------------------------------------------------------------- over gRPC


@asynccontextmanager
async def grpc_call(here: Member, path: str, token: str) -> AsyncIterator[Any]:
    """Begin a call with its first request, which is sent again by ``send_message(stream.first)``."""
    route = here.calls[path]
    responses = {**message_classes(), "HealthCheckResponse": HealthCheckResponse}
    response = responses[route.request.__name__.replace("Request", "Response")]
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
        with suppress(StreamClosedError):  # refused before the request was there
            await stream.send_message(message, end=not isinstance(route, DuplexRoute))
        yield stream
        if not isinstance(route, Route):
            with suppress(StreamClosedError):  # it was short
                await stream.cancel()


async def over_grpc(here: Member, path: str, token: str) -> str:
    """Ask, and return the first answer."""
    try:
        async with grpc_call(here, path, token) as stream:
            return str(await stream.recv_message())
    except GRPCError as error:
        return error.message or ""


# ---------------------------------------------------------------- who may not go on


async def revoke(here: Member) -> None:
    """Take away what a stream needs, and let something happen that it would tell."""
    await here.tell(AuthRoleRevokePermissionRequest("a", b"a", b"b"))
    await here.tell(PutRequest(b"a", b"secret"), PutRequest(b"a/7", b"secret", 7))


async def revoked_over_http(here: Member, path: str, token: str) -> str:
    """Return what a stream is told after its user lost the right to it."""
    socket = await open_socket(here, path, token)
    try:
        first = (await socket.text()).decode()
        assert not refusal_in(first), first
        await revoke(here)
        if path == "/v3/lease/keepalive":
            socket.send(json.dumps(BODIES[path]).encode())
        return (await socket.text()).decode()
    finally:
        socket.abort()


async def revoked_page(here: Member, path: str, token: str) -> str:
    """Return how a page goes on after its viewer ceased to be root: with what happens, or not at all."""
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    head = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nAuthorization: {token}\r\n\r\n"
    writer.write(head.encode())
    try:
        await reader.readuntil(b"\n\n")  # the first event, or the comment before it
        await here.tell(AuthUserRevokeRoleRequest("operator", "root"))
        here.events.emit(OpenToAll("secret"))
        rest = (await reader.read()).decode()
        return rest if "secret" in rest else END
    finally:
        writer.transport.abort()


async def revoked_over_http2(here: Member, path: str, token: str) -> str:
    """See ``revoked_over_http`` and ``revoked_page``."""
    async with http2.connected(here.port) as client:
        stream = await open_http2(here, client, path, token)
        first = (await client.line(stream)).decode()
        assert not refusal_in(first), first
        if path in EVENTS:
            await here.tell(AuthUserRevokeRoleRequest("operator", "root"))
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
            assert not refusal_in(first), first
            await revoke(here)
            if path == "/v3/lease/keepalive":
                await stream.send_message(json_decode.decode(here.calls[path].request, b'{"ID":7}'))
            return str(await stream.recv_message())
    except GRPCError as error:
        return error.message or ""


# ---------------------------------------------------------------- the table


def empty_cells(path: str, over: str, tokens: str) -> list[Cell]:
    """Return a row before anybody has asked."""
    return [Cell(path, over, tokens, who, reason=reason_of(path, over, who)) for who in WHO]


async def cells(path: str, over: str, tokens: str) -> list[Cell]:
    """Let everybody ask for one call or page, with tokens of one kind."""
    found = empty_cells(path, over, tokens)
    if all(cell.reason for cell in found):
        return found
    async with member(tokens) as here:
        ask = {HTTP: over_http, HTTP2: over_http2, GRPC: over_grpc}[over]
        for place, who in enumerate(WHO[:-1]):
            if not here.node.machine.auth.enabled:
                await here.tell(AuthEnableRequest())  # that was the call
            async with asyncio.timeout(SECONDS):
                answer = await ask(here, path, token_for(here, path, who))
            found[place] = found[place]._replace(wanted=wanted(path, who), seen=refusal_in(answer))
    if not found[-1].reason:
        found[-1] = await revoked_cell(found[-1])
    return found


async def revoked_cell(cell: Cell) -> Cell:
    """Take the right to a stream away from who has one open."""
    async with member(cell.tokens) as here, asyncio.timeout(SECONDS):
        token = token_for(here, cell.path, cell.who)
        if cell.path in EVENTS:
            ask = revoked_page if cell.over is HTTP else revoked_over_http2
            return cell._replace(wanted=END, seen=await ask(here, cell.path, token))
        ask = {HTTP: revoked_over_http, HTTP2: revoked_over_http2, GRPC: revoked_over_grpc}[cell.over]
        answer = refusal_in(await ask(here, cell.path, token))
    ended = STREAMS[cell.path]
    if cell.tokens == SIGNED and cell.path == "/v3/lease/keepalive":
        ended = OLD  # such a token is still good, but of a revision before the change of users
    return cell._replace(wanted=ended, seen=answer)


async def all_paths() -> list[str]:
    """Return the paths of all calls and pages."""
    async with member() as here:
        return sorted(here.paths)


async def table() -> list[Cell]:
    """Return the whole table."""
    return [cell for row in rows_of(await all_paths()) for cell in await cells(*row)]


def rows_of(paths: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield what the rows of the table are about."""
    yield from product(paths, PROTOCOLS, (SIMPLE, SIGNED))


def lines(found: list[Cell]) -> Iterator[str]:
    """Yield the table, and what there is to say of it."""
    width = max(len(cell.path) for cell in found)
    yield f"{'':{width}}                  {'  '.join(WHO)}"
    for start in range(0, len(found), len(WHO)):
        row = found[start : start + len(WHO)]
        told = ("-" if cell.reason else "HOLE" if cell.is_hole else cell.wanted[:7] or "ok" for cell in row)
        marks = "  ".join(f"{mark:{len(who)}}" for mark, who in zip(told, WHO, strict=True))
        yield f"{row[0].path:{width}}  {row[0].over:6}  {row[0].tokens:6}  {marks}".rstrip()
    holes = [cell for cell in found if cell.is_hole]
    reasons = Counter(cell.reason for cell in found if cell.reason)
    yield f"\n{len(found) - reasons.total()} cells, {len(holes)} holes; {reasons.total()} do not apply:"
    yield from (f"{count:5}  {reason}" for reason, count in reasons.most_common())
    yield from (f"HOLE {cell}" for cell in holes)


def summary(found: list[Cell]) -> Iterator[str]:
    """Yield what the page says of the table, line by line."""
    holes = sum(cell.is_hole for cell in found)
    reasons = Counter(cell.reason for cell in found if cell.reason)
    yield "Everybody asks for each call and each page, over HTTP/1.1, HTTP/2 and gRPC, with simple and signed"
    yield f"tokens: {', '.join(WHO[:-1])}, and who has a stream open when the"
    yield "right to it is revoked. A hole: somebody gets what is not theirs, or does not get what is.\n"
    yield f"**{len(found) - reasons.total():,} cells, {holes} holes.** {reasons.total():,} do not apply:\n"
    yield from (f"- {count}: {reason}" for reason, count in reasons.most_common())
    yield "\n| needed | for |\n|---|---|"
    paths: dict[str, dict[str, None]] = {}
    for cell in found:
        paths.setdefault(needs_of(cell.path), {})[f"`{cell.path}`"] = None
    yield from (f"| {needed} | {', '.join(paths[needed])} |" for needed in (OPEN, USER, KEYS, ROOT, STARTER))


def main() -> int:
    """Print the table; the exit code is 1 if it has a hole."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.server.api.auth_matrix", description="Who gets what."
    )
    parser.add_argument("--write", action="store_true", help="bring a summary to docs/security-results.md")
    arguments = parser.parse_args()
    found = asyncio.run(table())
    sys.stdout.write("\n".join(lines(found)) + "\n")
    if arguments.write:
        write_part(MATRIX, "\n".join(summary(found)))
    return int(any(cell.is_hole for cell in found))


if __name__ == "__main__":
    sys.exit(main())
