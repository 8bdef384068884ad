"""Bytes through the proxies are held, delayed or reset, but never lost in the middle of a stream."""

import asyncio
import errno
import gc
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import ANY, patch

import pytest

from raftkv.lab.chaos.nemesis.links import Blocked
from raftkv.lab.chaos.systems.etcd.cluster import External
from raftkv.lab.cluster import free_ports
from raftkv.lab.proxy import listener
from raftkv.lab.proxy.link import Counters, Impairment, Link
from raftkv.lab.proxy.network import CLIENTS, Network, since
from raftkv.lab.proxy.pipe import MAX_BUFFERED_BYTES, Pipe
from raftkv.platform.network import loop_factory
from raftkv.server.peer.handshake import Hello
from tests.lab.proxy.echo import Echo, is_broken
from tests.waiting import until

HOST = "127.0.0.1"
TO_NODE = (CLIENTS, "n1")
FROM_NODE = ("n1", CLIENTS)
STREAM = b"POST /raftkv/peer/stream/v1 HTTP/1.1\r\nHost: x\r\n%s\r\n\r\n"


class Wired:
    """An echo node, the network in front of it, and the clients of its proxy."""

    def __init__(self, echo: Echo, network: Network, port: int) -> None:
        self.echo = echo
        self.network = network
        self.port = port
        self.writers: list[asyncio.StreamWriter] = []

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection(HOST, self.port)
        self.writers.append(writer)
        return reader, writer

    def counters(self, way: tuple[str, str]) -> Counters:
        return self.network.link(*way).counters


@asynccontextmanager
async def wired(*, peers: bool = False) -> AsyncIterator[Wired]:
    async with Echo() as echo:
        network, port = Network(Random(1), lambda port: ""), free_ports(1)[0]
        if peers:
            network.add_peers_proxy("n1", port, HOST, echo.port)
        else:
            network.add_clients_proxy("n1", port, HOST, echo.port)
        wires = Wired(echo, network, port)
        try:
            yield wires
        finally:
            for writer in wires.writers:
                writer.close()
            await network.close()


async def test_bytes_and_eof_pass_both_ways_and_are_counted() -> None:
    async with wired() as wires:
        reader, writer = await wires.connect()
        writer.write(b"one")
        assert await reader.readexactly(3) == b"one"
        writer.write(b"two")
        writer.write_eof()
        assert await reader.read() == b"two"
        assert [wires.counters(TO_NODE), wires.counters(FROM_NODE)] == [Counters(sent=ANY, passed=6)] * 2


@pytest.mark.parametrize("way", [TO_NODE, FROM_NODE])
async def test_held_bytes_arrive_after_release(way: tuple[str, str]) -> None:
    async with wired() as wires:
        reader, writer = await wires.connect()
        writer.write(b"before ")
        await reader.readexactly(7)
        hold = wires.network.hold([way])
        writer.write(b"held")
        await until(lambda: wires.counters(way).held == 4)
        assert bytes(wires.echo.received) == (b"before " if way == TO_NODE else b"before held")
        wires.network.release(hold, reset=False)
        assert await reader.readexactly(4) == b"held"
        assert since(hold).held == 4


async def test_holds_stack() -> None:
    async with wired() as wires:
        holds = [wires.network.hold([TO_NODE]) for _ in range(2)]
        reader, writer = await wires.connect()
        writer.write(b"held")
        wires.network.release(holds[0], reset=False)
        await until(lambda: wires.counters(TO_NODE).hung == 1)
        await asyncio.sleep(0)
        assert wires.echo.accepted == 0
        wires.network.release(holds[1], reset=False)
        assert await reader.readexactly(4) == b"held"


