"""Compares raftkv with etcd over HTTP, with the same requests from the same load generator.

    .venv/bin/python bench/compare.py [--rounds K] [--seconds S] [--only TEXT] [--goals] [--json FILE]
                                      [--baseline DIR] [--plot FILE] [--folder DIR]

Both clusters have three members and run side by side, with the same disk, timeouts and keys. Each workload
runs against one and then the other for S seconds, in K rounds. The machine's speed varies, so the result is
the median of the per-round *ratios*. A "spread" workload goes to all three members, a "follower" one to a
follower, and any other to the leader. The generator is wrk, one process per target member. The table includes
its CPU use, and is followed by the rate of a plain fsync loop on the same disk. ``--baseline`` puts another
checkout of raftkv in etcd's place.

Exit codes: 0 measured, even if a goal is missed; 1 the run is invalid; 2 wrk is missing.
"""

import argparse
import json
import os
import platform
import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from importlib.util import find_spec
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import generator
from generator import Load
from loads import load_keys
from put import fsync_loop
from systems import (
    BenchError,
    Cluster,
    add_comparison_arguments,
    is_selected,
    side_by_side,
    unwind_on_signals,
    versions,
)

MEMBERS = 3
KEYS = 10_000
LEASE = 7777
LARGE = 16 * 1024
WARM_UP_SECONDS = 2
COMPACTION_SECONDS = 300


class Goal(NamedTuple):
    """A bound on the ratio to etcd for a field of ``Load``: a maximum for latencies, else a minimum."""

    figure: str
    ratio: float

    def met(self, ratio: float) -> bool:
        return ratio >= self.ratio if self.figure == "rate" else ratio <= self.ratio


class Workload(NamedTuple):
    """One row of the table: a kind of request (see requests.lua) and how it is sent."""

    kind: str
    connections: int
    value: int = 256
    spread: bool = False
    goals: tuple[Goal, ...] = ()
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
    Workload("put", 1, goals=(Goal("p50", 0.9),)),
    Workload("put", 16, goals=(Goal("rate", 1.6),)),
    Workload("put", 64, goals=(Goal("rate", 1.4), Goal("p99", 0.7))),
    Workload("put", 256, goals=(Goal("rate", 1.1),)),
    *(Workload("put", connections, spread=True) for connections in (3, 16, 64, 256)),
    Workload("range", 64, goals=(Goal("rate", 1.0),)),
    Workload("range", 64, spread=True),
    Workload("serializable", 64, goals=(Goal("rate", 1.0),)),
    Workload("serializable", 64, spread=True),
    *(Workload("range100", 64, spread=spread) for spread in (False, True)),
    *(Workload("serializable100", 64, spread=spread) for spread in (False, True)),
    Workload("txn", 64, goals=(Goal("rate", 1.3),)),
    Workload("txn", 64, spread=True),
    Workload("mixed", 64),
    Workload("mixed", 64, spread=True),
    *(Workload("keepalive", 64, spread=spread) for spread in (False, True)),
    Workload("keepalive", 64, at_follower=True, goals=(Goal("rate", 1.0),)),
    *(Workload("put", connections, value=LARGE) for connections in (1, 16, 64, 256)),
    *(Workload("put", connections, value=LARGE, spread=True) for connections in (16, 64)),
)


class Row(NamedTuple):
    """The results of one workload: a ``Load`` per round for each system, with raftkv last."""

    work: Workload
    loads: dict[str, list[Load]]

    def ratio(self, figure: str) -> float:
        """Return the median over the rounds of raftkv's figure as a multiple of the other system's."""
        return median(self._ratios(figure))

    def spread(self, figure: str) -> tuple[float, float]:
        """Return the smallest and the largest per-round ratio."""
        return min(self._ratios(figure)), max(self._ratios(figure))

    def _ratios(self, figure: str) -> list[float]:
        rounds = zip(*self.loads.values(), strict=True)
        return [getattr(ours, figure) / getattr(theirs, figure) for theirs, ours in rounds]


def measure(
    directory: Path, works: Sequence[Workload], rounds: int, seconds: int, baseline: Path | None
) -> tuple[list[Row], list[float]]:
    """Return the rows, and the rate of a plain fsync loop before each round."""
    disk: list[float] = []
    with side_by_side(directory, MEMBERS, baseline) as clusters:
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
            disk.append(fsync_loop(directory).rate)
            for place, row in enumerate(rows):
                if (row.work.value >= LARGE) is not large:
                    continue
                # Alternate the order, so that neither system always runs in the other's aftermath.
                for system in clusters if (place + number) % 2 else reversed(clusters):
                    seed = 1000 * (number + 1) + 10 * place
                    row.loads[system].append(run_load(clusters[system], row.work, seconds, seed))
                print(f"{number + 1}/{rounds} {row.work.name}: {latest(row)}", file=sys.stderr, flush=True)
    return rows, disk


