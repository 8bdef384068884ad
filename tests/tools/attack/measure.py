"""Runs an attack on the leader of a temporary cluster, and measures the honest clients' throughput.

Each round of an attack is followed by a baseline round, in which a process that sends nothing burns as much
CPU time as the attacker did.
"""

import asyncio
import json
import sys
import tempfile
from asyncio.subprocess import PIPE
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from resource import RLIMIT_NOFILE, getrlimit
from statistics import median
from typing import Final, NamedTuple

from raftkv.lab.cluster import ClusterView, LocalCluster, free_ports
from raftkv.server.config import Config
from raftkv.server.node.snapshots.retention import MIN_SNAPSHOT_BYTES
from tests.tools.attack.honest import Connection, Served, post, serve_honestly, text

MIB: Final = 1 << 20
SHARE: Final = 0.5
CONNECTIONS: Final = 2000
OWN_FILES: Final = 100
KEYS: Final = {"ranges": 200_000, "txns": 20_000}
"""Number of keys to write first, for the attacks that read all keys."""

VALUE: Final = b"v" * 500
WRITERS: Final = 32
PUTS: Final = 16
"""Puts per transaction when filling the store; larger transactions would be admitted one at a time."""

LONG: Final = {"watches": 10.0, "ranges": 10.0}
"""Minimum seconds per round, for attacks that take long to build up."""

WARM_SECONDS: Final = 1.0
MIN_CPU_SHARE: Final = 0.02
"""Minimum CPU share of the baseline process. Some attackers mostly wait for the member."""

PREPARING_SECONDS: Final = 180.0
LATE_SECONDS: Final = 20.0


BOUNDS: Final = ("max_unfinished_bytes", "max_stream_bytes", "max_uncommitted_bytes")
CLIENTS_BYTES: Final[int] = sum(Config.__dataclass_fields__[name].default for name in BOUNDS)
MAX_HELD_MIB: Final = (CLIENTS_BYTES + MIN_SNAPSHOT_BYTES) // MIB
"""MiB that clients can make a member hold in addition to its data; see ``docs/reference/limits.md``."""


class AttackStats(NamedTuple):
    """An attacker's statistics: the items sent, the seconds taken, and the share of a core used."""

    done: int
    seconds: float
    core: float


class Round(NamedTuple):
    """The attacker's statistics, and the honest clients' results under attack and in the baseline."""

    reached: AttackStats
    attacked: Served
    idle: Served


class Result(NamedTuple):
    """The result of an attack. ``memory`` is the members' highest peak and ``bound`` its limit, in MiB.

    ``rate`` is the items sent per second. ``share`` is the median fraction of their throughput that honest
    clients kept. ``errors`` and ``idle_errors`` count their errors under attack and in the baseline.
    """

    attack: str
    rate: float
    core: float
    leader_stayed: bool
    memory: int
    bound: int
    share: float
    answers: float
    errors: dict[str, int]
    idle_errors: dict[str, int]
    seconds: float
    connections: int


def max_connections() -> int:
    """Return how many connections an attacker can hold open here."""
    return min(CONNECTIONS, getrlimit(RLIMIT_NOFILE)[1] - OWN_FILES)


def measure(name: str, rounds: int, seconds: float) -> Result:
    """Attack the leader of a new cluster."""
    with tempfile.TemporaryDirectory() as directory, running(Path(directory)) as cluster:
        before = cluster.wait_healthy()
        leader = cluster.layout.member(before.leader)
        if name in KEYS:
            asyncio.run(fill(leader.client_port, KEYS[name]))
        pids = [process.pid for process in cluster.processes()]
        bound = max(memory(pid, "VmRSS") for pid in pids) + MAX_HELD_MIB
        found = asyncio.run(run_rounds(name, leader.client_port, rounds, seconds))
        most = max(memory(pid, "VmHWM") for pid in pids)
        after = cluster.look()
    stayed = after.leader == before.leader and _term(after) == _term(before)
    return summary(name, found, leader_stayed=stayed, memory=most, bound=bound)


