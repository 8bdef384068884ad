"""Endurance tests: whether puts get slower in minutes of writing, or with --churn whether memory grows.

Three members overwrite the same keys at full speed. They keep one minute of history, so their store stops
growing. A shared machine's speed may double from one minute to the next, so the old cluster then writes at
the same time as a new one. This is done three times and the last counts: until then the old cluster, with
half the CPU, must snapshot and compact history that it wrote with all of it.

With --churn, three members of raftkv and three of etcd each serve clients that log in, put under a lease,
watch, wait for a lock and leave. One follower is killed in each minute, and restarted half a minute later.
After each minute, the script prints the memory and the descriptors of the two other members.
"""

import argparse
import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import generator
from churn import MAX_STAY_SECONDS, churn, enable_auth
from loads import load_keys
from systems import BenchError, Cluster, Member, System, new_parser, run, running

MEMBERS = 3
KEYS = 10_000
MINUTE = 60
FLAGS = ("--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1m")
BESIDE_NEW = 3
"""Minutes that the old cluster runs beside a new one. A version is retained for up to two."""

CHURN_FLAGS = (*FLAGS, "--snapshot-count", "500", "--bcrypt-cost", "4", "--auth-token-ttl", "60")
"""These bound the history, the log and the tokens, which would otherwise grow for longer than the run."""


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


async def one_minute_of_churn(cluster: Cluster, restarted: Member, rate: float, minute: int) -> float:
    """Churn for a minute, print the figures, and return the memory of the members that never restart."""
    steady = [member for member in cluster.members if member is not restarted]
    restarted.kill()
    asyncio.get_running_loop().call_later(MINUTE / 2, cluster.start, restarted)
    outcomes = await churn(steady, rate, MINUTE - MAX_STAY_SECONDS, minute)
    if outcomes["served"] < outcomes.total() / 2:
        raise BenchError(f"{cluster.system} served less than half of the clients: {dict(outcomes)}")
    restarted.check_running()
    memory = [member.memory().anonymous for member in steady]
    print(
        f"minute {minute}, {cluster.system}: {' and '.join(f'{one:.1f}' for one in memory)} MB, "
        f"{' and '.join(str(member.descriptors()) for member in steady)} descriptors, {dict(outcomes)}",
        flush=True,
    )
    return sum(memory)


async def churn_for_minutes(cluster: Cluster, restarted: Member, options: argparse.Namespace) -> None:
    minutes = range(1, options.minutes + 1)
    memory = [await one_minute_of_churn(cluster, restarted, options.rate, minute) for minute in minutes]
    half = len(memory) // 2
    print(f"{cluster.system}: the last {half} minutes added {memory[-1] / memory[-1 - half] - 1:.1%}")


def measure_churn(directory: Path, options: argparse.Namespace) -> None:
    async def side_by_side() -> None:
        await asyncio.gather(*(churn_for_minutes(*one, options) for one in with_followers))

    with ExitStack() as stack:
        systems: tuple[System, ...] = ("raftkv", "etcd")
        clusters = [
            stack.enter_context(running(one, directory / one, MEMBERS, CHURN_FLAGS)) for one in systems
        ]
        with_followers = [(cluster, cluster.follower()) for cluster in clusters]
        for cluster in clusters:
            enable_auth(cluster.leader())
        asyncio.run(side_by_side())


def measure_writes(directory: Path, options: argparse.Namespace) -> None:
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
    parser.add_argument("--churn", action="store_true", help="measure memory under churn, beside etcd")
    parser.add_argument(
        "--rate", type=float, default=10, help="new clients a second, with --churn; default: 10"
    )
    given = parser.parse_args()
    run(measure_churn if given.churn else measure_writes, given)
