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

PATIENCE_SECONDS = 20.0
"""Limit on each wait, after which the demo fails. It must exceed the server's 7 s timeout for a read."""

WATCHED = 6


class DemoFailed(RaftKvError):
    """A statement of the demo was false, or an expected event did not happen in time."""


class Stage:
    """Prints the demo's steps, checks its statements, and records both for ``--json``."""

    def __init__(self, *, quiet: bool, wait: bool) -> None:
        self.steps: list[dict[str, Any]] = []
        self._quiet = quiet
        self._wait = wait
        self._begun = time.monotonic()

    @property
    def seconds(self) -> float:
        """Seconds since the demo started."""
        return time.monotonic() - self._begun

    def step(self, name: str, idea: str) -> None:
        """Start a step; ``idea`` explains it to the reader."""
        if self._wait:
            input("\n[Enter] ")
        self.steps.append({"step": name, "idea": idea, "checked": []})
        self._print(f"\n{len(self.steps)}. {name}: {idea}")

    def holds(self, statement: str, truth: bool) -> None:  # noqa: FBT001 - reads as an assert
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
    stage = Stage(quiet=arguments.json, wait=arguments.wait and not arguments.json)
    asyncio.run(play(stage))
    if arguments.json:
        print_json({"steps": stage.steps, "seconds": round(stage.seconds, 1)})
    else:
        count = sum(len(step["checked"]) for step in stage.steps)
        print(f"\nall {count} checks passed in {stage.seconds:.0f} s; the temporary cluster was removed")
    return Exit.OK


async def play(stage: Stage) -> None:
    """Run the steps in order on a three-member cluster."""
    stage.step("Start", "three members elect a leader; a write commits once two of them have it on disk.")
    async with LocalCluster(3, heartbeat=HEARTBEAT_MS, election=ELECTION_MS) as cluster:
        leader = await cluster.leader()
        async with cluster.client() as client:
            await client.put("colour", "green")
        values = [await _read(cluster, name) for name in cluster.names]
        stage.holds(
            f"{leader} is the leader, and all three members return colour=green", values == ["green"] * 3
        )
        for part in (_election, _recovery, _partition, _watch):
            await part(stage, cluster)


async def _election(stage: Stage, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    term = _term(await cluster.look())
    stage.step("Election", f"kill -9 the leader, {old}: the others time out and elect a new leader.")
    begin = time.monotonic()
    await cluster.kill(old)
    new = await cluster.leader()
    seconds = time.monotonic() - begin
    later = _term(await cluster.look())
    stage.holds(
        f"{new} is the leader in term {later}, {seconds:.1f} s after the kill", new != old and later > term
    )
    others = _without(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "blue")
    values = [await _read(cluster, name) for name in others]
    stage.holds("two of three members are a quorum: both have colour=blue", values == ["blue"] * 2)


async def _recovery(stage: Stage, cluster: LocalCluster) -> None:
    view = await cluster.look()
    gone = next(member.name for member in view.members if not member.member_id)
    stage.step("Crash recovery", f"restart {gone}: it replays its log, then catches up from the leader.")
    await cluster.restart(gone)
    await _until(lambda: _has(cluster, gone, "blue"))
    found = await _read(cluster, gone, serializable=True)
    stage.holds(f"{gone} has colour={found} locally, which was written while it was down", found == "blue")
    await cluster.wait_healthy()


async def _partition(stage: Stage, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    others = _without(cluster, old)
    stage.step("Partition", f"isolate the leader, {old}, from {' and '.join(others)}; it keeps running.")
    await cluster.partition(old)
    new = await _led_by_another(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "red")
    stage.holds(f"the majority elected {new} and wrote colour=red", new != old)
    stage.step("Refused stale read", f"read colour from {old}, which has not seen that write.")
    refusal = await _refusal(cluster, old)
    stage.holds(f"a linearizable read fails instead of returning the old value: {refusal}", bool(refusal))
    stale = await _read(cluster, old, serializable=True)
    stage.holds(f"a serializable read returns its stale local value, {stale}", stale == "blue")
    await cluster.heal()
    await _until(lambda: _has(cluster, old, "red"))
    stage.holds(f"after healing, {old} is a follower with colour=red", await cluster.leader() != old)
    await cluster.wait_healthy()


async def _watch(stage: Stage, cluster: LocalCluster) -> None:
    leader = await cluster.leader()
    watched, *others = _without(cluster, leader)
    stage.step("Watch resume", f"watch count/ on {watched}, and kill {watched} halfway through.")
    seen: list[str] = []
    async with (
        cluster.client(watched, leader, *others) as reader,
        cluster.client(leader, *others) as writer,
        reader.watch("count/", prefix=True) as watch,
        asyncio.timeout(PATIENCE_SECONDS),
    ):
        for number in range(1, WATCHED + 1):
            await writer.put(f"count/{number}", str(number))
            if number == WATCHED // 2:
                seen += [(await anext(watch)).value.decode() for _ in range(number)]
                await cluster.kill(watched)
        while len(seen) < WATCHED:
            seen.append((await anext(watch)).value.decode())
    wanted = [str(number) for number in range(1, WATCHED + 1)]
    stage.holds(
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


async def _led_by_another(cluster: LocalCluster, old: str) -> str:
    """Wait until a member other than ``old`` is the leader, and return its name."""
    found: list[str] = []

    async def is_led() -> bool:
        found[:] = [(await cluster.look()).leader]
        return found[0] not in ("", old)

    await _until(is_led)
    return found[0]


async def _refusal(cluster: LocalCluster, name: str) -> str:
    """Send a member a linearizable read. Return its error message, or "" if the read succeeds."""

    def ask() -> str:
        try:
            SyncClient([cluster.url(name)], PATIENCE_SECONDS).get(b"colour")
        except Refused as error:
            return str(error)
        return ""

    return await asyncio.get_running_loop().run_in_executor(None, ask)


async def _until(condition: Callable[[], Awaitable[bool]]) -> None:
    """Poll until ``condition`` is true. Raises DemoFailed on timeout."""
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not await condition():  # noqa: ASYNC110 - the state is in other processes
                await asyncio.sleep(0.05)
    except TimeoutError:
        raise DemoFailed(f"timed out after {PATIENCE_SECONDS:g} s waiting for the cluster") from None
