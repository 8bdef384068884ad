"""A member with users and all endpoints, and the tokens that ``auth_matrix`` presents to it."""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from random import Random
from types import SimpleNamespace
from typing import Any, Final

import jwt
from aiohttp import web

from raftkv.lab.faults.control import FaultController
from raftkv.lab.faults.endpoint import FaultEndpoint, Token
from raftkv.schema.methods import BY_PATH
from raftkv.server import api
from raftkv.server.api.debug.endpoints import DebugEndpoints
from raftkv.server.api.http.replies import Query
from raftkv.server.auth.jwt import JwtOptions, JwtTokens
from raftkv.server.config import Config
from raftkv.server.runtime.event_bus import EventBus
from raftkv.server.runtime.metrics import Traffic
from raftkv.server.state.auth.store import MEMBER
from raftkv.trace import discard
from tests.server.service.fake_node import FakeNode
from tests.server.state.auth.users import users

SIMPLE, SIGNED = "simple", "JWT"
"""Token providers."""

NOW: Final = 1e9
METHOD: Final = "HS256"
SECRET: Final = b"what signs the tokens of this member, and of no other one"
FAULTS: Final = "Bearer of-whoever-started-the-member"
"""The token of the fault-injection API."""

GRPC_NAMES: Final = {path: method.grpc_path for path, method in BY_PATH.items()}


class Frames:
    """A stand-in for ``LiveFrames``."""

    def start(self) -> None:
        pass

    def stop(self) -> None:
        pass

    def whole(self) -> dict[str, str]:
        return {"frame": "first"}

    def next(self) -> dict[str, str]:
        return {"frame": "next"}


class Member:
    """A member with users, one of whom may write keys that start with "a"."""

    def __init__(self, node: FakeNode, router: api.Router, port: int, events: EventBus) -> None:
        self.node = node
        self.events = events
        self.port = port
        self.paths = served(router)
        self.calls = {**router._routes.by_path, **only_over_grpc(router)}

    async def apply(self, *requests: Any) -> None:
        for request in requests:
            await self.node.propose(request, MEMBER)

    def token_of(self, user: str, *, expired: bool = False) -> str:
        """Return a token for ``user`` as the member would issue it, or an expired one."""
        auth = self.node.machine.auth
        if isinstance(self.node.tokens, JwtTokens):
            ends = NOW - 1 if expired else NOW + 1
            claims = {"username": user, "revision": auth.revision, "exp": ends}
            return jwt.encode(claims, jwt.Key.load(SECRET, METHOD))
        token = f"{user}{expired}.{1 << 40}"
        auth.add_token(token, user)
        self.node.tokens.tick()
        if expired:
            self.node.tokens._expires_at[token] = 0.0
        return token

    def forged(self) -> str:
        """Return a token that no member has issued."""
        if isinstance(self.node.tokens, JwtTokens):
            claims = {"username": "root", "revision": self.node.machine.auth.revision, "exp": NOW + 1}
            return jwt.encode(claims, jwt.Key.load(SECRET[::-1], METHOD))
        return "x.1"


def served(router: api.Router) -> set[str]:
    """Return every path that a router serves, and the methods that exist only in gRPC."""
    pages = {*router._endpoints, *router._more}
    return {*router._routes.by_path, *pages, *only_over_grpc(router)}


def only_over_grpc(router: api.Router) -> dict[str, Any]:
    """Return the gRPC methods that have no path in the JSON gateway, by name."""
    return {name: call for name, call in router.grpc.methods.items() if name not in GRPC_NAMES.values()}


async def stub_endpoint(request: web.BaseRequest, query: Query) -> web.Response:
    """Stand in for a debug endpoint that needs more state than the fake node has."""
    return web.Response(text="shown")


def signed_tokens() -> JwtTokens:
    with tempfile.NamedTemporaryFile() as file:
        file.write(SECRET)
        file.flush()
        return JwtTokens(JwtOptions(METHOD, "", file.name, 60.0), lambda: NOW)


def router_of(node: FakeNode, events: EventBus) -> api.Router:
    """Return the router of a member that was started with ``--chaos``."""
    asked = SimpleNamespace(machine=node.machine, snapshot_now=node.snapshot_now, snapshots=list)
    token = Token(FAULTS.removeprefix("Bearer "), "the tests")
    faults = FaultEndpoint(FaultController(lambda: NOW, Random(0)), token, asked)  # type: ignore[arg-type]
    router = api.Router(
        node,  # type: ignore[arg-type]
        lambda: NOW,
        events,
        Traffic(),
        faults.routes,
        live=Frames(),  # type: ignore[arg-type]
    )
    router._endpoints |= dict.fromkeys(DebugEndpoints(node).routes, stub_endpoint)  # type: ignore[arg-type]
    return router


@asynccontextmanager
async def member(tokens: str = SIMPLE) -> AsyncIterator[Member]:
    """Run a member with users and the given token provider."""
    node = FakeNode(Config(bcrypt_cost=4))
    if tokens == SIGNED:
        node.tokens = signed_tokens()  # type: ignore[assignment]
    events = EventBus(discard, lambda: datetime.now(UTC))
    router = router_of(node, events)
    clients = api.ClientListener(router.handle, calls=router.grpc.begin)
    await clients.start(["http://127.0.0.1:0"])
    here = Member(node, router, clients.addresses[0][1], events)
    await here.apply(*users())
    try:
        yield here
    finally:
        await clients.stop(0.0)
