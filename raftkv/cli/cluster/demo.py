"""``raftkv demo``: a narrated tour of Raft under failures, on a temporary cluster of real processes.

Every statement that the demo prints is checked first. If one is false, the demo fails.
"""

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

from raftkv.cli.exits import Exit
from raftkv.cli.output import print_json
from raftkv.client import Refused, SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import ClusterView
from raftkv.testing import LocalCluster

HEARTBEAT_MS, ELECTION_MS = 100, 1000
"""The server's defaults, so that failover takes as long as it does in a real cluster."""

TIMEOUT_SECONDS = 20.0
"""Limit on each wait, after which the demo fails. It must exceed the server's 7 s timeout for a read."""

WATCH_EVENTS = 6


class DemoFailed(RaftKvError):
    """A statement of the demo was false, or an expected event did not happen in time."""


class Narrator:
    """Prints the demo's steps, checks its statements, and records both for ``--json``."""

    def __init__(self, *, quiet: bool, wait: bool) -> None:
        self.steps: list[dict[str, Any]] = []
        self._quiet = quiet
        self._wait = wait
        self._started_at = time.monotonic()

    @property
    def seconds(self) -> float:
        """Seconds since the demo started."""
        return time.monotonic() - self._started_at

    def step(self, name: str, idea: str) -> None:
        """Start a step; ``idea`` explains it to the reader."""
        if self._wait:
            input("\n[Enter] ")
        self.steps.append({"step": name, "idea": idea, "checked": []})
        self._print(f"\n{len(self.steps)}. {name}: {idea}")

    def check(self, statement: str, truth: bool) -> None:  # noqa: FBT001 - reads as an assert
        """Print and record a statement. Raises DemoFailed if ``truth`` is false."""
        if not truth:
            raise DemoFailed(f"demo check failed: {statement}")
        self.steps[-1]["checked"].append(statement)
        self._print(f"   ok  {statement}")

    def _print(self, text: str) -> None:
        if not self._quiet:
            print(text, flush=True)


def run(arguments: argparse.Namespace) -> int:
    """Run the demo. Raises DemoFailed (exit code 1) if a check fails."""
    narrator = Narrator(quiet=arguments.json, wait=arguments.wait and not arguments.json)
    asyncio.run(play(narrator))
    if arguments.json:
        print_json({"steps": narrator.steps, "seconds": round(narrator.seconds, 1)})
    else:
        count = sum(len(step["checked"]) for step in narrator.steps)
        print(f"\nall {count} checks passed in {narrator.seconds:.0f} s; the temporary cluster was removed")
    return Exit.OK


async def play(narrator: Narrator) -> None:
    """Run the steps in order on a three-member cluster."""
    narrator.step("Start", "three members elect a leader; a write commits once two of them have it on disk.")
    async with LocalCluster(3, heartbeat=HEARTBEAT_MS, election=ELECTION_MS) as cluster:
        leader = await cluster.leader()
        async with cluster.client() as client:
            await client.put("colour", "green")
        values = [await _read(cluster, name) for name in cluster.names]
        narrator.check(
            f"{leader} is the leader, and all three members return colour=green", values == ["green"] * 3
        )
        for part in (_election, _recovery, _partition, _watch):
            await part(narrator, cluster)


