from collections.abc import AsyncIterator

import pytest

from raftkv.server import api
from tests.server.service.fake_node import FakeNode


@pytest.fixture
async def clients(node: FakeNode) -> AsyncIterator[api.ClientListener]:
    clients = api.build(node, lambda: 1e9)  # type: ignore[arg-type]
    await clients.start(["http://127.0.0.1:0"])
    yield clients
    await clients.stop()


@pytest.fixture
async def port(clients: api.ClientListener) -> int:
    return clients.addresses[0][1]


@pytest.fixture
async def channel(port: int):
    from tests.server.api.grpc.client import connected  # late: grpclib may be missing

    async with connected(port) as channel:
        yield channel
