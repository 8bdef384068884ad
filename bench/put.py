"""Put throughput and latency of a new three-member cluster.

    .venv/bin/python bench/put.py [--seconds N] [--json]
    .venv/bin/python bench/put.py --idle [--json]

The cluster runs on free local ports, in a temporary directory below ``--folder``, and is removed however the
run ends. wrk generates the load. The figures are only meaningful for durable writes, so the run fails unless
the members' counters show one fsync per WAL batch and every committed entry durable on a majority. A plain
fsync loop on the same disk, run first, gives a baseline.

Exit codes: 0 measured, even if a goal is missed; 1 a write was not durable or a request failed; 2 wrk is
missing or the directory is unusable.
"""

import argparse
import fcntl
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from generator import MISSING, running_wrk, wrk_result
from systems import BenchError, cpu_seconds, unwind_on_signals

from raftkv.client import SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import LocalCluster, free_ports

MEMBERS = 3
MAJORITY = 2
CONNECTIONS = 64
VALUE_BYTES = 256
WARM_UP_SECONDS = 1
SETTLE_SECONDS = 3
IDLE_SECONDS = 10
LOOP_WRITES = 1000
LOOP_FILE_BYTES = 8 << 20
LUA = Path(__file__).with_name("put.lua")

PUTS_GOAL = 3000.0
LATENCY_GOAL_MS = 2.0
IDLE_CPU_GOAL = 3.0
IDLE_RSS_GOAL_MB = 60.0


class Load(NamedTuple):
    """The results of one wrk run: ``acknowledged`` puts in ``seconds``, with latencies in milliseconds."""

    name: str
    connections: int
    acknowledged: int
    seconds: float
    p50: float
    p99: float

    @property
    def rate(self) -> float:
        """Puts per second."""
        return self.acknowledged / self.seconds


class DiskLoop(NamedTuple):
    """The results of a plain fsync loop: syncs per second, and their median in milliseconds."""

    rate: float
    p50: float


class MemberUse(NamedTuple):
    """An idle member's CPU use in percent of a core, and its resident memory in MB (10^6 bytes)."""

    name: str
    cpu: float
    rss: float


# ---------------------------------------------------------------- the cluster


@contextmanager
def temporary_directory(parent: Path) -> Iterator[Path]:
    directory = Path(tempfile.mkdtemp(prefix=".raftkv-bench-", dir=parent))
    try:
        yield directory
    finally:
        shutil.rmtree(directory)


