from collections.abc import AsyncIterator

import pytest

from raftkv.server import api
from raftkv.server.config import Config
from tests.server.service.fake_node import FakeNode


@pytest.fixture
def config() -> Config:
    """What the node is started with: a test that needs something else gives it as a parameter."""
    return Config()


@pytest.fixture
async def node(config: Config) -> FakeNode:
    return FakeNode(config)


@pytest.fixture(params=["known heads", "aiohttp alone"])
async def port(node: FakeNode, request: pytest.FixtureRequest) -> AsyncIterator[int]:
    """A client port; every test runs with both ways from a request to its call."""
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    if request.param == "aiohttp alone":
        clients.forget_heads()
    await clients.start(["http://127.0.0.1:0"])
    yield clients.addresses[0][1]
    await clients.stop()
