"""Compares raftkv with etcd over HTTP, with the same requests from the same load generator.

Both clusters have three members and run side by side, with the same disk, timeouts and keys. Each workload
runs against one and then the other for S seconds, in K rounds. The machine's speed varies, so a row shows
the round with the median ratio. A "spread" workload goes to all three members, a "follower" one to a
follower, and any other to the leader. The generator is wrk, one process per target member. The table includes
its CPU use, and is followed by the rate of a plain fsync loop on the same disk. ``--baseline`` puts another
checkout of raftkv in etcd's place, or with ``--etcd`` beside it. The CPU time is that of all three members
per request.
"""

import argparse
import json
import os
import platform
import sys
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import generator
from generator import Load
from loads import load_keys
from systems import (
    BenchError,
    Cluster,
    add_comparison_arguments,
    fsync_loop,
    median_round,
    new_parser,
    run,
    selected,
    side_by_side,
    versions,
)

MEMBERS = 3
KEYS = 10_000
LEASE = 7777
LARGE = 16 * 1024
WARM_UP_SECONDS = 2
COMPACTION_SECONDS = 300


class Workload(NamedTuple):
    """One row of the table: a kind of request (see requests.lua) and how it is sent."""

    kind: str
    connections: int
    value: int = 256
    spread: bool = False
    at_follower: bool = False

    @property
    def name(self) -> str:
        size = f" {self.value // 1024} KiB" if self.value >= 1024 else ""
        where = ", spread" if self.spread else ", follower" if self.at_follower else ""
        return f"{NAMES[self.kind]}{size}, {self.connections}{where}"


NAMES = {
    "put": "put",
    "range": "range of a key",
    "serializable": "serializable range of a key",
    "range100": "range of 100 keys",
    "serializable100": "serializable range of 100 keys",
    "txn": "txn, compare and swap",
    "mixed": "9 ranges to a put",
    "keepalive": "keepalive of a lease",
}

WORKLOADS = (
    Workload("put", 1),
    Workload("put", 16),
    Workload("put", 64),
    Workload("put", 256),
    *(Workload("put", connections, spread=True) for connections in (3, 16, 64, 256)),
    Workload("range", 64),
    Workload("range", 64, spread=True),
    Workload("serializable", 64),
    Workload("serializable", 64, spread=True),
    *(Workload("range100", 64, spread=spread) for spread in (False, True)),
    *(Workload("serializable100", 64, spread=spread) for spread in (False, True)),
    Workload("txn", 64),
    Workload("txn", 64, spread=True),
    Workload("mixed", 64),
    Workload("mixed", 64, spread=True),
    *(Workload("keepalive", 64, spread=spread) for spread in (False, True)),
    Workload("keepalive", 64, at_follower=True),
    *(Workload("put", connections, value=LARGE) for connections in (1, 16, 64, 256)),
    *(Workload("put", connections, value=LARGE, spread=True) for connections in (16, 64)),
)


class Row(NamedTuple):
    """The results of one workload: a ``Load`` per round for each system, with raftkv last."""

    work: Workload
    loads: dict[str, list[Load]]


def measure(
    directory: Path, works: Sequence[Workload], options: argparse.Namespace
) -> tuple[list[Row], list[float]]:
    """Return the rows, and the rate of a plain fsync loop before each round."""
    disk: list[float] = []
    rounds, seconds = options.rounds, options.seconds
    with side_by_side(directory, MEMBERS, options) as clusters:
        rows = [Row(work, {system: [] for system in clusters}) for work in works]
        for cluster in clusters.values():
            load_keys(cluster.leader().url, 0, KEYS)
            cluster.leader().post("/v3/lease/grant", {"ID": LEASE, "TTL": 3600})
            run_load(cluster, Workload("put", 64), WARM_UP_SECONDS, 0)
        # Large values come last: ranges would return them, and their snapshots take a while.
        for large, number in product((False, True), range(rounds)):
            if large and any(work.value >= LARGE for work in works):
                for cluster in clusters.values():
                    compact_history(cluster)
            disk.append(1 / fsync_loop(directory))
            for place, row in enumerate(rows):
                if (row.work.value >= LARGE) is not large:
                    continue
                # Alternate the order, so that neither system always runs in the other's aftermath.
                for system in clusters if (place + number) % 2 else reversed(clusters):
                    seed = 1000 * (number + 1) + 10 * place
                    row.loads[system].append(run_load(clusters[system], row.work, seconds, seed))
                print(f"{number + 1}/{rounds} {row.work.name}: {latest(row)}", file=sys.stderr, flush=True)
        for counters in (member.counters() for member in clusters["raftkv"].members):
            if counters["fsyncs"] < counters["batches"]:
                raise BenchError(
                    f"{counters['batches']} batches were written with {counters['fsyncs']} fsyncs"
                )
    return rows, disk


