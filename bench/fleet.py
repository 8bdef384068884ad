"""A fleet of gRPC clients that watch one prefix while it is loaded, and a bystander at the same member.

The fleet runs in a process of its own and only counts its events, so that the member is the bottleneck.
"""

import asyncio
import multiprocessing
import selectors
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing.sharedctypes import Synchronized
from typing import NamedTuple

from grpc_client import Connection, framed
from systems import BenchError, Member

from raftkv.client import Client
from raftkv.errors import RaftKvError
from raftkv.schema.watch import WatchCreateRequest, WatchRequest

PREFIX, PREFIX_END = b"watched/", b"watched0"
WRITERS = 64
PROBE_SECONDS = 0.05
PATIENCE_SECONDS = 30.0
"""A round ends after this long, even if the fleet still lacks events."""


class Load(NamedTuple):
    """A fleet and its puts. With ``prev_kv``, the puts overwrite keys, and events have previous values."""

    clients: int
    puts: int
    value_bytes: int
    prev_kv: bool


class Result(NamedTuple):
    """One round. The CPU time and the memory are those of the fleet's member.

    ``delay`` is the longest time from the acknowledgement of another key's put to its event. The slowest put
    and keepalive went to the fleet's member. All three are in seconds, and cannot exceed the round's length.
    """

    arrived: float
    microseconds_per_event: float
    delay: float
    slowest_put: float
    slowest_keepalive: float
    megabytes: float
    puts_per_second: float


def _count_keys(
    port: int, watches: Sequence[WatchCreateRequest], keys: Synchronized[int], ready: Callable[[], None]
) -> None:
    selector = selectors.DefaultSelector()
    for watch in watches:
        connection = Connection(port)
        connection.open("Watch/Watch", framed(WatchRequest(watch)))
        while not connection.read():
            continue
        selector.register(connection.socket, selectors.EVENT_READ, connection)
    ready()
    while True:
        keys.value += sum(key.data.count(PREFIX) for key, _ in selector.select())


@contextmanager
def watching(member: Member, watches: Sequence[WatchCreateRequest]) -> Iterator[Callable[[], int]]:
    """Run a client for each watch during the block. Yields a function that counts their events in PREFIX."""
    context = multiprocessing.get_context("fork")
    keys, ready = context.Value("q"), context.Event()
    process = context.Process(target=_count_keys, args=(member.port, watches, keys, ready.set))
    process.start()
    try:
        if not ready.wait(PATIENCE_SECONDS):
            raise BenchError(f"{member.system} did not create the fleet's watches")
        yield lambda: keys.value // (2 if watches[0].prev_kv else 1)
        if not process.is_alive():
            raise BenchError("the fleet failed")
    finally:
        process.kill()
        process.join()


async def _put_keys(url: str, load: Load) -> float:
    """Put the prefix's keys, and return the puts per second."""
    numbers = iter(range(load.puts))

    async def write() -> None:
        for number in numbers:
            await client.put(PREFIX + b"%06d" % number, b"v" * load.value_bytes)

    async with Client([url], timeout=PATIENCE_SECONDS) as client:
        begin = time.perf_counter()
        await asyncio.gather(*(write() for _ in range(WRITERS)))
        return load.puts / (time.perf_counter() - begin)


async def _repeat(probe: Callable[[], Awaitable[object]], seconds: list[float]) -> None:
    """Time a probe again and again until cancelled. One that fails or is cancelled counts until then."""
    while True:
        begin = time.perf_counter()
        try:
            with suppress(RaftKvError, OSError):
                await probe()
        finally:
            seconds.append(time.perf_counter() - begin)
        await asyncio.sleep(PROBE_SECONDS)


async def _measure(leader: Member, member: Member, load: Load, events: Callable[[], int]) -> Result:
    async with (
        Client([leader.url], timeout=PATIENCE_SECONDS) as remote,
        Client([member.url], timeout=PATIENCE_SECONDS) as local,
        local.watch("bystander") as watch,
    ):
        lease = leader.post("/v3/lease/grant", {"TTL": 600})["ID"]
        renew = partial(member.post, "/v3/lease/keepalive", {"ID": lease}, PATIENCE_SECONDS)
        acknowledged: list[float] = []
        heard: list[float] = []

        async def put_for_bystander() -> None:
            await remote.put("bystander", "")
            acknowledged.append(time.perf_counter())

        async def listen() -> None:
            async for _ in watch:
                heard.append(time.perf_counter())

        puts: list[float] = []
        keepalives: list[float] = []
        begin_cpu, deadline = member.cpu_seconds(), time.perf_counter() + PATIENCE_SECONDS
        loading = asyncio.create_task(_put_keys(leader.url, load))
        tasks = [
            asyncio.create_task(listen()),
            asyncio.create_task(_repeat(put_for_bystander, [])),
            asyncio.create_task(_repeat(lambda: local.put("probe", ""), puts)),
            asyncio.create_task(_repeat(lambda: asyncio.to_thread(renew), keepalives)),
        ]
        megabytes = 0.0
        while events() < load.clients * load.puts and time.perf_counter() < deadline:
            await asyncio.sleep(PROBE_SECONDS)
            megabytes = max(megabytes, member.memory().anonymous)
        cpu, arrived, end = member.cpu_seconds() - begin_cpu, events(), time.perf_counter()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        heard += [end] * (len(acknowledged) - len(heard))
        return Result(
            arrived / (load.clients * load.puts),
            1e6 * cpu / max(arrived, 1),
            max([0.0, *(event - put for put, event in zip(acknowledged, heard, strict=False))]),
            max(puts),
            max(keepalives),
            megabytes,
            await loading,
        )


def measure(leader: Member, member: Member, load: Load) -> Result:
    """Put the keys through ``leader`` while the fleet and the bystander watch at ``member``."""
    if load.prev_kv:
        asyncio.run(_put_keys(leader.url, load))
    member.wait_readable()
    watch = WatchCreateRequest(PREFIX, PREFIX_END, prev_kv=load.prev_kv)
    with watching(member, [watch] * load.clients) as events:
        return asyncio.run(_measure(leader, member, load, events))
