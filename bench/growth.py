"""Costs of a large store: restart, memory, throughput, latency, snapshots and a new follower.

raftkv and etcd (see systems.py for which) run one after the other on the same disk. The same program
loads both with the same keys and 256-byte values. The parts are:

- restart: kills a follower with SIGKILL and measures the time from exec to the first linearizable read, both
  right after loading and once the cluster is idle. Also resident memory after loading and after a restart.
- sizes: runs clusters of 1,000, 10,000 and so on up to ``--keys`` keys side by side, and measures them
  alternately so that a slow period affects all sizes. 64 connections overwrite existing keys, first at full
  speed (wrk) and then at a fixed rate for the latencies.
- snapshot: measures the extra latency of fixed-rate puts while the members take snapshots.
- join: starts an empty member under the same load, and times it until it has applied all committed entries.
"""

import argparse
import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import generator
from growth_report import markdown
from loads import Samples, SnapshotWatch, background_load, load_keys, steady_puts
from systems import BenchError, Cluster, Member, System, find_etcd, new_parser, run, running

SYSTEMS: tuple[System, ...] = ("raftkv", "etcd")
MEMBERS = 3
SMALLEST = 1_000
CONNECTIONS = 64
VALUE_BYTES = 256
RATE = 1_000.0
"""Puts per second of the fixed-rate load."""

SNAPSHOT_EVERY = 10_000
"""Entries between snapshots, in the parts that measure snapshots."""

MARGIN_SECONDS = 0.5
"""Puts due this close to a snapshot count neither as during it nor as outside it."""

REST_SECONDS = 12.0
"""Idle time after which a large store has started the snapshot that it takes when writes stop."""

JOIN_SECONDS = 180.0
SLOW_STEPS = ("0.01", "0.025")
"""Bucket bounds, in seconds, of the event-loop latency histogram; steps above each are counted."""


# ---------------------------------------------------------------- restart and memory


