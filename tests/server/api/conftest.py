from collections.abc import AsyncIterator

import pytest

from raftkv.server import api
from raftkv.server.config import Config
from tests.server.service.fake_node import FakeNode


@pytest.fixture
def config() -> Config:
    """The node's configuration. A test can override it with a parameter."""
    return Config()


@pytest.fixture
async def node(config: Config) -> FakeNode:
    return FakeNode(config)


@pytest.fixture(params=["fast path", "plain path"])
async def port(node: FakeNode, request: pytest.FixtureRequest) -> AsyncIterator[int]:
    """A client port. Every test runs twice: with and without the HTTP fast path."""
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    if request.param == "plain path":
        clients.forget_heads()
    await clients.start(["http://127.0.0.1:0"])
    yield clients.addresses[0][1]
    await clients.stop()