@pytest.mark.parametrize("way", [TO_NODE, FROM_NODE])
async def test_connection_opened_during_a_hold_hangs(way: tuple[str, str]) -> None:
    async with wired() as wires:
        hold = wires.network.hold([way])
        reader, writer = await wires.connect()
        writer.write(b"hello")
        await until(lambda: wires.counters(way).hung == 1)
        assert wires.echo.accepted == 0
        wires.network.release(hold, reset=False)
        assert await reader.readexactly(5) == b"hello"


async def test_hung_connection_to_a_stopped_node_breaks_only_after_release() -> None:
    async with wired() as wires:
        await wires.echo.__aexit__()
        hold = wires.network.hold([TO_NODE])
        reader, _ = await wires.connect()
        await until(lambda: wires.counters(TO_NODE).hung == 1)
        assert not reader.at_eof()
        wires.network.release(hold, reset=False)
        assert await is_broken(reader)


async def test_reset_breaks_only_stuck_connections() -> None:
    async with wired() as wires:
        stuck, idle = await wires.connect(), await wires.connect()
        for reader, writer in (stuck, idle):
            writer.write(b"x")
            await reader.readexactly(1)
        hold = wires.network.hold([TO_NODE])
        stuck[1].write(b"never")
        await until(lambda: wires.counters(TO_NODE).held == 5)
        wires.network.release(hold, reset=True)
        assert await is_broken(stuck[0])
        idle[1].write(b"y")
        assert await idle[0].readexactly(1) == b"y"
        assert bytes(wires.echo.received) == b"xxy"
        assert since(hold).resets == 1


async def test_bytes_sent_before_closing_during_a_hold_still_arrive() -> None:
    async with wired() as wires:
        reader, writer = await wires.connect()
        writer.write(b"x")
        await reader.readexactly(1)
        hold = wires.network.hold([TO_NODE])
        writer.write(b"late")
        writer.close()
        await until(lambda: wires.counters(TO_NODE).held == 4)
        wires.network.release(hold, reset=False)
        await until(lambda: bytes(wires.echo.received) == b"xlate")


async def is_refused(wires: Wired) -> bool:
    try:
        await wires.connect()
    except ConnectionRefusedError:
        return True
    return False


async def refuses(wires: Wired) -> None:
    """Wait until connections are refused. A proxy that has just started listening needs a moment to stop."""
    async with asyncio.timeout(20):
        while not await is_refused(wires):
            await asyncio.sleep(0)


@pytest.mark.parametrize("peers", [False, True])
async def test_proxy_refuses_connections_until_its_node_is_back(peers: bool) -> None:
    async with wired(peers=peers) as wires:
        await wires.echo.__aexit__()
        wires.network.node_stopped("n1")
        await refuses(wires)
        assert await is_refused(wires)
        await wires.echo.__aenter__()
        while await is_refused(wires):
            await asyncio.sleep(0.001)
        reader, writer = await wires.connect()
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        assert await reader.readexactly(3) == b"GET"


async def test_proxy_refuses_connections_after_noticing_a_crash() -> None:
    async with wired() as wires:
        await wires.echo.__aexit__()
        reader, _ = await wires.connect()
        assert await is_broken(reader)
        await refuses(wires)


async def test_proxy_keeps_its_port_while_its_node_is_stopped() -> None:
    async with wired() as wires:
        await wires.echo.__aexit__()
        wires.network.node_stopped("n1")
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind((HOST, wires.port))


@pytest.mark.parametrize("way", [TO_NODE, FROM_NODE])
async def test_held_link_to_a_stopped_node_hangs_instead_of_refusing(way: tuple[str, str]) -> None:
    async with wired() as wires:
        await wires.echo.__aexit__()
        wires.network.node_stopped("n1")
        await refuses(wires)
        hold = wires.network.hold([way])
        reader, writer = await wires.connect()
        writer.write(b"x")
        await until(lambda: wires.counters(way).hung == 1)
        assert not reader.at_eof()
        wires.network.release(hold, reset=False)
        assert await is_broken(reader)
        await refuses(wires)


