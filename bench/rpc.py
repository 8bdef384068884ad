"""Compares raftkv with etcd on each kind of call: lists, txns, watches, leases, backups, single keys.

Both clusters have three members and run side by side. Each workload goes to one cluster and then the other,
in K rounds; a row shows the round with the median ratio of the rates. ``--baseline`` puts another checkout of
raftkv in etcd's place, or with ``--etcd`` beside it. The CPU time is that of all three members, and depends
less on other load than the rate does. Both count calls, or the keys, watches or events in the row's name.

Calls go to the leader over one gRPC connection, unless the name says otherwise. h2load repeats a call for S
seconds, with a deadline of 5 s, and with 16 in flight or as many as follow the comma. It ignores the gRPC
status, so the response bytes are checked, and the puts are counted in the store afterwards. Backups, watches,
keepalives and the lists that read each key only once have a client in Python, which can limit their rates.

Values have 256 bytes, and those of events 100. As in a store that has been in use, each listed key has its
own revision, which is too large for a varint of two bytes. The backup has 55,000 keys, in etcd's format.
"""

import argparse
import json
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from systems import add_comparison_arguments, median_round, new_parser, run, selected, side_by_side, versions
from workloads import WORKLOADS, Trial, Workload, fill

MEMBERS = 3


class Load(NamedTuple):
    """The count of a workload per second, and the members' CPU time for each in µs."""

    rate: float
    cpu: float


Loads = dict[str, list[Load]]
"""A ``Load`` per round for each system, with raftkv last."""


def measure(directory: Path, works: Sequence[Workload], options: argparse.Namespace) -> dict[str, Loads]:
    """Return the results of each workload, by its name."""
    with side_by_side(directory, MEMBERS, options) as clusters:
        measured: dict[str, Loads] = {}
        for cluster in clusters.values():
            fill(cluster)
        for place, work in enumerate(works):
            loads = measured[work.name] = {name: [] for name in clusters}
            for number in range(options.rounds):
                for name in clusters if (place + number) % 2 else reversed(clusters):
                    trial = Trial(clusters[name], b"%02d/%02d/" % (place, number), options.seconds)
                    count = work.run(trial)
                    loads[name].append(Load(count / trial.seconds, 1e6 * trial.cpu_seconds / count))
                latest = ", ".join(f"{name} {figure(of[-1].rate)}/s" for name, of in loads.items())
                print(f"{number + 1}/{options.rounds} {work.name}: {latest}", file=sys.stderr, flush=True)
    return measured


def figure(number: float) -> str:
    return f"{number:,.0f}" if number >= 10 else f"{number:.2g}"


def markdown(measured: dict[str, Loads], other: str) -> Iterator[str]:
    """Yield the lines of a table that compares raftkv with the system ``other``."""
    columns = [f"{other} /s", "raftkv /s", "ratio", "(rounds)", f"{other} CPU, µs", "raftkv CPU, µs"]
    yield f"| work | {' | '.join(columns)} |"
    yield f"| --- |{' ---: |' * len(columns)}"
    for name, loads in measured.items():
        *pair, ratios = median_round(zip(loads[other], loads["raftkv"], strict=True), lambda load: load.rate)
        cells = [*(figure(load.rate) for load in pair), *ratios, *(figure(load.cpu) for load in pair)]
        yield f"| {name} | {' | '.join(cells)} |"


def main(directory: Path, options: argparse.Namespace) -> None:
    measured = measure(directory, selected(options, WORKLOADS), options)
    *others, _ = next(iter(measured.values()))
    for other in others:
        print(*markdown(measured, other), "", sep="\n")
        print(versions(None if other == "etcd" else options.baseline), end="\n\n")
    if options.json is not None:
        found = {
            name: {system: [load._asdict() for load in of] for system, of in loads.items()}
            for name, loads in measured.items()
        }
        options.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    parser = new_parser(__doc__)
    parser.epilog = "workloads:\n" + "".join(f"  {work.name}\n" for work in WORKLOADS)
    add_comparison_arguments(parser)
    run(main, parser.parse_args())
