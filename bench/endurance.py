"""Endurance test: whether puts get slower in minutes of writing, and the worst latency.

Three members overwrite the same keys at full speed. They keep one minute of history, so their store stops
growing. A shared machine's speed may double from one minute to the next, so the old cluster then writes at
the same time as a new one. This is done three times and the last counts: until then the old cluster, with
half the CPU, must snapshot and compact history that it wrote with all of it.
"""

import argparse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import generator
from loads import load_keys
from systems import Cluster, new_parser, run, running

MEMBERS = 3
KEYS = 10_000
MINUTE = 60
FLAGS = ("--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1m")
BESIDE_NEW = 3
"""Minutes that the old cluster runs beside a new one. A version is retained for up to two."""


def one_minute(name: str, cluster: Cluster, connections: int, seed: int) -> float:
    """Write for a minute, print the figures, and return the puts per second."""
    url, before = cluster.leader().url, cluster.cpu_seconds()
    load = generator.load([url], "put", connections, MINUTE, value=256, keys=KEYS, seed=seed)
    cost = (cluster.cpu_seconds() - before) / (load.rate * MINUTE) * 1e6
    memory = max(member.memory().resident for member in cluster.members)
    print(
        f"{name}: {load.rate:,.0f}/s, {cost:.0f} µs of CPU time a put, p99 {load.p99:.0f} ms, "
        f"longest {load.worst:.0f} ms, {memory:,.0f} MB",
        flush=True,
    )
    return load.rate


def main(directory: Path, options: argparse.Namespace) -> None:
    with running(options.system, directory / "old", MEMBERS, FLAGS) as old, ThreadPoolExecutor(1) as thread:
        load_keys(old.leader().url, 0, KEYS)
        for minute in range(1, options.minutes + 1):
            one_minute(f"minute {minute}", old, options.connections, minute)
        for seed in range(options.minutes + 1, options.minutes + 1 + BESIDE_NEW):
            with running(options.system, directory / "new", MEMBERS, FLAGS) as new:
                load_keys(new.leader().url, 0, KEYS)
                old_rate = thread.submit(one_minute, "old cluster", old, options.connections, seed)
                new_rate = one_minute("new cluster", new, options.connections, seed)
                print(f"the old cluster has {old_rate.result() / new_rate:.2f} times the new one's rate")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    parser.add_argument("--system", choices=("raftkv", "etcd"), default="raftkv")
    parser.add_argument("--minutes", type=int, default=11, metavar="M", help="default: 11")
    parser.add_argument("--connections", type=int, default=64, metavar="C", help="default: 64")
    run(main, parser.parse_args())
