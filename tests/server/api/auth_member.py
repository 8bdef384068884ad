"""A member with users, for ``auth_matrix``: all that it serves, and the tokens that somebody may show it."""

import tempfile
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from random import Random
from types import SimpleNamespace
from typing import Any, Final

import jwt
from aiohttp import web

from raftkv.lab.faults.control import Faults
from raftkv.lab.faults.page import FaultPages
from raftkv.lab.faults.token import Token
from raftkv.schema.auth import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
    Permission,
    PermissionType,
)
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server import api
from raftkv.server.api.call_metrics import PATHS
from raftkv.server.api.debug.endpoints import DebugEndpoints
from raftkv.server.api.grpc.calls import CONCURRENCY_PATHS
from raftkv.server.api.http.replies import Query
from raftkv.server.auth.jwt import JwtOptions, JwtTokens
from raftkv.server.config import Config
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic
from raftkv.server.state.auth.store import MEMBER
from raftkv.trace import discard
from tests.server.service.fake_node import FakeNode

SIMPLE, SIGNED = "simple", "JWT"
"""Kinds of tokens."""

NOW: Final = 1e9
METHOD: Final = "HS256"
SECRET: Final = b"what signs the tokens of this member, and of no other one"
FAULTS: Final = "Bearer of-whoever-started-the-member"
"""What is shown for fault verbs."""

GRPC_NAMES: Final = {
    path: f"/{service}/{name}" for path, (service, name) in {**PATHS, **CONCURRENCY_PATHS}.items()
}


class Frames:
    """What the live page shows here."""

    def start(self) -> None:
        pass

    def stop(self) -> None:
        pass

    def whole(self) -> dict[str, str]:
        return {"frame": "first"}

    def next(self) -> dict[str, str]:
        return {"frame": "next"}


class Member:
    """A member with users, of which one may write what begins with a."""

    def __init__(self, node: FakeNode, gateway: api.Router, port: int, events: EventBus) -> None:
        self.node = node
        self.events = events
        self.port = port
        self.paths = served(gateway)
        self.calls = {**gateway._routes.by_path, **only_over_grpc(gateway)}

    async def tell(self, *requests: Any) -> None:
        for request in requests:
            await self.node.propose(request, MEMBER)

    def token_of(self, user: str, *, is_over: bool = False) -> str:
        """Return a token of a user as a member gives it out; ``is_over``: whose time is."""
        auth = self.node.machine.auth
        if isinstance(self.node.tokens, JwtTokens):
            ends = NOW - 1 if is_over else NOW + 1
            claims = {"username": user, "revision": auth.revision, "exp": ends}
            return jwt.encode(claims, SECRET, METHOD)
        token = f"{user}{is_over}.{1 << 40}"
        auth.add_token(token, user)
        self.node.tokens.tick()
        if is_over:
            self.node.tokens._expires_at[token] = 0.0
        return token

    def forged(self) -> str:
        """Return a token that nobody gave out."""
        if isinstance(self.node.tokens, JwtTokens):
            claims = {"username": "root", "revision": self.node.machine.auth.revision, "exp": NOW + 1}
            return jwt.encode(claims, SECRET[::-1], METHOD)
        return "x.1"


def served(gateway: api.Router) -> set[str]:
    """Return all that a gateway answers: calls and pages by path, and calls that are there over gRPC only."""
    pages = {*gateway._endpoints, *gateway._more}
    return {*gateway._routes.by_path, *pages, *only_over_grpc(gateway)}


def only_over_grpc(gateway: api.Router) -> dict[str, Any]:
    """Return the calls that have no path in the JSON gateway by their names."""
    return {name: call for name, call in gateway.grpc.methods.items() if name not in GRPC_NAMES.values()}


async def shown(request: web.BaseRequest, query: Query) -> web.Response:
    """Stand in for a page that shows more of a member than this one has."""
    return web.Response(text="shown")


def signed_tokens() -> JwtTokens:
    with tempfile.NamedTemporaryFile() as file:
        file.write(SECRET)
        file.flush()
        return JwtTokens(JwtOptions(METHOD, "", file.name, 60.0), lambda: NOW)


def gateway_of(node: FakeNode, events: EventBus) -> api.Router:
    """Return what a member serves that was started with ``--chaos``."""
    asked = SimpleNamespace(machine=node.machine, snapshot_now=node.snapshot_now, snapshots=list)
    token = Token(FAULTS.removeprefix("Bearer "), "the tests")
    faults = FaultPages(Faults(lambda: NOW, Random(0)), token, asked)  # type: ignore[arg-type]
    gateway = api.Router(
        node,  # type: ignore[arg-type]
        lambda: NOW,
        events,
        Traffic(),
        faults.routes,
        live=Frames(),  # type: ignore[arg-type]
    )
    gateway._endpoints |= dict.fromkeys(DebugEndpoints(node).routes, shown)  # type: ignore[arg-type]
    return gateway


def users() -> Iterable[Any]:
    """Yield what makes the users, and what they meet."""
    for name in ("root", "stranger", "ann", "operator"):
        yield AuthUserAddRequest(name, hashedPassword="x")
    yield AuthRoleAddRequest("a")
    yield AuthRoleGrantPermissionRequest("a", Permission(PermissionType.READWRITE, b"a", b"b"))
    yield AuthUserGrantRoleRequest("root", "root")
    yield AuthUserGrantRoleRequest("operator", "root")
    yield AuthUserGrantRoleRequest("ann", "a")
    yield LeaseGrantRequest(60, 7)
    yield PutRequest(b"a/7", b"1", 7)
    yield AuthEnableRequest()


@asynccontextmanager
async def member(tokens: str = SIMPLE) -> AsyncIterator[Member]:
    """Run a member with users and this kind of tokens."""
    node = FakeNode(Config(bcrypt_cost=4))
    if tokens == SIGNED:
        node.tokens = signed_tokens()  # type: ignore[assignment]
    events = EventBus(discard, lambda: datetime.now(UTC))
    gateway = gateway_of(node, events)
    clients = api.ClientListener(gateway.handle, calls=gateway.grpc.begin)
    await clients.start(["http://127.0.0.1:0"])
    here = Member(node, gateway, clients.addresses[0][1], events)
    await here.tell(*users())
    try:
        yield here
    finally:
        await clients.stop(0.0)