def compact_history(cluster: Cluster) -> None:
    """Compact to the current revision: six rounds of large values would exceed the 2 GB quota."""
    leader = cluster.leader()
    revision = leader.status()["header"]["revision"]
    leader.post("/v3/kv/compaction", {"revision": revision, "physical": True}, timeout=COMPACTION_SECONDS)


def run_load(cluster: Cluster, work: Workload, seconds: int, seed: int) -> Load:
    target = cluster.follower() if work.at_follower else cluster.leader()
    urls = [member.url for member in cluster.members] if work.spread else [target.url]
    before = cluster.cpu_seconds()
    load = generator.load(
        urls, work.kind, work.connections, seconds, value=work.value, keys=KEYS, seed=seed + 1
    )
    return load._replace(cpu=1e6 * (cluster.cpu_seconds() - before) / load.requests)


def latest(row: Row) -> str:
    return ", ".join(f"{system} {loads[-1].rate:,.0f}/s" for system, loads in row.loads.items())


# ---------------------------------------------------------------- output


def markdown(rows: Sequence[Row], other: str) -> Iterator[str]:
    """Yield the lines of a table that compares raftkv with the system ``other``."""
    columns = ["work, connections", f"{other} /s", "raftkv /s", "ratio", "(rounds)"]
    columns += ["p50 ms", "ratio", "p99 ms", "ratio", f"{other} CPU, µs", "raftkv CPU, µs", "wrk"]
    yield f"| {' | '.join(columns)} |"
    yield f"| --- |{' ---: |' * (len(columns) - 1)}"
    for row in rows:
        rounds = zip(row.loads[other], row.loads["raftkv"], strict=True)
        theirs, ours, ratios = median_round(rounds, lambda load: load.rate)
        cells = [row.work.name, f"{theirs.rate:,.0f}", f"{ours.rate:,.0f}", *ratios]
        cells += [
            f"{figure:.2f}" for figure in (ours.p50, ours.p50 / theirs.p50, ours.p99, ours.p99 / theirs.p99)
        ]
        cells += [f"{theirs.cpu:.0f}", f"{ours.cpu:.0f}", f"{100 * ours.generator:.0f} %"]
        yield f"| {' | '.join(cells)} |"


def figures(rows: Sequence[Row], disk: Sequence[float]) -> dict[str, Any]:
    return {
        "cores": os.cpu_count(),
        "python": platform.python_version(),
        "fsync_loop": list(disk),
        "rows": [
            {
                "work": row.work.name,
                "loads": {system: [load._asdict() for load in loads] for system, loads in row.loads.items()},
            }
            for row in rows
        ],
    }


def main(directory: Path, options: argparse.Namespace) -> None:
    works = selected(options, WORKLOADS)
    rows, disk = measure(directory, works, options)
    *others, _ = rows[0].loads
    for other in others:
        print(*markdown(rows, other), "", sep="\n")
        print(versions(None if other == "etcd" else options.baseline), end="\n\n")
    rates = ", ".join(f"{rate:,.0f}" for rate in disk)
    print(f"Plain fsync loop before each round: {rates} per second.")
    if options.json is not None:
        options.json.write_text(json.dumps(figures(rows, disk), indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    add_comparison_arguments(parser)
    run(main, parser.parse_args())
