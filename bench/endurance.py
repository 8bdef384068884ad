"""Endurance test: whether puts get slower in ten minutes of writing, and the worst latency.

    .venv/bin/python bench/endurance.py [--rounds R] [--minutes M] [--connections C] [--alone]
                                        [--json FILE] [--folder DIR]

Three members of raftkv and three of etcd overwrite the same keys at full speed. They alternate by the minute,
so that changes in the machine's speed affect both. Both keep one minute of history, so their stores stop
growing. The last of M minutes is compared with the first; with the default of 11, it follows ten minutes of
writing. The members' total CPU time per put is reported too, because it reveals a growing cost even on a busy
machine. ``--alone`` omits etcd.

A shared machine's speed may double from one minute to the next. With several rounds, each on new clusters,
the result is the median ratio and the worst latency of any round. Two more figures do not depend on the
machine's speed. One is the members' CPU time relative to the load generator's, whose work per put is
constant. For the other, the old raftkv cluster keeps writing at the same time as a new one. This is done
three times and the last counts: until then the old cluster, with half the CPU, must snapshot and compact
history that it wrote with all of it.

Exit codes: as for ``compare.py``.
"""

import argparse
import json
import shutil
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import generator
from generator import Load
from loads import load_keys
from systems import BenchError, Cluster, System, running, ticks, unwind_on_signals

SYSTEMS: tuple[System, ...] = ("etcd", "raftkv")
MEMBERS = 3
KEYS = 10_000
MINUTE = 60
FLAGS = ("--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1m")
BESIDE_NEW = 3
"""Minutes that the old cluster runs beside a new one. A version is retained for up to two."""

MIN_RATE_RATIO = 0.95
"""Goal for the last minute's rate, as a fraction of the first minute's."""

MAX_LATENCY_MS, MAX_LATENCY_RATIO = 250.0, 1.2
"""Goal for the worst latency: this many milliseconds, or this multiple of etcd's worst."""


class Minute(NamedTuple):
    """The load generator's results for one minute, and the members' CPU microseconds per put.

    ``stolen`` is the fraction of the minute that the hypervisor gave to other machines (steal time).
    """

    load: Load
    cost: float
    stolen: float

    @property
    def relative_cost(self) -> float:
        """The members' CPU time as a multiple of the load generator's."""
        return self.cost * self.load.rate / 1e6 / self.load.generator


Minutes = dict[System, list[Minute]]


class Pair(NamedTuple):
    """One minute of two clusters of raftkv that wrote at the same time."""

    old: Minute
    new: Minute


def measure(directory: Path, options: argparse.Namespace) -> tuple[list[Minutes], Pair]:
    """Return the minutes of each round, and the comparison of the last raftkv cluster with a new one."""
    systems = SYSTEMS[1:] if options.alone else SYSTEMS
    rounds: list[Minutes] = []
    with ExitStack() as stack:
        for number in range(1, options.rounds + 1):
            print(f"round {number} of {options.rounds}", file=sys.stderr, flush=True)
            stack.close()  # stop the previous round's clusters
            clusters: dict[System, Cluster] = {
                system: stack.enter_context(running(system, directory / system, MEMBERS, FLAGS))
                for system in systems
            }
            rounds.append(one_round(clusters, options.minutes, options.connections))
        for seed in range(options.minutes + 1, options.minutes + 1 + BESIDE_NEW):
            pair = beside_new(clusters["raftkv"], directory / f"new-{seed}", options.connections, seed)
            print(f"old {pair.old.load.rate:,.0f}/s, new {pair.new.load.rate:,.0f}/s", file=sys.stderr)
    return rounds, pair


def one_round(clusters: dict[System, Cluster], minutes: int, connections: int) -> Minutes:
    """Load the clusters in alternate minutes and return the results of each minute."""
    found: Minutes = {system: [] for system in clusters}
    for cluster in clusters.values():
        load_keys(cluster.leader().url, 0, KEYS)
    for minute in range(minutes):
        for system in clusters if minute % 2 else reversed(clusters):
            done = one_minute(clusters[system], connections, seed=minute + 1)
            found[system].append(done)
            memory = max(member.memory().resident for member in clusters[system].members)
            print(
                f"{minute + 1}/{minutes} {system}: {done.load.rate:,.0f}/s, {done.cost:.0f} µs a put, "
                f"p99 {done.load.p99:.0f} ms, longest {done.load.worst:.0f} ms, {memory:,.0f} MB, "
                f"{done.stolen:.0%} stolen",
                file=sys.stderr,
                flush=True,
            )
    return found


def beside_new(old: Cluster, directory: Path, connections: int, seed: int) -> Pair:
    """Write to the old cluster and to a new one simultaneously, for a minute."""
    with running("raftkv", directory, MEMBERS, FLAGS) as new, ThreadPoolExecutor(1) as thread:
        load_keys(new.leader().url, 0, KEYS)
        other = thread.submit(one_minute, old, connections, seed)
        young = one_minute(new, connections, seed)
        return Pair(other.result(), young)


