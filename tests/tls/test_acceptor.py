"""Pacing handshakes, and closing a server without leaks. Each listener's own tests cover the rest of TLS."""

import asyncio
import gc
import socket
import ssl
from collections import Counter
from contextlib import ExitStack, asynccontextmanager, suppress

import pytest

from raftkv.platform.network import loop_factory
from raftkv.tls.acceptor import HANDSHAKES_PER_TURN, TlsAcceptor, stop_accepting
from tests.waiting import until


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


CROWD = 5 * HANDSHAKES_PER_TURN


@asynccontextmanager
async def crowd(on_handshake):
    """Yield accepted clients that have sent nothing. ``on_handshake`` is called when a handshake begins."""
    accepted, context = [], ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    def begin():
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    def context_for_handshake():
        on_handshake()
        return context

    acceptor = TlsAcceptor(context_for_handshake, begin, lambda _: None, seconds=3600)
    server = await asyncio.get_running_loop().create_server(acceptor, "127.0.0.1", 0)
    with ExitStack() as stack:
        address = server.sockets[0].getsockname()
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(CROWD)]
        try:
            await until(lambda: len(accepted) == CROWD)
            yield clients
        finally:
            await stop_accepting([server])
            await acceptor.end()


@pytest.mark.parametrize("factory", [asyncio.new_event_loop, loop_factory()])
def test_handshakes_that_are_ready_together_take_turns_and_stuck_ones_block_none(factory):
    async def run():
        by_iteration, iteration = Counter(), 0
        async with crowd(lambda: by_iteration.update([iteration])) as clients, asyncio.timeout(60):
            for client in clients:
                client.sendall(b"\x16")  # the first byte of a hello whose rest never comes
            while by_iteration.total() < CROWD:
                iteration += 1
                await asyncio.sleep(0)
        assert max(by_iteration.values()) <= HANDSHAKES_PER_TURN

    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(run())


async def test_silent_clients_take_no_turn_and_are_closed_at_the_end():
    begun = []
    async with crowd(lambda: begun.append(None)) as clients:
        clients[-1].sendall(b"\x16")
        await until(lambda: begun)
        assert len(begun) == 1
        silent = clients[0].dup()
    with silent:
        silent.settimeout(60)
        assert silent.recv(1) == b""
