"""How connections are accepted until the end; with TLS see the tests of each port."""

import asyncio
import gc
import socket
from contextlib import suppress

import pytest

from raftkv.server.main import loop_factory
from raftkv.tls.acceptor import stop_accepting


class Taken(asyncio.Protocol):
    """A connection that notes itself, and leaves it open."""

    def __init__(self, known: list[asyncio.Transport]) -> None:
        self._known = known

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert hasattr(transport, "abort")
        self._known.append(transport)  # type: ignore[arg-type]


@pytest.mark.parametrize("factory", [asyncio.new_event_loop, loop_factory()])
@pytest.mark.parametrize("turns", range(10))
def test_who_connects_as_a_server_closes_is_known_or_refused(turns: int, factory: object) -> None:
    """A connection that neither its protocol nor the server knows would be told of as never closed."""

    async def run() -> None:
        known: list[asyncio.Transport] = []
        loop = asyncio.get_running_loop()
        server = await loop.create_server(lambda: Taken(known), "127.0.0.1", 0)
        address = server.sockets[0].getsockname()
        is_connected = False

        def connect(turns: int) -> None:
            nonlocal is_connected
            if turns:
                loop.call_soon(connect, turns - 1)
            else:
                with suppress(ConnectionRefusedError):
                    client.connect(address)
                    is_connected = True

        with socket.socket() as client:
            loop.call_soon(connect, 4)
            for _ in range(turns):
                await asyncio.sleep(0)
            await stop_accepting([server])
            at_once = list(known)
            for _ in range(10):
                await asyncio.sleep(0)
            assert known == at_once
            for transport in known:
                transport.abort()
            await asyncio.sleep(0)
            client.settimeout(10)
            with suppress(ConnectionResetError):
                assert not is_connected or client.recv(1) == b""

    with asyncio.Runner(loop_factory=factory) as runner:  # type: ignore[arg-type]
        runner.run(run())
    gc.collect()