@contextmanager
def fresh_cluster(directory: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster.open_or_create(directory / "cluster", MEMBERS, free_ports(2 * MEMBERS))
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.down()


def urls(cluster: LocalCluster) -> list[str]:
    """Client URLs of all members, the leader's first."""
    view = cluster.wait_healthy()
    return [m.client_url for m in sorted(view.members, key=lambda m: m.name != view.leader)]


# ---------------------------------------------------------------- load


def put_load(
    name: str, endpoints: Sequence[str], connections: int, seconds: int, tag: str, *, token: str = ""
) -> Load:
    """Run one wrk per endpoint concurrently, dividing the connections among them."""
    each, more = divmod(connections, len(endpoints))
    shares = [each + (place < more) for place in range(len(endpoints))]
    with ExitStack() as stack:
        runs = [
            stack.enter_context(
                running_wrk(LUA, f"{url}/v3/kv/put", share, seconds, [f"{tag}{number:x}", token])
            )
            for number, (url, share) in enumerate(zip(endpoints, shares, strict=True))
        ]
        results = [wrk_result(run) for run in runs]
    failed = sum(result["failed"] + result["refused"] for result in results)
    if failed:
        raise BenchError(f"{name}: {failed} puts failed: {results}")
    return Load(
        name,
        connections,
        sum(result["requests"] for result in results),
        max(result["microseconds"] for result in results) / 1e6,
        # Percentiles cannot be combined, so report those of the slowest process.
        max(result["p50"] for result in results) / 1000,
        max(result["p99"] for result in results) / 1000,
    )


def fsync_loop(directory: Path) -> DiskLoop:
    """Write into a preallocated file as the WAL does, with an fsync after each write.

    Raises BenchError on an in-memory file system, where fsync costs nothing.
    """
    kind = subprocess.run(["stat", "-f", "-c", "%T", directory], capture_output=True, text=True, check=False)
    if kind.stdout.strip() in ("tmpfs", "ramfs"):
        raise BenchError(f"{directory} is in memory; choose a directory on a disk")
    data = os.urandom(512)
    times: list[float] = []
    with (directory / "loop").open("wb", buffering=0) as file:
        file.write(bytes(LOOP_FILE_BYTES))
        os.fsync(file.fileno())
        for number in range(LOOP_WRITES):
            begin = time.perf_counter()
            os.pwrite(file.fileno(), data, number * len(data))
            sync(file.fileno())
            times.append(time.perf_counter() - begin)
    return DiskLoop(len(times) / sum(times), statistics.median(times) * 1000)


def sync(descriptor: int) -> None:
    """Make written bytes durable, with the same system call as a member's log."""
    if sys.platform == "darwin":
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    else:
        os.fdatasync(descriptor)


# ---------------------------------------------------------------- durability checks


def counters(endpoints: Sequence[str]) -> list[dict[str, Any]]:
    return [SyncClient([url]).get_json("/raftkv/v1/counters") for url in endpoints]


def check_durable(
    before: Sequence[dict[str, Any]], after: Sequence[dict[str, Any]], acknowledged: int
) -> None:
    """Raise BenchError unless the members' counters show every acknowledged put on a majority of disks."""
    for start, end in zip(before, after, strict=True):
        if end["fsyncs"] != end["batches"]:
            raise BenchError(f"{end['batches']} batches were written with {end['fsyncs']} fsyncs")
        if end["batches"] <= start["batches"]:
            raise BenchError("a member wrote nothing to its log")
    committed = max(end["commit_index"] for end in after)
    new = committed - max(start["commit_index"] for start in before)
    if new < acknowledged:
        raise BenchError(f"{acknowledged} puts were acknowledged, but only {new} entries committed")
    holders = sum(end["durable_index"] >= committed for end in after)
    if holders < MAJORITY:
        raise BenchError(f"entry {committed} is committed, but durable on {holders} of {len(after)} members")


def check_kept(url: str, acknowledged: int) -> None:
    """Raise BenchError if the store has fewer keys than acknowledged puts; each put used a new key."""
    everything = {"key": "AA==", "range_end": "AA==", "count_only": True}
    count = int(SyncClient([url]).post_json("/v3/kv/range", everything).get("count", 0))
    if count < acknowledged:
        raise BenchError(f"{acknowledged} puts were acknowledged, but the store holds {count} keys")


# ---------------------------------------------------------------- the two measurements


def measure_puts(directory: Path, seconds: int) -> dict[str, Any]:
    disk = fsync_loop(directory)
    with fresh_cluster(directory) as cluster:
        endpoints = urls(cluster)
        leader = endpoints[:1]
        before = counters(endpoints)
        warm_up = put_load("warm-up", leader, CONNECTIONS, WARM_UP_SECONDS, "AAA")
        loads = [
            put_load("all to the leader", leader, CONNECTIONS, seconds, "AAB"),
            put_load("spread over the members", endpoints, CONNECTIONS, seconds, "AAC"),
            put_load("one client, to the leader", leader, 1, seconds, "AAD"),
        ]
        cluster.wait_healthy()
        after = counters(endpoints)
        acknowledged = sum(load.acknowledged for load in (warm_up, *loads))
        check_durable(before, after, acknowledged)
        check_kept(endpoints[0], acknowledged)
    return {
        "cores": os.cpu_count(),
        "value_bytes": VALUE_BYTES,
        "fsync_loop": {"per_second": disk.rate, "p50_ms": disk.p50},
        "loads": [{**load._asdict(), "puts_per_second": load.rate} for load in loads],
        "acknowledged": acknowledged,
        "members": [
            {name: end[name] for name in ("fsyncs", "batches", "entries", "durable_index", "commit_index")}
            for end in after
        ],
        "goals": [
            goal("puts/s, all to the leader", loads[0].rate, PUTS_GOAL, at_least=True),
            goal("median ms, one client", loads[2].p50, LATENCY_GOAL_MS, at_least=False),
        ],
    }


def measure_idle(directory: Path) -> dict[str, Any]:
    if not Path("/proc/self/stat").exists():
        raise BenchError("--idle reads /proc, which this system does not have")
    with fresh_cluster(directory) as cluster:
        cluster.wait_healthy()
        time.sleep(SETTLE_SECONDS)
        processes = [(member.name, member.pid) for member in cluster.processes() if member.pid is not None]
        begin, used = time.perf_counter(), {name: cpu_seconds(pid) for name, pid in processes}
        time.sleep(IDLE_SECONDS)
        passed = time.perf_counter() - begin
        uses = [
            MemberUse(name, 100 * (cpu_seconds(pid) - used[name]) / passed, rss_megabytes(pid))
            for name, pid in processes
        ]
        if len(cluster.processes()) != len(uses):
            raise BenchError("a member exited while idle")
    return {
        "seconds": passed,
        "members": [use._asdict() for use in uses],
        "goals": [
            goal("% of a core, the cluster", sum(use.cpu for use in uses), IDLE_CPU_GOAL, at_least=False),
            goal("MB, the largest member", max(use.rss for use in uses), IDLE_RSS_GOAL_MB, at_least=False),
        ],
    }


def rss_megabytes(pid: int) -> float:
    pages = int(Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


def goal(what: str, value: float, limit: float, *, at_least: bool) -> dict[str, Any]:
    met = value >= limit if at_least else value < limit
    return {"what": what, "value": value, "limit": limit, "at_least": at_least, "met": met}


# ---------------------------------------------------------------- output


def print_puts(result: dict[str, Any]) -> None:
    print(f"3 members, {result['cores']} cores, values of {result['value_bytes']} bytes\n")
    print(f"{'load':28}{'connections':>12}{'puts/s':>10}{'p50 ms':>10}{'p99 ms':>10}")
    for load in result["loads"]:
        figures = f"{load['puts_per_second']:>10.0f}{load['p50']:>10.2f}{load['p99']:>10.2f}"
        print(f"{load['name']:28}{load['connections']:>12}{figures}")
    loop = result["fsync_loop"]
    print(
        f"{'fsync loop, no cluster':28}{'-':>12}{loop['per_second']:>10.0f}{loop['p50_ms']:>10.2f}{'-':>10}\n"
    )
    for number, member in enumerate(result["members"]):
        role = "leader" if number == 0 else "follower"
        print(
            f"{role:10}{member['entries']} entries in {member['batches']} batches, "
            f"{member['fsyncs']} fsyncs; "
            f"durable up to {member['durable_index']}, committed up to {member['commit_index']}"
        )
    print(f"every one of {result['acknowledged']} acknowledged puts is fsynced on a majority\n")


def print_idle(result: dict[str, Any]) -> None:
    print(f"idle for {result['seconds']:.0f} s\n\n{'member':10}{'% of a core':>12}{'MB':>8}")
    for member in result["members"]:
        print(f"{member['name']:10}{member['cpu']:>12.2f}{member['rss']:>8.1f}")
    print()


def print_goals(goals: Sequence[dict[str, Any]]) -> None:
    for entry in goals:
        limit = f"{'at least' if entry['at_least'] else 'below'} {entry['limit']:g}"
        print(f"{entry['what']}: {entry['value']:.2f}, goal {limit}: {'met' if entry['met'] else 'MISSED'}")


def parse_arguments() -> argparse.Namespace:
    summary = (__doc__ or "").partition("\n")[0]
    parser = argparse.ArgumentParser(description=summary, allow_abbrev=False)
    parser.add_argument(
        "--seconds", type=int, default=10, metavar="N", help="duration of each run (default: 10)"
    )
    parser.add_argument("--idle", action="store_true", help="measure an idle cluster instead")
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument(
        "--folder",
        type=Path,
        default=Path.cwd(),
        metavar="DIR",
        help="directory for the data, on the disk to measure (default: .)",
    )
    arguments = parser.parse_args()
    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")
    if not arguments.folder.is_dir():
        parser.error(f"--folder {arguments.folder}: no such directory")
    if not arguments.idle and shutil.which("wrk") is None:
        parser.error(MISSING)
    return arguments


def main() -> int:
    arguments = parse_arguments()
    try:
        with temporary_directory(arguments.folder) as directory:
            result = measure_idle(directory) if arguments.idle else measure_puts(directory, arguments.seconds)
    except (BenchError, RaftKvError) as error:
        print(f"put.py: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"put.py: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("put.py: interrupted; the cluster was stopped and its data removed", file=sys.stderr)
        return 130
    if arguments.json:
        print(json.dumps(result, indent=2))
        return 0
    (print_idle if arguments.idle else print_puts)(result)
    print_goals(result["goals"])
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