async def _election(narrator: Narrator, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    term = _term(await cluster.look())
    narrator.step(
        "Election",
        f"kill -9 the leader, {old}: the others see its connections close, and elect a new leader at once. "
        "Plain Raft would wait for the election timeout.",
    )
    begin = time.monotonic()
    await cluster.kill(old)
    new = await cluster.leader()
    seconds = time.monotonic() - begin
    later = _term(await cluster.look())
    narrator.check(
        f"{new} is the leader in term {later}, {seconds:.1f} s after the kill", new != old and later > term
    )
    others = _without(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "blue")
    values = [await _read(cluster, name) for name in others]
    narrator.check("two of three members are a quorum: both have colour=blue", values == ["blue"] * 2)


async def _recovery(narrator: Narrator, cluster: LocalCluster) -> None:
    view = await cluster.look()
    gone = next(member.name for member in view.members if not member.member_id)
    narrator.step("Crash recovery", f"restart {gone}: it replays its log, then catches up from the leader.")
    await cluster.restart(gone)
    await _until(lambda: _has(cluster, gone, "blue"))
    found = await _read(cluster, gone, serializable=True)
    narrator.check(f"{gone} has colour={found} locally, which was written while it was down", found == "blue")
    await cluster.wait_healthy()


async def _partition(narrator: Narrator, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    others = _without(cluster, old)
    narrator.step(
        "Partition",
        f"isolate the leader, {old}, from {' and '.join(others)}. It keeps running, so they wait for "
        "the election timeout.",
    )
    await cluster.partition(old)
    new = await _wait_for_new_leader(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "red")
    narrator.check(f"the majority elected {new} and wrote colour=red", new != old)
    narrator.step("Refused stale read", f"read colour from {old}, which has not seen that write.")
    refusal = await _linearizable_read_error(cluster, old)
    narrator.check(f"a linearizable read fails instead of returning the old value: {refusal}", bool(refusal))
    stale = await _read(cluster, old, serializable=True)
    narrator.check(f"a serializable read returns its stale local value, {stale}", stale == "blue")
    await cluster.heal()
    await _until(lambda: _has(cluster, old, "red"))
    narrator.check(f"after healing, {old} is a follower with colour=red", await cluster.leader() != old)
    await cluster.wait_healthy()


async def _watch(narrator: Narrator, cluster: LocalCluster) -> None:
    leader = await cluster.leader()
    watched, *others = _without(cluster, leader)
    narrator.step("Watch resume", f"watch count/ on {watched}, and kill {watched} halfway through.")
    seen: list[str] = []
    async with (
        cluster.client(watched, leader, *others) as reader,
        cluster.client(leader, *others) as writer,
        reader.watch("count/", prefix=True) as watch,
        asyncio.timeout(TIMEOUT_SECONDS),
    ):
        for number in range(1, WATCH_EVENTS + 1):
            await writer.put(f"count/{number}", str(number))
            if number == WATCH_EVENTS // 2:
                seen += [(await anext(watch)).value.decode() for _ in range(number)]
                await cluster.kill(watched)
        while len(seen) < WATCH_EVENTS:
            seen.append((await anext(watch)).value.decode())
    wanted = [str(number) for number in range(1, WATCH_EVENTS + 1)]
    narrator.check(
        f"the watch resumed on another member, with each event once and in order: {' '.join(seen)}",
        seen == wanted,
    )


# ---------------------------------------------------------------- helpers


def _without(cluster: LocalCluster, name: str) -> list[str]:
    return [other for other in cluster.names if other != name]


def _term(view: ClusterView) -> int:
    return max(member.term for member in view.members)


async def _read(cluster: LocalCluster, name: str, *, serializable: bool = False) -> str:
    """Read the key ``colour`` from one member."""
    async with cluster.client(name) as client:
        pair = await client.get("colour", serializable=serializable)
    return pair.value.decode() if pair else ""


async def _has(cluster: LocalCluster, name: str, value: str) -> bool:
    """Return whether a member's local value of ``colour`` is ``value``."""
    return await _read(cluster, name, serializable=True) == value


async def _wait_for_new_leader(cluster: LocalCluster, old: str) -> str:
    """Wait until a member other than ``old`` is the leader, and return its name."""
    found: list[str] = []

    async def is_led() -> bool:
        found[:] = [(await cluster.look()).leader]
        return found[0] not in ("", old)

    await _until(is_led)
    return found[0]


async def _linearizable_read_error(cluster: LocalCluster, name: str) -> str:
    """Send a member a linearizable read. Return its error message, or "" if the read succeeds."""

    def read() -> str:
        try:
            SyncClient([cluster.url(name)], TIMEOUT_SECONDS).get(b"colour")
        except Refused as error:
            return str(error)
        return ""

    return await asyncio.get_running_loop().run_in_executor(None, read)


async def _until(condition: Callable[[], Awaitable[bool]]) -> None:
    """Poll until ``condition`` is true. Raises DemoFailed on timeout."""
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not await condition():  # noqa: ASYNC110 - the state is in other processes
                await asyncio.sleep(0.05)
    except TimeoutError:
        raise DemoFailed(f"timed out after {TIMEOUT_SECONDS:g} s waiting for the cluster") from None