def compact_history(cluster: Cluster) -> None:
    """Compact to the current revision: six rounds of large values would exceed the 2 GB quota."""
    leader = cluster.leader()
    revision = leader.status()["header"]["revision"]
    leader.post("/v3/kv/compaction", {"revision": revision, "physical": True}, timeout=COMPACTION_SECONDS)


def run_load(cluster: Cluster, work: Workload, seconds: int, seed: int) -> Load:
    target = cluster.follower() if work.at_follower else cluster.leader()
    urls = [member.url for member in cluster.members] if work.spread else [target.url]
    return generator.load(
        urls, work.kind, work.connections, seconds, value=work.value, keys=KEYS, seed=seed + 1
    )


def latest(row: Row) -> str:
    return ", ".join(f"{system} {loads[-1].rate:,.0f}/s" for system, loads in row.loads.items())


# ---------------------------------------------------------------- output


def markdown(rows: Sequence[Row], disk: Sequence[float], baseline: Path | None) -> Iterator[str]:
    """Yield the lines of the table, followed by the goals."""
    columns = ("work, connections", *(f"{system} /s" for system in rows[0].loads), "ratio", "(rounds)")
    columns += ("p50 ms", "ratio", "p99 ms", "ratio", "wrk")
    yield f"| {' | '.join(columns)} |"
    yield f"| --- |{' ---: |' * (len(columns) - 1)}"
    for row in rows:
        theirs, ours = row.loads.values()
        least, most = row.spread("rate")
        cells = [
            row.work.name,
            f"{median(load.rate for load in theirs):,.0f}",
            f"{median(load.rate for load in ours):,.0f}",
            f"**{row.ratio('rate'):.2f}**",
            f"{least:.2f}-{most:.2f}",
            *(
                text
                for figure in ("p50", "p99")
                for text in (
                    f"{median(getattr(load, figure) for load in ours):.2f}",
                    f"{row.ratio(figure):.2f}",
                )
            ),
            f"{100 * median(load.generator for load in ours):.0f} %",
        ]
        yield f"| {' | '.join(cells)} |"
    yield ""
    rates = ", ".join(f"{rate:,.0f}" for rate in disk)
    yield f"Plain fsync loop before each round: {rates} per second."
    yield versions(baseline)
    if baseline is not None:
        return  # the goals are ratios to etcd
    yield ""
    for row in rows:
        for goal in row.work.goals:
            ratio = row.ratio(goal.figure)
            bound = "at least" if goal.figure == "rate" else "at most"
            verdict = "met" if goal.met(ratio) else "MISSED"
            least, most = row.spread(goal.figure)
            figure = f"{goal.figure} {ratio:.2f} x etcd's ({least:.2f}-{most:.2f})"
            yield f"- {row.work.name}: {figure}, goal {bound} {goal.ratio:g}: {verdict}"


def figures(rows: Sequence[Row], disk: Sequence[float]) -> dict[str, Any]:
    return {
        "cores": os.cpu_count(),
        "python": platform.python_version(),
        "fsync_loop": list(disk),
        "rows": [
            {
                "work": row.work.name,
                "loads": {system: [load._asdict() for load in loads] for system, loads in row.loads.items()},
                "ratio": {figure: row.ratio(figure) for figure in ("rate", "p50", "p99")},
                "goals": [
                    {**goal._asdict(), "met": goal.met(row.ratio(goal.figure))} for goal in row.work.goals
                ],
            }
            for row in rows
        ],
    }


def parse_arguments() -> argparse.Namespace:
    summary = (__doc__ or "").partition("\n")[0]
    parser = argparse.ArgumentParser(description=summary, allow_abbrev=False)
    add_comparison_arguments(parser)
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the ratios (needs matplotlib)")
    arguments = parser.parse_args()
    if shutil.which("wrk") is None:
        parser.error(generator.MISSING)
    if arguments.plot is not None and find_spec("matplotlib") is None:
        parser.error("--plot needs matplotlib: pip install matplotlib")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    works = [work for work in WORKLOADS if is_selected(arguments, work.name, has_goal=bool(work.goals))]
    if not works:
        print("compare.py: --only and --goals select no workload", file=sys.stderr)
        return 2
    try:
        with tempfile.TemporaryDirectory(prefix=".raftkv-bench-", dir=arguments.folder) as directory:
            rows, disk = measure(
                Path(directory), works, arguments.rounds, arguments.seconds, arguments.baseline
            )
    except (BenchError, OSError) as error:
        print(f"compare.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("compare.py: interrupted; all members were stopped and their data removed", file=sys.stderr)
        return 130
    print("\n".join(markdown(rows, disk, arguments.baseline)))
    result = figures(rows, disk)
    if arguments.json is not None:
        arguments.json.write_text(json.dumps(result, indent=1) + "\n", encoding="utf-8")
    if arguments.plot is not None:
        from plot import draw_ratios

        draw_ratios(result, arguments.plot)
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    raise SystemExit(main())