def _term(view: ClusterView) -> int:
    return max(member.term for member in view.members)


@contextmanager
def running(directory: Path) -> Iterator[LocalCluster]:
    """Run three members on free ports of loopback until the end of the block."""
    cluster = LocalCluster.open_or_create(directory / "cluster", 3, free_ports(6))
    cluster.up()
    try:
        yield cluster
    finally:
        cluster.down()


async def fill(port: int, count: int) -> None:
    """Write ``count`` keys with 500-byte values."""
    turns = iter(range(0, count, PUTS))

    async def write() -> None:
        _, connection = await asyncio.get_running_loop().create_connection(Connection, "127.0.0.1", port)
        for first in turns:
            keys = range(first, min(first + PUTS, count))
            puts = [{"requestPut": {"key": text(b"key/%06d" % key), "value": text(VALUE)}} for key in keys]
            status = await connection.ask(post("/v3/kv/txn", json.dumps({"success": puts}).encode()))
            assert status == 200, status
        connection.transport.abort()

    async with asyncio.TaskGroup() as group:
        for _ in range(WRITERS):
            group.create_task(write())


def memory(pid: int | None, field: str) -> int:
    """Return a member's memory in MiB: ``VmRSS`` is the current value, ``VmHWM`` the peak."""
    if pid is None:
        raise AssertionError("a member has exited")
    status = Path(f"/proc/{pid}/status").read_text(encoding="ascii")
    return int(status.partition(f"{field}:")[2].split()[0]) // 1024


async def run_rounds(name: str, port: int, rounds: int, seconds: float) -> list[Round]:
    """Alternate rounds of the attack and of the baseline."""
    usual = await serve_honestly(port, WARM_SECONDS)
    seconds = max(seconds, LONG.get(name, 0.0))
    found = []
    for _ in range(rounds):
        reached, attacked = await beside(name, port, SHARE, seconds)
        await serve_honestly(port, WARM_SECONDS)  # let the member finish the attack's backlog
        _, idle = await beside("nothing", port, max(reached.core, MIN_CPU_SHARE), seconds)
        if idle.rate < usual.rate / 2:  # a remaining backlog spoiled the baseline
            idle = usual._replace(errors=idle.errors)
        found.append(Round(reached, attacked, idle))
    return found


async def beside(name: str, port: int, share: float, seconds: float) -> tuple[AttackStats, Served]:
    """Run the honest clients while another process attacks with a share of a core."""
    command = (
        "-m",
        "tests.tools.attack.attacks",
        name,
        str(port),
        str(seconds),
        str(share),
        str(max_connections()),
    )
    process = await asyncio.create_subprocess_exec(sys.executable, *command, stdin=PIPE, stdout=PIPE)
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        async with asyncio.timeout(PREPARING_SECONDS):
            await process.stdout.readline()
        process.stdin.write(b"begin\n")
        served = await serve_honestly(port, seconds)
        async with asyncio.timeout(LATE_SECONDS):
            told, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    return AttackStats(**json.loads(told)), served


def summary(name: str, found: Sequence[Round], *, leader_stayed: bool, memory: int, bound: int) -> Result:
    """Combine the rounds into a result."""
    errors = sum((one.attacked.errors for one in found), Counter[str]())
    idle_errors = sum((one.idle.errors for one in found), Counter[str]())
    return Result(
        name,
        rate=round(sum(one.reached.done for one in found) / sum(one.reached.seconds for one in found), 1),
        core=round(median(one.reached.core for one in found), 2),
        leader_stayed=leader_stayed,
        memory=memory,
        bound=bound,
        share=round(median(one.attacked.rate / one.idle.rate for one in found), 2),
        answers=round(median(one.attacked.rate for one in found)),
        errors=dict(errors),
        idle_errors=dict(idle_errors),
        seconds=round(sum(one.attacked.seconds for one in found), 1),
        connections=max_connections(),
    )
