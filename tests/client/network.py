"""Three members behind one address, with the link to them, on the test's event loop and in virtual time.

The members are one store. The balancer gives each its own id, and can freeze it.
"""

import asyncio
import json
import math
import re
from collections import Counter
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count
from random import Random
from types import SimpleNamespace

from raftkv.server import api
from raftkv.text.headers import HEARTBEAT_HEADER
from tests.client.relays import PausableRelay
from tests.server.service.fake_node import MEMBER, FakeNode

POLICIES = ("round robin", "least connections", "random", "source")
MODES = ("tcp", "http")
"""A balancer picks a member for each connection, or for each request."""

PACKET_BYTES = 8192


class Network(PausableRelay):
    """``sends_heartbeats`` is false for etcd. ``delay`` is that of each direction, in seconds.

    All responses share ``bytes_per_second``. With ``checks_health``, the balancer avoids a frozen member.
    Unless ``running`` is set, all bytes are lost.
    """

    def __init__(
        self,
        url,
        *,
        sends_heartbeats=True,
        policy="round robin",
        mode="tcp",
        checks_health=True,
        delay=0.0,
        bytes_per_second=math.inf,
    ):
        super().__init__(url)
        self.store_url = url
        self.sends_heartbeats, self.policy, self.mode = sends_heartbeats, policy, mode
        self.checks_health, self.delay, self.bytes_per_second = checks_health, delay, bytes_per_second
        self.frozen = None
        self._lost_path, self._stalls = None, 0
        self.requests = Counter()  # by path
        self.reads = []  # the bodies of the range requests
        self.last_member = {}  # by path
        self._busy = Counter()
        self._turns, self._random, self._link = count(), Random(0), asyncio.Lock()

    def lose_next_request(self, path):
        self._lost_path = path

    def stall_responses_in_flight(self):
        self._stalls += 1

    def _pick(self):
        members = [one for one in range(3) if one != self.frozen or not self.checks_health]
        return {
            "round robin": lambda: members[next(self._turns) % len(members)],
            "least connections": lambda: min(members, key=self._busy.__getitem__),
            "random": lambda: self._random.choice(members),
            "source": lambda: members[-1],
        }[self.policy]()

    def _assign(self, connection, member):
        self._busy[connection.member] -= 1
        self._busy[member] += 1
        connection.member = member

    def _on_request(self, connection, data):
        """Return what the member gets of these bytes."""
        if found := re.match(rb"POST (\S+)", data):
            if connection.member is None:
                self._assign(connection, self._pick())
            path = found[1].decode()
            self.requests[path] += 1
            connection.path = path
            self.last_member[path] = connection.member
            if path == self._lost_path:
                self._lost_path, connection.is_lost = None, True
        if connection.path == "/v3/kv/range" and (body := data.rpartition(b"\r\n\r\n")[2]):
            self.reads.append(json.loads(body))
        if connection.is_lost or connection.member == self.frozen or not self.running.is_set():
            return b""
        return data if self.sends_heartbeats else data.replace(HEARTBEAT_HEADER.encode(), b"Unknown-Header")

    def _on_response(self, connection, data):
        """Return what the client gets of these bytes."""
        if (member := connection.member) is None:  # a late part of the last response
            return data
        if member == self.frozen or not self.running.is_set():
            return b""
        if self.mode == "http" and (b"Content-Length" in data or data.endswith(b"0\r\n\r\n")):
            self._assign(connection, None)
        return data.replace(b'"%d"' % MEMBER, b'"%d"' % (MEMBER + member))

    async def _serve(self, reader, writer):
        connection = SimpleNamespace(member=None, path=None, is_lost=False)
        with suppress(OSError):
            answers, requests = await asyncio.open_connection("127.0.0.1", int(self.store_url.split(":")[2]))
            try:
                await asyncio.gather(
                    self._carry(reader, requests, partial(self._on_request, connection), math.inf),
                    self._carry(
                        answers, writer, partial(self._on_response, connection), self.bytes_per_second
                    ),
                )
            finally:
                self._assign(connection, None)

    async def _carry(self, reader, writer, inspect, bytes_per_second):
        try:
            while data := await reader.read(1 << 24):
                data, stalls = inspect(data), self._stalls
                await asyncio.sleep(self.delay)
                for start in range(0, len(data), PACKET_BYTES):
                    packet = data[start : start + PACKET_BYTES]
                    if bytes_per_second != math.inf:
                        async with self._link:
                            await asyncio.sleep(len(packet) / bytes_per_second)
                    if stalls != self._stalls:
                        await asyncio.Event().wait()
                    writer.write(packet)
                    await writer.drain()
        finally:
            writer.close()


@asynccontextmanager
async def network(**options):
    """Start the store, and yield the ``Network`` in front of it."""
    node = FakeNode()
    node.new_lease_id = count(1000).__next__
    server = api.build(node, lambda: 1e9)
    await server.start(["http://127.0.0.1:0"])
    try:
        async with Network(f"http://127.0.0.1:{server.addresses[0][1]}", **options) as front:
            yield front
    finally:
        await server.stop()
