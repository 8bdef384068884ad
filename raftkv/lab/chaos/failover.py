"""Measures failover time: how soon writes succeed again after the leader is killed or paused."""

import asyncio
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import NamedTuple

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.interface import cancel_all
from raftkv.lab.chaos.systems.etcd.build import make_system
from raftkv.lab.chaos.systems.etcd.cluster import Cluster
from raftkv.lab.chaos.systems.etcd.ports import HttpPort
from raftkv.lab.chaos.systems.proxied import agree
from raftkv.schema.kv import PutRequest

NODES = 3
TIMEOUT_SECONDS = 60.0
WRITE_INTERVAL_SECONDS = 0.025
"""Seconds between write attempts at each surviving node, whether or not earlier ones have finished."""

STABLE_SECONDS = 2.0
"""Seconds of stable operation before each kill. Without them, a lucky election would be measured."""


class FailoverTimes(NamedTuple):
    """Failover times of one system, in seconds from the signal to the first acknowledged write."""

    system: str
    version: str
    seconds: list[float]
    median: float
    worst: float


async def measure_failover(
    systems: Sequence[str], runs: int, on_progress: Callable[[str], None], *, pause: bool = False
) -> list[FailoverTimes]:
    """Kill the leader of each system ``runs`` times. The systems take turns, and all keep running.

    With ``pause`` the leader gets SIGSTOP instead: its connections stay open, so only a timeout reveals the
    failure. Raises ``ChaosError`` if a system does not start, or acknowledges no write within a minute.
    """
    with tempfile.TemporaryDirectory(prefix="raftkv-failover-") as directory:
        async with AsyncExitStack() as stack:
            clusters = []
            for name in systems:
                cluster = make_system(name, NODES, Path(directory, name))
                if not isinstance(cluster, Cluster):
                    raise ChaosError(f"cannot kill the leader of {name!r}")
                stack.push_async_callback(cluster.teardown)
                await cluster.setup()
                clusters.append(cluster)
            times: dict[str, list[float]] = {cluster.name: [] for cluster in clusters}
            for number in range(runs):
                for cluster in clusters:
                    times[cluster.name].append(await _fail_once(cluster, pause=pause))
                    on_progress(f"{number + 1}/{runs} {cluster.name}: {times[cluster.name][-1]:.3f} s")
    return [
        FailoverTimes(one.name, one.version, times[one.name], median(times[one.name]), max(times[one.name]))
        for one in clusters
    ]


async def _fail_once(cluster: Cluster, *, pause: bool) -> float:
    """Kill or pause the leader, restore it afterwards, and return the seconds until a write succeeded."""
    leader = await _settled(cluster)
    await asyncio.sleep(STABLE_SECONDS)
    async with AsyncExitStack() as stack:
        ports = [
            await stack.enter_async_context(HttpPort(cluster.direct_url(name), perf_counter, TIMEOUT_SECONDS))
            for name in cluster.nodes
            if name != leader
        ]
        await asyncio.gather(*map(_write, ports))  # open the connections in advance
        signalled = perf_counter()  # the loop's clock may have only milliseconds, and is cached per iteration
        if pause:
            cluster.pause([leader], paused=True)
        # A kill waits for the process to exit, so it runs beside the writes. After a pause it kills nobody.
        killing = asyncio.create_task(cluster.kill([] if pause else [leader]))
        try:
            acknowledged = await asyncio.wait_for(_first_write(ports), TIMEOUT_SECONDS)
        except TimeoutError:
            raise ChaosError(f"{cluster.name}: no write was acknowledged in {TIMEOUT_SECONDS:g} s") from None
        finally:
            await killing
    if pause:
        cluster.pause([leader], paused=False)
    else:
        await cluster.launch(leader)
    return acknowledged - signalled


async def _settled(cluster: Cluster) -> str:
    """Wait until all nodes follow one leader, and return its name."""
    deadline = asyncio.get_running_loop().time() + TIMEOUT_SECONDS
    while asyncio.get_running_loop().time() < deadline:
        if agree(states := await cluster.poll()):
            return states[0].leader
        await asyncio.sleep(0.1)
    raise ChaosError(f"{cluster.name}: the nodes did not agree on a leader")


async def _first_write(ports: Sequence[HttpPort]) -> float:
    """Send writes until one is acknowledged, and return the time of the acknowledgement."""
    in_flight: set[asyncio.Task[bool]] = set()
    try:
        while True:
            in_flight |= {asyncio.create_task(_write(port)) for port in ports}
            done, in_flight = await asyncio.wait(
                in_flight, timeout=WRITE_INTERVAL_SECONDS, return_when=asyncio.FIRST_COMPLETED
            )
            if any(task.result() for task in done):
                return perf_counter()
            if done:  # a write has failed quickly; keep the pace
                await asyncio.sleep(WRITE_INTERVAL_SECONDS)
    finally:
        await cancel_all(in_flight)


async def _write(port: HttpPort) -> bool:
    try:
        await port.call(PutRequest(key=b"failover", value=b"v"))
    except RaftKvError:
        return False
    return True
