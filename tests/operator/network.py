"""The simulator's event loop, with connections in memory for aiohttp's client and server."""

import asyncio
import errno
import socket
from contextvars import copy_context
from types import SimpleNamespace
from urllib.parse import urlsplit

import aiohttp

from raftkv.lab.sim.world.loop import OWNER, SimLoop
from raftkv.text.urls import unix_path

LATENCY_SECONDS = 0.001


class End(asyncio.Transport):
    """One end of a connection. Its protocol runs in the context of the process that opened it."""

    def __init__(self, loop, protocol, context):
        super().__init__({"socket": SimpleNamespace(family=None, setsockopt=lambda *_: None)})
        self.loop, self.protocol, self.context = loop, protocol, context
        self.other = None
        self._is_closed = False

    def write(self, data):
        if not self._is_closed:
            self.other.later(self.other.deliver, bytes(data))

    def later(self, callback, *arguments):
        self.loop.call_world_at(
            self.loop.now + LATENCY_SECONDS, self.context.copy().run, callback, *arguments
        )

    def deliver(self, data):
        if not self._is_closed:
            self.protocol.data_received(data)
            self.loop.on_delivery()

    def close(self):
        if not self._is_closed:
            self._is_closed = True
            del self.loop.ends[self]
            self.loop.call_soon(self.protocol.connection_lost, None, context=self.context.copy())
            self.other.later(self.other.close)

    abort = close

    def is_closing(self):
        return self._is_closed

    def get_write_buffer_size(self):
        return 0

    def pause_reading(self):
        pass

    resume_reading = pause_reading


class NetworkLoop(SimLoop):
    """``on_delivery`` is called whenever bytes have arrived somewhere."""

    run_in_executor = asyncio.BaseEventLoop.run_in_executor  # ``hosts.py`` makes the executors synchronous

    def __init__(self):
        super().__init__()
        self.ends = {}
        self.on_delivery = lambda: None
        self._listeners = {}
        self._unplugged = set()

    def unplug(self, process):
        """Close a process's ports and connections permanently, as its death does."""
        self._unplugged.add(process)
        for end in list(self.ends):
            if end.context[OWNER] is process:
                end.close()

    async def try_binding(self, url):
        """Stands in for the function of this name in ``raftkv.server.runtime.sockets``."""
        parts = urlsplit(url)
        if path := unix_path(url):
            self._check_free(path, None)
        else:
            self._check_free(parts.hostname, parts.port)
        return []

    def _check_free(self, host, port):
        if (host, port) in self._listeners:
            raise OSError(errno.EADDRINUSE, "Address already in use")

    async def create_server(self, protocol_factory, host=None, port=None, *, sock=None, **_options):
        """Listen at once. A unix socket's ``sock`` is its path, which stands for a host without a port."""

        async def start_serving():
            pass

        host = sock or host
        self._check_free(host, port)
        self._listeners[host, port] = protocol_factory, copy_context()
        bound = SimpleNamespace(family=socket.AF_INET, getsockname=lambda: (host, port), fileno=lambda: -1)
        return SimpleNamespace(
            sockets=[bound],
            start_serving=start_serving,
            close=lambda: self._listeners.pop((host, port), None),
        )

    def remove_reader(self, descriptor):
        pass

    async def create_unix_connection(self, protocol_factory, path):
        return await self.create_connection(protocol_factory, path, None)

    async def create_connection(self, protocol_factory, host, port):
        await asyncio.sleep(LATENCY_SECONDS)
        accept, context = self._listeners.get((host, port), (None, {}))
        if accept is None or self._unplugged & {OWNER.get(), context[OWNER]}:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        client = End(self, protocol_factory(), copy_context())
        server = End(self, context.copy().run(accept), context)
        client.other, server.other = server, client
        for end in (server, client):
            self.ends[end] = None
            end.context.copy().run(end.protocol.connection_made, end)
        return client, client.protocol


class Connector(aiohttp.BaseConnector):
    """Stands in for ``aiohttp.TCPConnector``."""

    allowed_protocol_schema_set = frozenset({"http"})

    def __init__(self, ssl=None, **options):
        super().__init__(**options)

    async def _create_connection(self, req, traces, timeout):  # noqa: ASYNC109 - aiohttp's signature
        try:
            _, protocol = await self._loop.create_connection(self._factory, req.url.host, req.url.port)
        except OSError as error:
            raise aiohttp.ClientConnectorError(req.connection_key, error) from error
        return protocol
