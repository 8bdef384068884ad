"""``raftkv demo``: what Raft does when things go wrong, on a real cluster of its own.

Each line that says that something is so was looked at: when it is not, the demo fails.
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
"""Those of a server, so that it takes as long as it would."""

PATIENCE_SECONDS = 20.0
"""How long a thing may take that has to happen; the time-out of a refused read is seven."""

WATCHED = 6


class DemoFailed(RaftKvError):
    """Something that was said is not so."""


class Stage:
    """Tells what happens, and holds what is said against what is; collects it for ``--json``."""

    def __init__(self, *, quiet: bool, wait: bool) -> None:
        self.steps: list[dict[str, Any]] = []
        self._quiet = quiet
        self._wait = wait
        self._begun = time.monotonic()

    @property
    def seconds(self) -> float:
        """How long it has taken so far."""
        return time.monotonic() - self._begun

    def step(self, name: str, idea: str) -> None:
        """Begin a part; ``idea`` explains it."""
        if self._wait:
            input("\n[Enter] ")
        self.steps.append({"step": name, "idea": idea, "checked": []})
        self._print(f"\n{len(self.steps)}. {name}: {idea}")

    def holds(self, statement: str, truth: bool) -> None:  # noqa: FBT001 - reads as an assert
        """State what is so. Raises DemoFailed if it is not."""
        if not truth:
            raise DemoFailed(f"this should be so, and is not: {statement}")
        self.steps[-1]["checked"].append(statement)
        self._print(f"   ok  {statement}")

    def _print(self, text: str) -> None:
        if not self._quiet:
            print(text, flush=True)


def run(arguments: argparse.Namespace) -> int:
    """Play all steps; exit code 1 if something is not as it should be."""
    stage = Stage(quiet=arguments.json, wait=arguments.wait and not arguments.json)
    asyncio.run(play(stage))
    if arguments.json:
        print_json({"steps": stage.steps, "seconds": round(stage.seconds, 1)})
    else:
        count = sum(len(step["checked"]) for step in stage.steps)
        print(f"\nall {count} statements held, in {stage.seconds:.0f} s; the cluster and its data are gone")
    return Exit.OK


async def play(stage: Stage) -> None:
    """Play the steps one after the other on a cluster of three."""
    stage.step("Start", "three members elect a leader, and a write counts once two of them have it on disk.")
    async with LocalCluster(3, heartbeat=HEARTBEAT_MS, election=ELECTION_MS) as cluster:
        leader = await cluster.leader()
        async with cluster.client() as client:
            await client.put("colour", "green")
        values = [await _read(cluster, name) for name in cluster.names]
        stage.holds(f"{leader} leads, and all three members answer colour=green", values == ["green"] * 3)
        for part in (_election, _recovery, _partition, _watch):
            await part(stage, cluster)


async def _election(stage: Stage, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    term = _term(await cluster.look())
    stage.step("Election", f"kill -9 the leader, {old}: the others lose touch with it and elect another one.")
    begin = time.monotonic()
    await cluster.kill(old)
    new = await cluster.leader()
    seconds = time.monotonic() - begin
    later = _term(await cluster.look())
    stage.holds(f"{new} leads in term {later}, {seconds:.1f} s after the kill", new != old and later > term)
    others = _without(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "blue")
    values = [await _read(cluster, name) for name in others]
    stage.holds("two of three are enough to write: both have colour=blue", values == ["blue"] * 2)


async def _recovery(stage: Stage, cluster: LocalCluster) -> None:
    view = await cluster.look()
    gone = next(member.name for member in view.members if not member.member_id)
    stage.step(
        "Crash recovery", f"start {gone} again: it reads its log, and gets what it missed from the leader."
    )
    await cluster.restart(gone)
    await _until(lambda: _has(cluster, gone, "blue"))
    found = await _read(cluster, gone, serializable=True)
    stage.holds(f"{gone} itself has colour={found}, which was written while it was dead", found == "blue")
    await cluster.wait_healthy()


async def _partition(stage: Stage, cluster: LocalCluster) -> None:
    old = await cluster.leader()
    others = _without(cluster, old)
    stage.step("Partition", f"cut the leader, {old}, off from {' and '.join(others)}; it still runs.")
    await cluster.partition(old)
    new = await _led_by_another(cluster, old)
    async with cluster.client(*others) as client:
        await client.put("colour", "red")
    stage.holds(f"the majority elected {new}, and wrote colour=red", new != old)
    stage.step("Refused stale read", f"ask {old}, which can't know of that, for the colour.")
    refusal = await _refusal(cluster, old)
    stage.holds(f"it does not answer with the old value: {refusal}", bool(refusal))
    stale = await _read(cluster, old, serializable=True)
    stage.holds(f"asked for whatever it has (serializable), it says {stale}", stale == "blue")
    await cluster.heal()
    await _until(lambda: _has(cluster, old, "red"))
    stage.holds(f"healed: {old} follows again and has colour=red", await cluster.leader() != old)
    await cluster.wait_healthy()


async def _watch(stage: Stage, cluster: LocalCluster) -> None:
    leader = await cluster.leader()
    watched, *others = _without(cluster, leader)
    stage.step("Watch resume", f"watch count/ through {watched}, and kill {watched} halfway.")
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
        f"it went on at another member, each change once and in order: {' '.join(seen)}", seen == wanted
    )


# ---------------------------------------------------------------- looks


def _without(cluster: LocalCluster, name: str) -> list[str]:
    return [other for other in cluster.names if other != name]


def _term(view: ClusterView) -> int:
    return max(member.term for member in view.members)


async def _read(cluster: LocalCluster, name: str, *, serializable: bool = False) -> str:
    """Return the colour as one member tells it."""
    async with cluster.client(name) as client:
        pair = await client.get("colour", serializable=serializable)
    return pair.value.decode() if pair else ""


async def _has(cluster: LocalCluster, name: str, value: str) -> bool:
    """Tell whether a member has this colour, without asking others."""
    return await _read(cluster, name, serializable=True) == value


async def _led_by_another(cluster: LocalCluster, old: str) -> str:
    """Return who leads once that is not ``old`` any more."""
    found: list[str] = []

    async def is_led() -> bool:
        found[:] = [(await cluster.look()).leader]
        return found[0] not in ("", old)

    await _until(is_led)
    return found[0]


async def _refusal(cluster: LocalCluster, name: str) -> str:
    """Ask a member for the colour, linearizable; return how it refuses, "" if it answers."""

    def ask() -> str:
        try:
            SyncClient([cluster.url(name)], PATIENCE_SECONDS).get(b"colour")
        except Refused as error:
            return str(error)
        return ""

    return await asyncio.get_running_loop().run_in_executor(None, ask)


async def _until(condition: Callable[[], Awaitable[bool]]) -> None:
    """Wait for what has to come. Raises DemoFailed."""
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not await condition():  # noqa: ASYNC110 - other processes, which tell nobody
                await asyncio.sleep(0.05)
    except TimeoutError:
        raise DemoFailed(f"what should happen next did not, in {PATIENCE_SECONDS:g} s") from None