def measure_restart(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Load a cluster of each system, then repeatedly restart a follower of each, alternating."""
    with ExitStack() as stack:
        members: dict[System, Member] = {}
        clusters: dict[System, Cluster] = {}
        results: dict[System, dict[str, Any]] = {}
        for system in SYSTEMS:
            clusters[system] = stack.enter_context(running(system, directory / system, MEMBERS))
            leader = clusters[system].leader()
            members[system] = member = next(one for one in clusters[system].members if one is not leader)
            empty = member.memory().resident
            seconds = load_keys(leader.url, 0, options.keys)
            loaded = member.memory()
            results[system] = {
                "load_seconds": seconds,
                "empty_mb": empty,
                "loaded_mb": loaded.resident,
                "loaded_anonymous_mb": loaded.anonymous,
                "disk_mb": disk_use(member.data) / 1e6,
                "at_once": [restart(clusters[system], member) for _ in range(options.rounds)],
                "restarts": [],
                "restarted_mb": [],
            }
            wait_for_snapshots(clusters[system], seconds)
        for _ in range(options.rounds):
            for system in SYSTEMS:
                results[system]["restarts"].append(restart(clusters[system], members[system]))
                results[system]["restarted_mb"].append(members[system].memory().resident)
        for system in SYSTEMS:
            check_keys(members[system], options.keys)
            summarise_memory(results[system], options.keys)
    return {str(system): result for system, result in results.items()}


def restart(cluster: Cluster, member: Member) -> float:
    """Kill a member and start it; return the seconds until it serves."""
    member.kill()
    cluster.start()
    return member.wait_readable()


def wait_for_snapshots(cluster: Cluster, load_seconds: float) -> None:
    """Wait for snapshots triggered by loading, so that they do not slow the next measurement."""
    with SnapshotWatch([member.data for member in cluster.members]) as watch:
        watch.wait_quiet(min(load_seconds, REST_SECONDS))


def summarise_memory(result: dict[str, Any], keys: int) -> None:
    result["restart_seconds"] = median(result["restarts"])
    result["at_once_seconds"] = median(result["at_once"])
    result["restarted_mb"] = median(result["restarted_mb"])
    worst = max(result["loaded_mb"], result["restarted_mb"])
    result["bytes_per_key"] = (worst - result["empty_mb"]) * 1e6 / keys


def disk_use(directory: Path) -> int:
    """Return the bytes of disk space allocated to the files in a directory tree."""
    return sum(path.stat().st_blocks * 512 for path in directory.rglob("*") if path.is_file())


def check_keys(member: Member, keys: int) -> None:
    """Raise BenchError unless the member holds exactly this number of keys."""
    answer = member.post("/v3/kv/range", {"key": "AA==", "range_end": "AA==", "count_only": True}, 60)
    if int(answer["count"]) != keys:
        raise BenchError(f"{member.system} holds {answer['count']} keys, not {keys}")


# ---------------------------------------------------------------- clusters of several sizes


def measure_sizes(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    return {system: measure_sizes_of(system, directory, options) for system in SYSTEMS}


def measure_sizes_of(system: System, directory: Path, options: argparse.Namespace) -> list[dict[str, Any]]:
    """Return a row for each number of keys; every round measures all sizes."""
    lists = ("puts_per_second", "p50_ms", "p99_ms", "worst_ms")
    rows: list[dict[str, Any]] = [
        {"keys": keys, **{name: [] for name in lists}} for keys in sizes(options.keys)
    ]
    with ExitStack() as stack:
        leaders = []
        for row in rows:
            place = directory / f"{system}-{row['keys']}"
            cluster = stack.enter_context(running(system, place, MEMBERS))
            leaders.append(cluster.leader())
            wait_for_snapshots(cluster, load_keys(leaders[-1].url, 0, row["keys"]))
        for number in range(options.rounds):
            for row, leader in zip(rows, leaders, strict=True):
                measure_size(row, leader, number, options.seconds)
        for row, leader in zip(rows, leaders, strict=True):
            row["leader_mb"] = leader.memory().resident
            if system == "raftkv":
                row["loop"] = loop_of(leader)
    return rows


def measure_size(row: dict[str, Any], leader: Member, number: int, seconds: int) -> None:
    put_all = partial(generator.load, [leader.url], "put", CONNECTIONS, value=VALUE_BYTES, keys=row["keys"])
    put_all(1, seed=10 * number)
    row["puts_per_second"].append(put_all(seconds, seed=10 * number + 1).rate)
    samples = steady_puts(leader.url, row["keys"], RATE, seconds)
    row["p50_ms"].append(samples.quantile(0.5))
    row["p99_ms"].append(samples.quantile(0.99))
    row["worst_ms"].append(samples.worst())


def sizes(keys: int) -> list[int]:
    """Return 1,000, 10,000 and so on, up to ``keys``."""
    found = []
    size = min(SMALLEST, keys)
    while size < keys:
        found.append(size)
        size *= 10
    return [*found, keys]


def loop_of(member: Member) -> dict[str, Any]:
    """Return a raftkv member's event-loop latencies and garbage collection pauses."""
    counters = member.counters()
    steps: dict[str, int] = counters["steps"]
    bounds = list(steps)
    over = {
        f"over_{float(b) * 1000:g}_ms": sum(steps[c] for c in bounds[bounds.index(b) + 1 :])
        for b in SLOW_STEPS
    }
    longest = counters["longest_step"]
    return {
        "steps": sum(steps.values()),
        **over,
        "longest_ms": longest["seconds"] * 1000,
        "longest": longest["name"],
        **member.gc_pauses(),
    }


# ---------------------------------------------------------------- snapshots under load


def snapshot_flags(options: argparse.Namespace) -> list[str]:
    return ["--snapshot-count", str(options.snapshot_every)] if options.snapshot_every else []


def measure_snapshot(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Put at a fixed rate, and compare the puts due during a snapshot with the rest."""
    flags = snapshot_flags(options)
    result: dict[str, Any] = {}
    with running("raftkv", directory / "snapshot", MEMBERS, flags) as cluster:
        leader = cluster.leader()
        load_keys(leader.url, 0, options.keys)
        with SnapshotWatch([member.data for member in cluster.members]) as watch:
            watch.wait_quiet()
            samples = steady_puts(leader.url, options.keys, RATE, options.snapshot_seconds)
        taken = [window for window in watch.windows if window.begin >= samples.begin]
        result["raftkv"] = split_by_snapshots(samples, [(w.begin, w.end) for w in taken])
        result["raftkv"] |= {"snapshots": len(taken), "loop": loop_of(leader)}
        result["raftkv"]["longest_snapshot_s"] = max((w.end - w.begin for w in taken), default=0.0)
    with running("etcd", directory / "snapshot-etcd", MEMBERS, flags) as cluster:
        leader = cluster.leader()
        load_keys(leader.url, 0, options.keys)
        samples = steady_puts(leader.url, options.keys, RATE, options.snapshot_seconds)
        result["etcd"] = {"usual_p99_ms": samples.quantile(0.99), "usual_worst_ms": samples.worst()}
    return result


def split_by_snapshots(samples: Samples, windows: Sequence[tuple[float, float]]) -> dict[str, Any]:
    during = samples.where(lambda due: any(begin <= due <= end for begin, end in windows))
    usual = samples.where(
        lambda due: not any(b - MARGIN_SECONDS <= due <= e + MARGIN_SECONDS for b, e in windows)
    )
    if not during or not usual:
        raise BenchError(
            f"{len(windows)} snapshots, {len(during.puts)} puts during one, {len(usual.puts)} outside: "
            f"choose another --snapshot-every"
        )
    return {
        "puts_during": len(during.puts),
        "puts_usual": len(usual.puts),
        "usual_p99_ms": usual.quantile(0.99),
        "usual_worst_ms": usual.worst(),
        "during_p99_ms": during.quantile(0.99),
        "during_worst_ms": during.worst(),
        "worst_excess_ms": during.worst() - usual.quantile(0.99),
        "behind_ms": samples.behind * 1000,
    }


# ---------------------------------------------------------------- a member joins


def measure_join(directory: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Start the third member of a loaded cluster for the first time, under load."""
    flags = snapshot_flags(options)
    last = MEMBERS - 1
    with running("raftkv", directory / "join", MEMBERS, flags, but=[last]) as cluster:
        leader, joining = cluster.leader(), cluster.members[last]
        load_keys(leader.url, 0, options.keys)
        with background_load(leader.url, options.keys, RATE) as load:
            time.sleep(options.seconds)
            begin = time.monotonic()
            cluster.start(joining)
            end = wait_caught_up(leader, joining, begin + JOIN_SECONDS)
            time.sleep(2)
            samples = load.stop()
        check_keys(joining, options.keys)
        before = samples.where(lambda due: due < begin)
        during = samples.where(lambda due: begin <= due <= end)
        return {
            "seconds": end - begin,
            "before_p99_ms": before.quantile(0.99),
            "during_p99_ms": during.quantile(0.99),
            "before_worst_ms": before.worst(),
            "during_worst_ms": during.worst(),
            "member_mb": joining.memory().resident,
            "failed": samples.failed,
            "loop": loop_of(leader),
            "loop_joining": loop_of(joining),
        }


def wait_caught_up(leader: Member, joining: Member, deadline: float) -> float:
    """Return the time at which the new member reached the leader's commit index."""
    while time.monotonic() < deadline:
        joining.check_running()
        try:
            committed = leader.counters()["commit_index"]
            if joining.counters()["applied_index"] >= committed > 0:
                return time.monotonic()
        except OSError, ValueError:
            pass  # not serving yet
        time.sleep(0.05)
    raise BenchError(f"the new member had not caught up after {JOIN_SECONDS:.0f} s")


# ---------------------------------------------------------------- the run

PARTS: dict[str, Callable[[Path, argparse.Namespace], dict[str, Any]]] = {
    "restart": measure_restart,
    "sizes": measure_sizes,
    "snapshot": measure_snapshot,
    "join": measure_join,
}


def main(directory: Path, options: argparse.Namespace) -> None:
    if options.parts != ["join"]:  # the only part without etcd
        find_etcd()  # fail before raftkv is measured
    result: dict[str, Any] = {
        "keys": options.keys,
        "value_bytes": 256,
        "cores": os.cpu_count(),
        "rounds": options.rounds,
        "rate": RATE,
        "ran": {},
    }
    for part in options.parts:
        began, before = time.monotonic(), os.getloadavg()[0]
        print(f"growth.py: {part} ...", file=sys.stderr, flush=True)
        place = directory / part
        place.mkdir()
        result[part] = PARTS[part](place, options)
        result["ran"][part] = {"seconds": time.monotonic() - began, "machine_load_before": before}
        if options.json is not None:  # after each part, because a later one may fail
            options.json.write_text(json.dumps(result, indent=2) + "\n", encoding="utf-8")
    print(markdown(result))


def parse_arguments() -> argparse.Namespace:
    parser = new_parser(__doc__)
    add = parser.add_argument
    add("--keys", type=int, default=1_000_000, help="the largest number of keys (default %(default)s)")
    add("--parts", default=",".join(PARTS), help="which parts, in this order (default: %(default)s)")
    add("--rounds", type=int, default=3, help="repetitions, of which the median counts (default %(default)s)")
    add("--seconds", type=int, default=8, help="length of each load (default %(default)s)")
    add("--snapshot-seconds", type=int, default=45, help="length of the snapshot part (default %(default)s)")
    add(
        "--snapshot-every",
        type=int,
        default=SNAPSHOT_EVERY,
        help="entries; 0: the members' default (default %(default)s)",
    )
    add("--quick", action="store_true", help="smoke test: one round of short runs, with unreliable figures")
    add("--json", type=Path, metavar="FILE", help="write the figures as JSON too")
    options = parser.parse_args()
    options.parts = options.parts.split(",")
    if unknown := [part for part in options.parts if part not in PARTS]:
        parser.error(f"--parts: unknown part {unknown[0]!r}; choose from {', '.join(PARTS)}")
    if options.quick:
        options.rounds, options.seconds, options.snapshot_seconds = 1, 2, 6
        options.snapshot_every = min(options.snapshot_every, 2000)
    return options


if __name__ == "__main__":
    run(main, parse_arguments())
