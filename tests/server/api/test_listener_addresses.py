"""Wildcard addresses and unix sockets of the client listener. Connections stay on loopback."""

import asyncio
import socket
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web

from raftkv.errors import ConfigError
from raftkv.lab.cluster import free_ports
from raftkv.server.api.listener import ClientListener
from raftkv.server.runtime.sockets import notify_ready


async def respond(request):
    return web.Response(text="here")


@asynccontextmanager
async def listening(*urls):
    listener = ClientListener(respond)
    await listener.start(urls)
    try:
        yield listener
    finally:
        await listener.stop()


async def body_at(connecting):
    reader, writer = await connecting
    writer.write(b"GET / HTTP/1.0\r\n\r\n")
    response = await reader.read()
    writer.close()
    await writer.wait_closed()
    return response.rpartition(b"\n")[2]


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


HOSTS = ["0.0.0.0", "[::]", "0.0.0.0 [::]", "[::] 127.0.0.1", "0.0.0.0 [::1]"] if has_ipv6() else ["0.0.0.0"]


@pytest.mark.parametrize("hosts", HOSTS)
async def test_a_wildcard_covers_both_families_and_yields_to_other_urls(hosts):
    port = free_ports(1)[0]
    async with listening(*(f"http://{host}:{port}" for host in hosts.split())):
        for host in ["127.0.0.1", "::1"] if has_ipv6() else ["127.0.0.1"]:
            assert await body_at(asyncio.open_connection(host, port)) == b"here"


async def test_a_specific_address_stays_specific():
    async with listening("http://127.0.0.1:0") as listener:
        assert [host for host, _ in listener.addresses] == ["127.0.0.1"]


async def test_a_socket_in_use_and_a_regular_file_are_not_replaced(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("file").write_text("kept")
    async with listening("unix://localhost:1"):
        for url in ("unix://localhost:1", "unix://file"):
            with pytest.raises(ConfigError, match=f"{url}: Address already in use"):
                await ClientListener(respond).start([url])
        assert await body_at(asyncio.open_unix_connection("localhost:1")) == b"here"
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("file", "kept")]


def test_readiness_is_not_reported_without_a_service_manager_and_a_missing_one_is_an_error(
    monkeypatch, tmp_path
):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    notify_ready()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", "absent")
    with pytest.raises(FileNotFoundError):
        notify_ready()