async def test_peer_proxy_of_a_stopped_node_accepts_while_a_peer_link_is_held() -> None:
    async with wired(peers=True) as wires:
        wires.network.add_peers_proxy("n2", free_ports(1)[0], HOST, wires.echo.port)
        await wires.echo.__aexit__()
        wires.network.node_stopped("n1")
        clients = wires.network.hold([TO_NODE])
        await refuses(wires)
        hold = wires.network.hold([("n1", "n2")])
        assert not await is_refused(wires)
        wires.network.release(hold, reset=False)
        await refuses(wires)
        wires.network.release(clients, reset=False)


async def test_repeated_holds_do_not_leak_the_port() -> None:
    async with wired() as wires:
        await wires.echo.__aexit__()
        wires.network.node_stopped("n1")
        for _ in range(20):
            hold = wires.network.hold([TO_NODE])
            wires.network.release(hold, reset=False)
            hold = wires.network.hold([TO_NODE])
            await asyncio.sleep(0)
            wires.network.release(hold, reset=True)
        await refuses(wires)
        wires.network.hold([TO_NODE])
        assert not await is_refused(wires)
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind((HOST, wires.port))
        other.listen()


@pytest.mark.parametrize(
    "impairment",
    [
        Impairment(delay=0.01, jitter=0.01),
        Impairment(rate=1_000_000),
        Impairment(loss=0.3),
    ],
)
async def test_impaired_link_delivers_all_bytes_in_order(impairment: Impairment) -> None:
    data = Random(2).randbytes(20_000)
    async with wired() as wires:
        reader, writer = await wires.connect()
        hold = wires.network.degrade([TO_NODE, FROM_NODE], impairment)
        for start in range(0, len(data), 500):
            writer.write(data[start : start + 500])
            await asyncio.sleep(0)
        assert await reader.readexactly(len(data)) == data
        counted = since(hold)
        assert counted.delayed > 0
        assert counted.stalls > 0 or not impairment.loss


async def test_delayed_bytes_arrive_immediately_after_restore() -> None:
    async with wired() as wires:
        reader, writer = await wires.connect()
        impairment = Impairment(delay=3600)
        hold = wires.network.degrade([TO_NODE], impairment)
        writer.write(b"late")
        await until(lambda: since(hold).delayed == 4)
        wires.network.restore(hold, impairment)
        assert await reader.readexactly(4) == b"late"


async def test_jitter_delays_only_the_links_between_nodes_also_those_that_come_later() -> None:
    network = Network(Random(1), lambda port: "")
    links = [network.link("n1", "n2"), network.link(*TO_NODE)]
    network.set_jitter(lambda: 3600.0)
    links += [network.link("n2", "n1"), network.link(*FROM_NODE)]
    sinks = [Sink() for _ in links]
    for link, sink in zip(links, sinks, strict=True):
        pipe = Pipe(link, lambda: None)
        pipe.write_to(sink)
        pipe.feed(b"x")
    assert [sink.got for sink in sinks] == [[], [b"x"]] * 2
    assert network.set_jitter(lambda: 0.0).jittered == 2
    assert [sink.got for sink in sinks] == [[b"x"]] * 4


async def test_impaired_link_resets_connections() -> None:
    async with wired() as wires:
        reader, writer = await wires.connect()
        hold = wires.network.degrade([FROM_NODE], Impairment(reset=1.0))
        writer.write(b"x")
        assert await is_broken(reader)
        assert since(hold).resets == 1


async def test_buffer_is_bounded_and_loses_nothing() -> None:
    data = Random(3).randbytes(16 * 1024 * 1024)
    async with wired() as wires:
        reader, writer = await wires.connect()
        writer.write(b"x")
        await reader.readexactly(1)
        hold = wires.network.hold([TO_NODE])
        writer.write(data)
        await until(lambda: wires.counters(TO_NODE).held >= MAX_BUFFERED_BYTES)
        await asyncio.sleep(0.05)  # time in which an unbounded pipe would keep reading
        assert wires.counters(TO_NODE).held < MAX_BUFFERED_BYTES + 1024 * 1024
        wires.network.release(hold, reset=False)
        assert await reader.readexactly(len(data)) == data


