"""A member's memory stays bounded with many idle gRPC clients, and with clients that do not read."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from grpclib.client import Channel

from raftkv.schema.kv import PutRequest, RangeRequest
from raftkv.schema.watch import WatchCreateRequest, WatchRequest
from raftkv.server.api.grpc import frames
from tests.e2e.members import RAFTKV, Place, running, wait_healthy
from tests.server.api.grpc.client import call, connected
from tests.server.api.grpc.raw import HEADERS, RawConnection, framed
from tests.server.api.grpc.raw import connected as raw_connected

pytestmark = pytest.mark.e2e

IDLE = 1000
IDLE_BYTES = 30 * 1024
"""Bound on a member's memory per idle connection."""

READERS = 20
VALUE = b"v" * 100_000
UNREAD_BYTES = 8 << 20
"""Bound on memory per client that does not read: queued replies (4 MiB), one being sent, and buffers."""


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[tuple[int, int]]:
    """Port and process id of a member."""
    place = Place.free(tmp_path)
    with running(RAFTKV, place, [place]) as process:
        await asyncio.to_thread(wait_healthy, place)
        yield int(place.client_url.rpartition(":")[2]), process.pid
        assert process.poll() is None


def memory_of(pid: int) -> int:
    """Return the resident memory of a process in bytes."""
    lines = Path(f"/proc/{pid}/status").read_text("ascii").splitlines()
    return 1024 * next(int(line.split()[1]) for line in lines if line.startswith("VmRSS"))


async def put(channel: Channel, value: bytes = b"1") -> int:
    revision: int = (await call(channel, "etcdserverpb.KV/Put", PutRequest(b"a", value))).header.revision
    return revision


async def test_thousand_idle_connections_use_little_memory(member: tuple[int, int]) -> None:
    port, pid = member
    async with connected(port) as channel, AsyncExitStack() as stack:
        await put(channel)
        before = memory_of(pid)
        for _ in range(IDLE):
            idle = await stack.enter_async_context(raw_connected(port))
            idle.writer.write(frames.PREFACE + frames.settings({}))
            assert await idle.reader.readexactly(9)
        assert await put(channel) == 3
        assert memory_of(pid) - before < IDLE * IDLE_BYTES


async def test_clients_that_do_not_read_use_bounded_memory(member: tuple[int, int]) -> None:
    """Each client watches and requests a key that is overwritten repeatedly, and never reads."""
    port, pid = member
    async with connected(port) as channel, AsyncExitStack() as stack:
        await put(channel, VALUE)
        before = memory_of(pid)
        for _ in range(READERS):
            client = await stack.enter_async_context(raw_connected(port))
            await client.begin()
            await watch_and_ask(client)
        for number in range(200):
            assert await put(channel, VALUE) == 3 + number
        assert memory_of(pid) - before < READERS * UNREAD_BYTES + 200 * len(VALUE)


async def watch_and_ask(client: RawConnection) -> None:
    watch = [(name, "/etcdserverpb.Watch/Watch" if name == ":path" else value) for name, value in HEADERS]
    ranges = [(name, "/etcdserverpb.KV/Range" if name == ":path" else value) for name, value in HEADERS]
    client.h2.send_headers(1, watch)
    client.h2.send_data(1, framed(WatchRequest(create_request=WatchCreateRequest(b"a"))))
    for number in range(3, 43, 2):
        await client.call(number, RangeRequest(b"a"), ranges)