def one_minute(cluster: Cluster, connections: int, seed: int) -> Minute:
    """Write for a minute."""
    url = cluster.leader().url
    before = sum(member.cpu_seconds() for member in cluster.members)
    began = ticks()
    load = generator.load([url], "put", connections, MINUTE, value=256, keys=KEYS, seed=seed)
    stolen, passed = (now - then for now, then in zip(ticks(), began, strict=True))
    used = sum(member.cpu_seconds() for member in cluster.members) - before
    return Minute(load, used / (load.rate * MINUTE) * 1e6, stolen / passed)


def figures_of_round(found: Minutes) -> dict[str, Any]:
    """Return one round's figures per minute, its ratio of last to first rate, and its worst latency."""
    return {
        "rates": {system: [minute.load.rate for minute in done] for system, done in found.items()},
        "microseconds": {system: [minute.cost for minute in done] for system, done in found.items()},
        "relative_cost": {system: [one.relative_cost for one in done] for system, done in found.items()},
        "stolen": {system: [minute.stolen for minute in done] for system, done in found.items()},
        "last_to_first": {system: done[-1].load.rate / done[0].load.rate for system, done in found.items()},
        "longest_ms": {system: max(minute.load.worst for minute in done) for system, done in found.items()},
    }


def figures(measured: Sequence[Minutes], pair: Pair) -> dict[str, Any]:
    """Return the overall result: the median ratio of the rounds, and the worst latency in ms."""
    rounds = [figures_of_round(found) for found in measured]
    share = {system: median(one["last_to_first"][system] for one in rounds) for system in measured[0]}
    longest = {system: max(one["longest_ms"][system] for one in rounds) for system in measured[0]}
    return {
        "rounds": rounds,
        "last_to_first": share,
        "old_to_new": {
            "rate": pair.old.load.rate / pair.new.load.rate,
            "cost": pair.old.cost / pair.new.cost,
        },
        "longest_ms": longest,
        "met": {
            "rate": share["raftkv"] >= MIN_RATE_RATIO,
            "longest": all(
                ms["raftkv"] <= max(MAX_LATENCY_MS, MAX_LATENCY_RATIO * ms.get("etcd", 0.0))
                for ms in (one["longest_ms"] for one in rounds)
            ),
        },
    }


def table(measured: Minutes) -> str:
    """Return a table of one round's minutes."""
    headings = ("/s", "µs", "µs over wrk's", "longest, ms", "stolen")
    columns = ["minute", *(f"{system} {heading}" for system in measured for heading in headings)]
    lines = [f"| {' | '.join(columns)} |", f"|{' ---: |' * len(columns)}"]
    for number, minutes in enumerate(zip(*measured.values(), strict=True), 1):
        cells = [
            f"{one.load.rate:,.0f} | {one.cost:.0f} | {one.relative_cost:.2f} | {one.load.worst:.0f} "
            f"| {one.stolen:.0%}"
            for one in minutes
        ]
        lines.append(f"| {number} | {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def report(measured: Sequence[Minutes], found: dict[str, Any]) -> str:
    """Return a table for each round, followed by the goals."""
    each = ", ".join(f"{one['last_to_first']['raftkv']:.3f}" for one in found["rounds"])
    shares = ", ".join(f"{share:.3f} x for {system}" for system, share in found["last_to_first"].items())
    longest = ", ".join(f"{ms:.0f} ms of {system}" for system, ms in found["longest_ms"].items())
    verdict = {name: "met" if is_met else "MISSED" for name, is_met in found["met"].items()}
    return "\n".join(
        [
            *map(table, measured),
            f"- the last minute to the first: {shares}; goal at least {MIN_RATE_RATIO}: {verdict['rate']}",
            f"- that of raftkv round by round: {each}",
            f"- at the same time as a new cluster: {found['old_to_new']['rate']:.3f} x its puts, "
            f"with {found['old_to_new']['cost']:.3f} x its processor time for each",
            f"- worst latency: {longest}; goal at most {MAX_LATENCY_MS:.0f} ms or {MAX_LATENCY_RATIO} x "
            f"etcd's of the same round: {verdict['longest']}",
        ]
    )


def main(argv: Sequence[str] | None = None) -> int:
    summary = (__doc__ or "").partition("\n")[0]
    parser = argparse.ArgumentParser(description=summary, allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=1, metavar="R", help="number of rounds (default: 1)")
    parser.add_argument("--minutes", type=int, default=11, metavar="M", help="per system (default: 11)")
    parser.add_argument("--connections", type=int, default=64, metavar="C", help="default: 64")
    parser.add_argument("--alone", action="store_true", help="without etcd")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to this file")
    parser.add_argument(
        "--folder", type=Path, default=Path.cwd(), metavar="DIR", help="directory for the data"
    )
    arguments = parser.parse_args(argv)
    if arguments.minutes < 2:
        parser.error("--minutes must be at least 2")
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if shutil.which("wrk") is None:
        parser.error(generator.MISSING)
    try:
        with tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=arguments.folder) as directory:
            measured, pair = measure(Path(directory), arguments)
    except (BenchError, OSError) as error:
        print(f"endurance.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("endurance.py: interrupted; all members were stopped and their data removed", file=sys.stderr)
        return 130
    found = figures(measured, pair)
    print(report(measured, found))
    if arguments.json is not None:
        arguments.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