async def test_flapping_links_end_restored() -> None:
    async with wired() as wires:
        system = External([f"http://{HOST}:{wires.echo.port}"], Random(1))
        system.network = wires.network
        flapping = Blocked(system, [TO_NODE, FROM_NODE], Random(4), flapping=True)
        await asyncio.sleep(0)
        reader, writer = await wires.connect()
        writer.write(b"x")
        await until(lambda: wires.counters(TO_NODE).held > 0)
        assert dict(await flapping.end())["times cut"] >= 1
        assert wires.network.link(*TO_NODE).is_clear
        reader, writer = await wires.connect()
        writer.write(b"y")
        assert await reader.readexactly(1) == b"y"


# ---------------------------------------------------------------- between nodes


def begin_of_stream(source: int) -> bytes:
    headers = Hello(cluster_id=0xC1, source=source, target=0xA1).headers()
    return STREAM % "\r\n".join(f"{name}: {value}" for name, value in headers.items()).encode()


async def test_peer_connection_is_held_only_by_its_own_links() -> None:
    async with wired(peers=True) as wires:
        wires.network.name(0xB2, "n2")
        wires.network.name(0xC3, "n3")
        hold = wires.network.hold([("n2", "n1"), ("n1", "n2")])
        reader2, writer2 = await wires.connect()
        reader3, writer3 = await wires.connect()
        writer2.write(begin_of_stream(0xB2))
        writer3.write(begin_of_stream(0xC3)[:40])
        writer3.write(begin_of_stream(0xC3)[40:])
        assert await reader3.readexactly(len(begin_of_stream(0xC3))) == begin_of_stream(0xC3)
        await until(lambda: since(hold).hung == 1)
        assert wires.echo.accepted == 1
        wires.network.release(hold, reset=False)
        assert await reader2.readexactly(len(begin_of_stream(0xB2))) == begin_of_stream(0xB2)


async def test_one_way_hold_lets_the_other_direction_pass() -> None:
    async with wired(peers=True) as wires:
        wires.network.name(0xB2, "n2")
        reader, writer = await wires.connect()
        head = begin_of_stream(0xB2)
        writer.write(head)
        await reader.readexactly(len(head))
        hold = wires.network.hold([("n1", "n2")])
        writer.write(b"message")
        await until(lambda: bytes(wires.echo.received) == head + b"message")
        await until(lambda: since(hold).held == 7)
        wires.network.release(hold, reset=False)
        assert await reader.readexactly(7) == b"message"


async def test_unidentified_peers_are_held_only_if_the_node_is_isolated() -> None:
    async with wired(peers=True) as wires:
        for name in ("n2", "n3"):
            wires.network.add_peers_proxy(name, free_ports(1)[0], HOST, wires.echo.port)
        some = wires.network.hold([("n2", "n1")])
        reader, writer = await wires.connect()
        writer.write(b"GET /version HTTP/1.1\r\n\r\n")
        await reader.readexactly(25)
        cut = wires.network.hold([("n2", "n1"), ("n3", "n1")])
        _, writer = await wires.connect()
        writer.write(b"GET /version HTTP/1.1\r\n\r\n")
        await until(lambda: since(cut).hung == 1)
        for hold in (some, cut):
            wires.network.release(hold, reset=False)


async def test_unidentified_connection_is_reset_once_its_member_is_known() -> None:
    async with wired(peers=True) as wires:
        reader, writer = await wires.connect()
        head = begin_of_stream(0xB2)
        writer.write(head)
        await reader.readexactly(len(head))
        wires.network.name(0xB2, "n2")
        assert await is_broken(reader)


