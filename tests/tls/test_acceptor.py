"""Closing a server without leaking connections. Each listener's own tests cover TLS."""

import asyncio
import gc
import socket
from contextlib import suppress

import pytest

from raftkv.platform.network import loop_factory
from raftkv.tls.acceptor import stop_accepting


class Recorder(asyncio.Protocol):
    """A protocol that records its transport and leaves it open."""

    def __init__(self, known: list[asyncio.Transport]) -> None:
        self._known = known

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert hasattr(transport, "abort")
        self._known.append(transport)  # type: ignore[arg-type]


@pytest.mark.parametrize("factory", [asyncio.new_event_loop, loop_factory()])
@pytest.mark.parametrize("turns", range(10))
def test_connection_during_close_is_delivered_or_refused(turns: int, factory: object) -> None:
    """A connection that reaches neither a protocol nor the server would be reported as an unclosed socket."""

    async def run() -> None:
        known: list[asyncio.Transport] = []
        loop = asyncio.get_running_loop()
        server = await loop.create_server(lambda: Recorder(known), "127.0.0.1", 0)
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