async def test_unannounced_connection_is_identified_by_its_source_port() -> None:
    async with Echo() as echo:
        ports: list[int] = []
        network, port = Network(Random(1), lambda port: ports.append(port) or "n2"), free_ports(1)[0]  # type: ignore[func-returns-value]
        network.add_peers_proxy("n1", port, HOST, echo.port)
        hold = network.hold([("n2", "n1")])
        reader, writer = await asyncio.open_connection(HOST, port)
        writer.write(b"GET /raft/probing HTTP/1.1\r\n\r\n")
        await until(lambda: since(hold).hung == 1)
        assert ports == [writer.get_extra_info("sockname")[1]]
        await network.close()
        assert await is_broken(reader)
        writer.close()


# ---------------------------------------------------------------- clocks


class Counted(Pipe):
    """A pipe that counts its flushes."""

    flushes = 0

    def _flush(self) -> None:
        self.flushes += 1
        super()._flush()


class Sink(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.got: list[bytes] = []

    def write(self, data: Any) -> None:
        self.got.append(data)

    def is_closing(self) -> bool:
        return False


def test_delayed_chunk_does_not_busy_loop_on_a_coarse_clock() -> None:
    """The uvloop clock has milliseconds, and a timer for less than half of one fires immediately."""

    async def late(delay: float) -> int:
        link, sink = Link("a", "b", Random(1)), Sink()
        link.add(Impairment(delay=delay))
        pipe = Counted(link, lambda: None)
        pipe.write_to(sink)
        loop = asyncio.get_running_loop()
        now = loop.time()
        # Stop the pipe's clock. On a busy machine, the chunk could be due before ``feed`` sets a timer.
        with patch.object(pipe, "_loop", SimpleNamespace(time=lambda: now, call_at=loop.call_at)):
            pipe.feed(b"x")
        await until(lambda: sink.got == [b"x"])
        return pipe.flushes

    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        assert [runner.run(late(0.005 + number * 0.00013)) for number in range(10)] == [3] * 10


@pytest.mark.parametrize("turns", range(6))
async def test_just_accepted_connection_is_closed_with_the_network(turns: int) -> None:
    """Each number of event loop ``turns`` catches the connection at a different stage of its setup."""
    async with Echo() as echo:
        network, port = Network(Random(1), lambda port: ""), free_ports(1)[0]
        network.add_clients_proxy("n1", port, HOST, echo.port)
        with socket.create_connection((HOST, port)) as client:
            for _ in range(turns):
                await asyncio.sleep(0)
            await network.close()
            client.setblocking(False)
            with suppress(ConnectionResetError):
                assert client.recv(1) == b""


@pytest.mark.parametrize("turns", range(6))
async def test_just_accepted_connection_is_closed_when_the_node_stops(turns: int) -> None:
    """The proxy stops listening in the middle of a run, and a client that had connected must not hang."""
    async with wired() as wires:
        await wires.echo.__aexit__()
        with socket.create_connection((HOST, wires.port)) as client:
            for _ in range(turns):
                await asyncio.sleep(0)
            wires.network.node_stopped("n1")
            client.setblocking(False)
            with suppress(ConnectionResetError):
                async with asyncio.timeout(20):
                    assert await asyncio.get_running_loop().sock_recv(client, 1) == b""
        gc.collect()  # an unclosed socket would raise a ResourceWarning


async def test_accept_is_retried_after_running_out_of_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    real_accept, refused = socket.socket.accept, [OSError(errno.EMFILE, "too many open files")]

    def accept(self: socket.socket) -> tuple[socket.socket, Any]:
        if refused:
            raise refused.pop()
        return real_accept(self)

    monkeypatch.setattr(listener, "RETRY_SECONDS", 0.01)
    async with wired() as wires:
        monkeypatch.setattr(socket.socket, "accept", accept)
        reader, writer = await wires.connect()
        writer.write(b"x")
        assert await reader.readexactly(1) == b"x"
        assert refused == []
